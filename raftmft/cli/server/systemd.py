"""raftmft systemd, and the units of drills and gateways. Adapts those in raftmft/units/ to this installation."""

from __future__ import annotations

import os
import pwd
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from importlib.resources import files
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from raftmft.cli.common.output import output_option, say
from raftmft.cli.common.suggestions import CommandGroup
from raftmft.cli.server.node import node
from raftmft.cli.server.unit_syntax import arguments_of, command_line, exec_start, quoted
from raftmft.cluster.certificates import write_file
from raftmft.core.sqlite_version import require_sqlite
from raftmft.errors import ConfigError
from raftmft.gateway.settings import FILE_NAME as GATEWAY_FILE
from raftmft.interpreter import build_name, python_command
from raftmft.node.host.datadir import LOST_FOUND, DataDir
from raftmft.node.host.selinux import LAUNCHER
from raftmft.node.host.settings import COMMAND_USER, FILE_NAME, Settings, load
from raftmft.node.host.systemd import STOP_EXTRA_S
from raftmft.store.files import fsync_directory

UNITS = Path("/etc/systemd/system")
DATA_DIR = Path("/var/lib/raftmft")
USER = "raftmft"
SERVICE = "raftmft.service"
DRILL = "raftmft-drill.service"
TIMER = "raftmft-drill.timer"
COMMAND = "raftmft-command@.service"
COMMAND_SOCKET = "raftmft-command.socket"
GATEWAY = "raftmft-gateway.service"
GATEWAY_STOP_EXTRA_S = 10
HIDDEN = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")
"""The directories that the service cannot access (ProtectHome=, PrivateTmp=)."""


@click.group(cls=CommandGroup, epilog="Example: raftmft systemd install")
def systemd() -> None:
    """Set up this host's node as a systemd service."""


@systemd.command(epilog="Example: raftmft systemd install --data-dir /srv/raftmft")
@click.option(
    "--data-dir",
    envvar="RAFTMFT_DATA_DIR",
    default=DATA_DIR,
    type=click.Path(readable=False, resolve_path=True, path_type=Path),
    help="The member's data directory.  [env: RAFTMFT_DATA_DIR]  [default: that of the installed service, "
    f"or {DATA_DIR}]",
)
@click.option("--print", "only_print", is_flag=True, help="Print the service unit without installing anything.")
@output_option
def install(data_dir: Path, only_print: bool, output: str) -> None:
    """Install the systemd units.

    Also creates the system users and the data directory if they are missing, and hands a directory that root has
    prepared with 'raftmft init' or 'raftmft join' over to the service's user. This requires root, and does not start
    the service. From its next start, the service runs the same version as this command.

    An existing unit that differs is saved as raftmft.service.old. To customize the unit, use 'systemctl edit raftmft'.
    Keep /usr/bin/env in ExecStart, because it makes SELinux run the node in unconfined_service_t.
    """
    before = _installed_data_dir(may_be_unknown=_is_chosen(data_dir))
    if before is not None and not _is_chosen(data_dir):
        data_dir = before
    settings = load(data_dir) if os.access(data_dir / FILE_NAME, os.R_OK) else Settings("", "")
    unit = _fitted(
        SERVICE,
        ExecStart=_command("node", "--data-dir", str(data_dir)),
        TimeoutStopSec=f"{settings.stop_notice_s + settings.drain_timeout_s + STOP_EXTRA_S:.0f}",
    )
    if data_dir != DATA_DIR:
        where = quoted(str(data_dir))
        unit = unit.replace("\n\n[Service]\n", f"\nRequiresMountsFor={where}\n\n[Service]\nReadWritePaths={where}\n")
    if only_print:
        if (link := _current_link()) and link.resolve() != Path(sys.prefix).resolve():
            click.echo(f"this unit needs a link from {link} to {sys.prefix}, which --print does not create", err=True)
        say(output, {"unit": unit}, unit.rstrip())
        return
    require_sqlite()
    _check_root()
    _check_visible(data_dir)
    _make_home(data_dir)
    _make_user(COMMAND_USER, DATA_DIR.with_name(COMMAND_USER))
    _hand_over(DataDir(data_dir))
    _select_build()
    python, *arguments = python_command("-I", "-m", "raftmft.node.egress.supervisor")
    supervisor = _launched(str(_stable(Path(python))), *arguments)
    _write(
        {
            SERVICE: unit,
            COMMAND: _fitted(COMMAND, ExecStart=supervisor),
            COMMAND_SOCKET: _fitted(COMMAND_SOCKET),
            **_scheduled_drill(),
        }
    )
    changed = ""
    if before not in (None, data_dir):
        changed = f"Changed --data-dir from {before} to {data_dir}.\n"
    elif before not in (None, DATA_DIR):
        changed = f"The data directory is still {data_dir}.\n"
    say(
        output,
        {"file": str(UNITS / SERVICE), "unit": unit},
        f"{changed}{UNITS / SERVICE} is installed. Next: {_next_step(DataDir(data_dir))}",
    )


def installed_options(name: str, command: click.Command, *words: str) -> dict[str, Any] | None:
    """Returns the options that an installed unit gives to `command`, which it calls as `words`. None without a unit.

    Raises ValueError if the unit was edited, or written by a later version, in a way that cannot be understood.
    """
    try:
        if not (UNITS / name).is_file():
            return None
        arguments = arguments_of((UNITS / name).read_text(), *words)
        context = command.make_context(name, arguments, help_option_names=[])
    except (OSError, ValueError, click.UsageError) as error:
        reason = error.format_message() if isinstance(error, click.UsageError) else getattr(error, "strerror", error)
        raise ValueError(f"the settings in {UNITS / name} cannot be read ({reason})") from None
    return {
        option: value
        for option, value in context.params.items()
        if context.get_parameter_source(option) is ParameterSource.COMMANDLINE
    }


def _installed_data_dir(*, may_be_unknown: bool) -> Path | None:
    try:
        options = installed_options(SERVICE, node, "node") or {}
    except ValueError as error:
        if not may_be_unknown:
            raise ConfigError(f"{error}; give --data-dir to replace that unit") from None
        return None
    return Path(options["data_dir"]) if "data_dir" in options else None


def _is_chosen(data_dir: Path) -> bool:
    """The packages set the variable to the default directory for every command, so that value is not a choice."""
    source = click.get_current_context().get_parameter_source("data_dir")
    is_chosen_by_variable = source is ParameterSource.ENVIRONMENT and data_dir != DATA_DIR.resolve()
    return source is ParameterSource.COMMANDLINE or is_chosen_by_variable


def gateway_unit(data_dir: Path, options: Sequence[str], drain_s: int) -> str:
    """Returns the unit that runs `raftmft gateway run` with these options."""
    return _fitted(
        GATEWAY,
        ExecStart=_command("gateway", "run", f"--data-dir={data_dir}", *options),
        TimeoutStopSec=str(drain_s + GATEWAY_STOP_EXTRA_S),
        ReadWritePaths=quoted(str(data_dir)),
    )


def install_gateway(data_dir: Path, unit: str, enroll: Callable[[], object]) -> Path:
    """Installs a gateway's unit, and returns its path. `enroll` writes the gateway's file into `data_dir`."""
    _check_root()
    _check_visible(data_dir)
    _make_home(data_dir)
    enroll()
    for path in (data_dir, data_dir / GATEWAY_FILE):
        if path.stat().st_uid == 0 and (path.is_file() or len(os.listdir(path)) == 1):
            shutil.chown(path, USER, pwd.getpwnam(USER).pw_gid)
    _select_build()
    _write({GATEWAY: unit})
    return UNITS / GATEWAY


def _check_visible(data_dir: Path) -> None:
    for path in (data_dir, Path(sys.executable), Path(sys.executable).resolve(), Path(__file__)):
        if any(map(path.is_relative_to, HIDDEN)):
            raise ConfigError(
                f"the service cannot access {path}: keep the program, Python and the data out of "
                f"{', '.join(HIDDEN)} (docs/getting-started/install.md)"
            )


def _next_step(data_dir: DataDir) -> str:
    steps = [] if data_dir.seed.exists() else ["raftmft init or raftmft join"]
    if data_dir.path.stat().st_uid != pwd.getpwnam(USER).pw_uid:
        steps.insert(0, f"chown -R {USER}: {data_dir.path}")
    if not data_dir.pid_file.exists():
        return ", then ".join([*steps, "systemctl enable --now raftmft"])
    return ", then ".join(
        ["stop the node", *steps, "systemctl enable --now raftmft"] if steps else ["systemctl restart raftmft"]
    )


def schedule_drill(when: str, words: Sequence[str], data_dir: Path | None) -> str:
    """Installs a timer that runs `raftmft drill WORDS` as the owner of the data directory, or removes it for "off".

    Returns the message to print.
    """
    _check_root()
    if when == "off" or data_dir is None:
        if (UNITS / TIMER).exists():
            _run("systemctl", "disable", "--now", TIMER)
        for name in (DRILL, TIMER):
            (UNITS / name).unlink(missing_ok=True)
        return "no drill is scheduled on this host"
    when = " ".join(when.split())
    if subprocess.run(["systemd-analyze", "calendar", "--", when], capture_output=True).returncode:
        raise ConfigError(
            f"--schedule {when!r} is not a calendar expression of systemd.time(7); give monthly, 'Sun 03:00', or off"
        )
    if (link := _current_link()) and not link.exists():
        _select_build()
    _write(
        {
            TIMER: _fitted(TIMER, OnCalendar=when),
            DRILL: _fitted(
                DRILL, User=str(data_dir.stat().st_uid), ExecStart=_command("drill", *words, f"--data-dir={data_dir}")
            ),
        }
    )
    _run("systemctl", "enable", "--now", TIMER)
    return f"the drill is scheduled ({when}); systemctl list-timers {TIMER} shows the next run"


def _scheduled_drill() -> dict[str, str]:
    """Returns the unit of a scheduled drill, if any, changed to run this installation instead of an earlier one."""
    if not (UNITS / DRILL).is_file():
        return {}
    return {
        DRILL: re.sub(
            r"(?m)^ExecStart=.*? drill ", lambda _: f"ExecStart={_command('drill')} ", (UNITS / DRILL).read_text()
        )
    }


def _current_link() -> Path | None:
    """Returns the link through which the units run the single file's build, or None for other installations.

    The single file unpacks each build to a directory with the name of that build.
    """
    return Path(sys.prefix).with_name("current") if Path(sys.prefix).name == build_name() else None


def _stable(program: Path) -> Path:
    """Returns a path of `program` that stays the same after an upgrade."""
    link = _current_link()
    return link / program.relative_to(sys.prefix) if link else program


def _select_build() -> None:
    """Makes the units run this build. A running node is not affected, because it has resolved the link."""
    if link := _current_link():
        new = link.with_name(f".current.{os.getpid()}")
        new.symlink_to(Path(sys.prefix).name)
        new.replace(link)
        fsync_directory(link.parent)


def _fitted(name: str, **values: str) -> str:
    lines = (files("raftmft") / "units" / name).read_text().splitlines()
    return "".join(
        f"{key}={values[key]}\n" if (key := line.partition("=")[0]) in values else f"{line}\n" for line in lines
    )


def _command(*words: str) -> str:
    script = Path(sys.executable).with_name("raftmft")
    program = [str(_stable(script))] if script.exists() else python_command("-m", "raftmft")
    return _launched(*program, *words)


def _launched(program: str, *arguments: str) -> str:
    """Returns a value for ExecStart= with which SELinux gives the service its own domain (node/host/selinux.py)."""
    launcher = [] if "=" in program else [LAUNCHER]  # env would take such a path for a variable
    return command_line(*launcher, program, *arguments)


def _make_user(name: str, home: Path) -> None:
    try:
        pwd.getpwnam(name)
    except KeyError:
        _run("useradd", "--system", "--user-group", "--home-dir", str(home), "--shell", "/usr/sbin/nologin", name)


def _make_home(data_dir: Path) -> None:
    _make_user(USER, data_dir)
    if not data_dir.exists():
        data_dir.mkdir(mode=0o700, parents=True)
        shutil.chown(data_dir, USER, pwd.getpwnam(USER).pw_gid)


def _hand_over(data_dir: DataDir) -> None:
    """Gives root's directory to the service's user if it is empty or a stopped member's. Any other is left alone."""
    if data_dir.path.stat().st_uid != 0:
        return
    if data_dir.seed.exists():
        try:
            data_dir.lock()
        except ConfigError:
            return  # a node is running there as root
    elif any(path.name != LOST_FOUND for path in data_dir.path.iterdir()):
        return
    _run("chown", "-R", f"{USER}:", str(data_dir.path))


def _write(units: dict[str, str]) -> None:
    for name, text in units.items():
        if (UNITS / name).is_file() and (UNITS / name).read_bytes() != text.encode():
            shutil.copy(UNITS / name, UNITS / f"{name}.old")
            if dropped := _lost_directives((UNITS / name).read_text(errors="replace"), text):
                click.echo(
                    f"Warning: the new {name} changes or omits {', '.join(dropped)}; to keep a line, copy it "
                    f"from {UNITS / name}.old with systemctl edit {name}",
                    err=True,
                )
        write_file(UNITS / name, text.encode(), mode=0o644)
        for drop_in in sorted(UNITS.glob(f"{name}.d/*.conf")):
            if drop_in.is_file() and exec_start(drop_in.read_text(errors="replace")):
                click.echo(
                    f"Warning: {drop_in} overrides this unit's program and options; to use them, remove "
                    "ExecStart= there",
                    err=True,
                )
    if Path("/run/systemd/system").is_dir():
        _run("systemctl", "daemon-reload")


def _lost_directives(old: str, new: str) -> list[str]:
    """Returns only names, because a value may be a secret. Omits those that follow from the command's options."""
    before, after = (set(re.findall(r"(?m)^[ \t]*(\w+)[ \t]*=[ \t]*(.*)", unit)) for unit in (old, new))
    before.discard(("RestartPreventExitStatus", "203"))  # in the gateway's unit before 0.6.0
    return sorted({f"{name}=" for name, _ in before - after} - {"ExecStart=", "TimeoutStopSec=", "OnCalendar="})


def _check_root() -> None:
    if os.geteuid() != 0:
        raise ConfigError(f"only root may write to {UNITS}; run this with sudo")


def _run(*words: str) -> None:
    done = subprocess.run(words, capture_output=True, text=True)
    if done.returncode:
        raise ConfigError(f"{words[0]} failed: {' '.join(done.stderr.split())}")
