"""Checks that systemd accepts the units, and that they contain the settings that the node relies on."""

from __future__ import annotations

import configparser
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
from raftmft.node.actions import keeper
from raftmft.node.egress.running import SUPERVISOR_SOCKET
from raftmft.node.host.settings import COMMAND_USER
from raftmft.node.host.systemd import STOP_EXTRA_S
from raftmft.wire import gateway_token

UNIT = Path(__file__).parents[2] / "deploy" / "raftmft.service"


def service() -> configparser.SectionProxy:
    unit = configparser.ConfigParser(interpolation=None)
    unit.optionxform = str  # type: ignore[assignment]
    unit.read(UNIT)
    return unit["Service"]


def test_a_removed_member_is_not_restarted() -> None:
    assert service()["RestartPreventExitStatus"] == str(main.REMOVED)


def test_the_stop_timeout_covers_the_default_drain() -> None:
    assert int(service()["TimeoutStopSec"]) >= 20 + STOP_EXTRA_S


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd-analyze is missing")
def test_systemd_accepts_the_unit(tmp_path: Path) -> None:
    text = UNIT.read_text()
    program = service()["ExecStart"].split()[0]
    assert program == "/opt/raftmft/bin/raftmft"
    unit = tmp_path / UNIT.name
    unit.write_text(text.replace(program, "/bin/true"))
    done = subprocess.run(["systemd-analyze", "verify", "--man=no", "--recursive-errors=one", str(unit)],
                          capture_output=True, text=True)
    assert done.returncode == 0 and UNIT.name not in done.stderr, done.stderr


def test_commands_have_a_user_of_their_own_and_only_the_node_starts_them() -> None:
    socket, command = (UNIT.resolve().with_name(name).read_text() for name in (COMMAND_SOCKET, COMMAND))
    assert f"ListenStream={SUPERVISOR_SOCKET}\nSocketUser={service()['User']}\nSocketMode=0600\n" in socket
    assert f"User={COMMAND_USER}\n" in command and f"-m {keeper.__name__}\n" in command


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
    for name, value in {"UNITS": tmp_path / "units", "HIDDEN": (), "USER": user, "_check_root": lambda: None,
                        "_run": lambda *words: ran.append(words)}.items():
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
    assert drill.read_text() == f"[Service]\nExecStart={current}/bin/raftmft drill all\n"
    assert f"ExecStart={current}/bin/raftmft node " in (tmp_path / "units" / systemd.SERVICE).read_text()
    assert f"ExecStart={current}/bin/python -I " in (tmp_path / "units" / COMMAND).read_text()


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to own the directory")
@pytest.mark.parametrize(("content", "is_handed_over"), [("seed.json", True), ("lost+found", True), ("other", False)])
def test_only_an_empty_or_a_members_directory_changes_its_owner(tmp_path: Path, single_file, content: str,
                                                                is_handed_over: bool) -> None:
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
    assert " --sftp-port=22 --https-port=443 " in unit and "TimeoutStopSec=110\n" in unit and token not in unit
    assert (tmp_path / "data/gateway.json").read_bytes() == enrolled
