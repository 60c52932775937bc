"""Checks that systemd accepts the units, and that they contain the settings that the node relies on."""

from __future__ import annotations

import configparser
import json
import os
import pwd
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftmft.cli import main
from raftmft.cli.server import systemd
from raftmft.cli.server.systemd import COMMAND, COMMAND_SOCKET
from raftmft.cluster.gateway_tls import new_identity
from raftmft.errors import ConfigError
from raftmft.gateway import identity
from raftmft.node.egress import supervisor
from raftmft.node.egress.running import SUPERVISOR_SOCKET
from raftmft.node.host.settings import COMMAND_USER
from raftmft.node.host.systemd import STOP_EXTRA_S
from raftmft.wire import gateway_token
from scripts.packaging import system_files

pytestmark = pytest.mark.slow

UNIT = Path(__file__).parents[2] / "deploy" / "raftmft.service"
SERVICES = sorted(path.name for path in UNIT.resolve().parent.glob("*.service"))


def service() -> configparser.SectionProxy:
    unit = configparser.ConfigParser(interpolation=None)
    unit.optionxform = str  # type: ignore[assignment]
    unit.read(UNIT)
    return unit["Service"]


def test_a_removed_member_is_not_restarted() -> None:
    assert service()["RestartPreventExitStatus"] == str(main.REMOVED)


@pytest.mark.parametrize("name", SERVICES)
def test_a_child_that_is_killed_for_lack_of_memory_does_not_stop_its_service(name: str) -> None:
    assert "\nOOMPolicy=continue\n" in systemd._fitted(name)


@pytest.mark.parametrize("name", SERVICES)
def test_each_service_is_started_by_a_program_that_selinux_labels_bin_t(name: str) -> None:
    assert "\nExecStart=/usr/bin/env /opt/raftmft/bin/" in systemd._fitted(name)
    assert "\nExecStart=/usr/bin/env /usr/lib/raftmft/bin/" in system_files.unit(name)
    assert "\nSyslogIdentifier=raftmft" in system_files.unit(name)


def test_the_stop_timeout_covers_the_default_drain() -> None:
    assert int(service()["TimeoutStopSec"]) >= 20 + STOP_EXTRA_S


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd-analyze is missing")
def test_systemd_accepts_the_unit(tmp_path: Path) -> None:
    text = UNIT.read_text()
    program = service()["ExecStart"].split()[1]
    assert program == "/opt/raftmft/bin/raftmft"
    unit = tmp_path / UNIT.name
    unit.write_text(text.replace(program, "/bin/true"))
    done = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", "--recursive-errors=one", str(unit)], capture_output=True, text=True
    )
    assert done.returncode == 0 and UNIT.name not in done.stderr, done.stderr


def test_commands_have_a_user_of_their_own_and_only_the_node_starts_them() -> None:
    socket, command = (UNIT.resolve().with_name(name).read_text() for name in (COMMAND_SOCKET, COMMAND))
    assert f"ListenStream={SUPERVISOR_SOCKET}\nSocketUser={service()['User']}\nSocketMode=0600\n" in socket
    assert f"User={COMMAND_USER}\n" in command and f"-m {supervisor.__name__}\n" in command


def test_the_installed_unit_has_the_hosts_directory_and_time_to_stop(tmp_path: Path) -> None:
    (data := tmp_path / "100% data").mkdir()
    (data / "raftmft.toml").write_text('name = "a"\nadvertise = "a"\ndrain_timeout_s = 300\nstop_notice_s = 10\n')
    unit = CliRunner().invoke(main.cli, ["systemd", "install", "--print", "--data-dir", str(data)]).output
    quoted = f'"{tmp_path}/100%% data"\n'
    assert "TimeoutStopSec=350\n" in unit and f"ReadWritePaths={quoted}" in unit and f"--data-dir {quoted}" in unit


@pytest.fixture
def single_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, ...]]:
    """Makes this process look like an unpacked build that may install units. Returns the programs that it runs."""
    (home := tmp_path / "builds/1.0-2-abc").joinpath("bin").mkdir(parents=True)
    (home / "bin/raftmft").touch()
    (home / "BUILD").write_text("1.0-2-abc\n")
    (tmp_path / "units").mkdir()
    ran: list[tuple[str, ...]] = []
    monkeypatch.setattr(sys, "prefix", str(home))
    monkeypatch.setattr(sys, "executable", str(home / "bin/python"))
    user = pwd.getpwuid(os.geteuid()).pw_name  # only root can give a directory to another user
    for name, value in {
        "UNITS": tmp_path / "units",
        "HIDDEN": (),
        "USER": user,
        "_check_root": lambda: None,
        "_run": lambda *words: ran.append(words),
    }.items():
        monkeypatch.setattr(systemd, name, value)
    return ran


def install(data: Path) -> None:
    done = CliRunner().invoke(main.cli, ["systemd", "install", "--data-dir", str(data)], catch_exceptions=False)
    assert done.exit_code == 0, done.output


def test_all_units_run_the_build_that_installed_them_last(tmp_path: Path, single_file) -> None:
    (current := tmp_path / "builds/current").symlink_to("1.0-1-old")
    drill = tmp_path / "units" / systemd.DRILL
    drill.write_text("[Service]\nExecStart=/opt/raftmft/bin/raftmft drill all\n")
    install(tmp_path)
    assert current.readlink() == Path("1.0-2-abc")
    assert drill.read_text() == f"[Service]\nExecStart=/usr/bin/env {current}/bin/raftmft drill all\n"
    assert f"ExecStart=/usr/bin/env {current}/bin/raftmft node " in (tmp_path / "units" / systemd.SERVICE).read_text()
    assert f"ExecStart=/usr/bin/env {current}/bin/python -I " in (tmp_path / "units" / COMMAND).read_text()


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to own the directory")
@pytest.mark.parametrize(("content", "is_handed_over"), [("seed.json", True), ("lost+found", True), ("other", False)])
def test_only_an_empty_or_a_members_directory_changes_its_owner(
    tmp_path: Path, single_file, content: str, is_handed_over: bool
) -> None:
    (data := tmp_path / "data").mkdir()
    (data / content).touch()
    install(data)
    assert (("chown", "-R", "root:", str(data)) in single_file) == is_handed_over


def test_the_unit_of_a_gateway_has_its_options_but_not_its_token(single_file: list, tmp_path: Path) -> None:
    token = gateway_token.encode(gateway_token.GatewayToken("dmz", bytes(32), new_identity("member")[0]))
    words = ["gateway", "install", "--data-dir", str(tmp_path / "data"), "--sftp-port", "22", "--drain-timeout", "100"]
    CliRunner().invoke(main.cli, [*words, "--token", token], catch_exceptions=False)
    enrolled = (tmp_path / "data/gateway.json").read_bytes()
    CliRunner().invoke(main.cli, [*words, "--https-port", "443"], catch_exceptions=False)
    unit = (tmp_path / "units/raftmft-gateway.service").read_text()
    assert "\nExecStart=/usr/bin/env /" in unit
    assert " --sftp-port=22 --https-port=443 " in unit and "TimeoutStopSec=110\n" in unit and token not in unit
    assert (tmp_path / "data/gateway.json").read_bytes() == enrolled


def new_token() -> gateway_token.GatewayToken:
    return gateway_token.GatewayToken("dmz", os.urandom(32), new_identity("member")[0])


def install_gateway(*words: str, code: int = 0) -> str:
    done = CliRunner().invoke(main.cli, ["gateway", "install", *words], catch_exceptions=False)
    assert done.exit_code == code, done.output
    return done.output


@pytest.fixture
def gateway_unit(single_file: list, tmp_path: Path) -> Path:
    """An enrolled gateway's unit, with a command as version 0.4.0 writes it."""
    identity.store(tmp_path / '100% "$data"', new_token())
    (unit := tmp_path / "units" / systemd.GATEWAY).write_text(
        f'[Service]\nExecStart=/opt/raftmft/bin/raftmft gateway run "--data-dir={tmp_path}/100%% \\"$$data\\"" '
        '--sftp-port=22 --ftp-port=21 "--ftp-advertise=203.0.113.7, 10.0.0.0/8=auto" --drain-timeout=100 '
        "--log-format=json\n"
    )
    return unit


def test_a_new_token_keeps_all_settings_of_a_gateway(gateway_unit: Path, tmp_path: Path) -> None:
    options = gateway_unit.read_text().partition(" gateway run ")[2]
    token = new_token()
    assert "All settings are kept." in install_gateway("--token", gateway_token.encode(token))
    unit = gateway_unit.read_text()
    assert options.replace(" --sftp", " --listen=0.0.0.0 --sftp") in unit and "\nTimeoutStopSec=110\n" in unit
    assert identity.load(tmp_path / '100% "$data"').secret == token.secret


def test_only_the_named_settings_of_a_gateway_change(gateway_unit: Path) -> None:
    assert install_gateway("--sftp-port", "2222", "--reset", "ftp-advertise", "--listen", "[::]").splitlines()[:4] == [
        "Changed --listen from 0.0.0.0 to ::.",
        "Changed --sftp-port from 22 to 2222.",
        "Changed --ftp-advertise from 203.0.113.7, 10.0.0.0/8=auto to (none).",
        "All other settings are kept.",
    ]
    assert ' "--listen=::" --ftp-port=21 --drain-timeout=100 --log-format=json\n' in gateway_unit.read_text()
    changes = json.loads(install_gateway("--reset", "all", "--listen", "::", "-o", "json"))["changes"]
    assert [change["option"] for change in changes] == ["--ftp-port", "--drain-timeout", "--log-format"]


def test_bad_options_leave_the_unit_of_a_gateway_unchanged(gateway_unit: Path) -> None:
    before = gateway_unit.read_text()
    assert "is not a setting" in install_gateway("--reset", "token", code=2)
    assert "both given and reset" in install_gateway("--reset", "ftp-port", "--ftp-port", "21", code=2)
    for option, cause in (("--https-port=22", "both have port 22"), ("--listen=[::]:22", "without a port")):
        with pytest.raises(ConfigError, match=cause):
            install_gateway(option)
    assert gateway_unit.read_text() == before


@pytest.mark.parametrize("word", ["--later-option=1", "--listen=${ADDRESS}", "--listen=%H", '"', "--https-port=x"])
def test_a_unit_that_cannot_be_read_is_replaced_only_on_request(gateway_unit: Path, word: str) -> None:
    gateway_unit.write_text(f"{gateway_unit.read_text().strip()} {word}\n")
    with pytest.raises(ConfigError, match="cannot be read .* --reset all"):
        install_gateway()
    assert "--ftp-port" not in install_gateway("--reset", "all", "--print")


def test_a_default_of_an_earlier_version_is_not_reported_as_a_manual_change(gateway_unit: Path) -> None:
    gateway_unit.write_text(f"{gateway_unit.read_text()}RestartPreventExitStatus=203\n")
    assert "Warning" not in install_gateway()


def test_manual_changes_of_a_unit_are_kept_or_reported(gateway_unit: Path) -> None:
    gateway_unit.write_text(
        f"{gateway_unit.read_text().strip()} \\\n# for links\n  --https-port 443\nNice = 5\nUser=dmz\nType=notify\n"
    )
    (drop_ins := gateway_unit.with_suffix(".service.d")).mkdir()
    (drop_ins / "override.conf").write_text("[Service]\nExecStart=\nExecStart=/usr/bin/raftmft gateway run\n")
    printed = install_gateway()
    assert "changes or omits Nice=, User=;" in printed and "override.conf overrides" in printed
    assert " --https-port=443 " in gateway_unit.read_text()


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to change the owner")
def test_the_service_can_read_a_token_that_root_has_stored(tmp_path: Path) -> None:
    identity.store(tmp_path, new_token())
    os.chown(tmp_path / "gateway.json", 12345, 12345)
    identity.store(tmp_path, new_token())
    assert (tmp_path / "gateway.json").stat().st_uid == 12345


@pytest.mark.parametrize(("variable", "expected"), [(None, "first"), ("default", "first"), ("other", "other")])
def test_the_node_keeps_its_data_directory_unless_another_is_chosen(
    single_file: list, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, variable: str, expected: str
) -> None:
    monkeypatch.setattr(systemd, "DATA_DIR", tmp_path / "default")
    install(tmp_path / "first")
    done = CliRunner().invoke(
        main.cli, ["systemd", "install", "--print"], env={"RAFTMFT_DATA_DIR": variable and str(tmp_path / variable)}
    )
    assert f" node --data-dir {tmp_path / expected}\n" in done.output


def test_the_packages_default_does_not_replace_an_unknown_data_directory(single_file: list, tmp_path: Path) -> None:
    (tmp_path / "units" / systemd.SERVICE).write_text("[Service]\nExecStart=/usr/bin/raftmft node --data-dir /srv/%H\n")
    with pytest.raises(ConfigError, match="give --data-dir"):
        CliRunner().invoke(
            main.cli,
            ["systemd", "install", "--print"],
            catch_exceptions=False,
            env={"RAFTMFT_DATA_DIR": str(systemd.DATA_DIR)},
        )


@pytest.mark.parametrize(
    ("program", "state", "is_affected"),
    [
        ("/usr/lib/raftmft", "active", True),
        ("/usr/lib/raftmft", "activating", True),
        ("/usr/lib/raftmft", "inactive", False),
        ("/opt/raftmft", "active", False),
    ],
)
def test_a_package_restarts_and_stops_only_its_own_gateway(
    tmp_path: Path, program: str, state: str, is_affected: bool
) -> None:
    functions = (UNIT.parent / "package/functions.sh").read_text()
    for directory in ("/etc/systemd/system", "/run/systemd/system", "/run", "/usr/sbin"):
        functions = functions.replace(directory, ".")
    (tmp_path / systemd.GATEWAY).write_text(f"ExecStart={program}/bin/raftmft gateway run\n")
    script = (
        f'{functions}\nstop_unit() {{ echo stop "$1"; }}\n'
        f'systemctl() {{ case "$*" in *is-active*) echo {state}; [ {state} = active ];; '
        '*) echo "$@";; esac; }\n'
    )
    calls = subprocess.check_output(["sh", "-ec", f"{script}start_stopped_units; stop_gateway"], cwd=tmp_path).decode()
    assert [f"{verb} {systemd.GATEWAY}" in calls for verb in ("restart", "stop")] == [is_affected] * 2


def test_a_gateway_is_restarted_until_its_address_appears() -> None:
    assert "\nStartLimitIntervalSec=0\n" in UNIT.resolve().with_name(systemd.GATEWAY).read_text().split("[Service]")[0]
