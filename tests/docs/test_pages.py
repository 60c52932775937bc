"""Every command of the pages for users and operators, run as it stands.

docs/install.md has a test on machines of its own: tests/e2e/test_three_hosts.py.

The pages share one cluster of four members, which the first ones leave whole. docs/operate.md removes two of them, and
docs/recovery.md takes whatever is there and loses it.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftmft.cli.dev import free_ports
from raftmft.core.features import LEVELS
from raftmft.node.host.settings import Settings
from raftmft.node.offline.genesis import FirstMember, make_cluster
from tests.docs.fences import CHECKOUT, PAGES, Block, Terminal, blocks, labelled_blocks, shell_blocks
from tests.e2e.harness import process_is_alive, wait_for

HOSTS = {"a": "127.0.0.1", "b": "127.0.0.2", "c": "127.0.0.3", "d": "127.0.0.4"}
HERE = ("README.md", "docs/users.md", "docs/clients.md", "docs/panel.md", "docs/upgrade.md", "docs/availability.md",
        "docs/evidence.md",
        "docs/sharing.md", "docs/limits.md", "docs/rules.md", "docs/import.md", "docs/operate.md", "docs/recovery.md",
        "docs/retention.md")
ELSEWHERE = {
    "docs/directories.md": "its servers are examples; tests/e2e/test_directories.py gives such commands a real one",
    "docs/install.md": "tests/e2e/test_three_hosts.py runs it",
    "docs/containers.md": "there is no container engine; see tests/test_deploy.py and tests/e2e/test_stateful_set.py",
    "docs/develop.md": "it names scripts, of which .ci/run runs some; test_commands.py looks whether they exist",
}
"""Pages whose commands are not run here, and why."""
ABSENT = {
    "export PATH=/opt/raftmft/bin:$PATH RAFTMFT_DATA_DIR=/var/lib/raftmft": "terminals are set up for the tests' hosts",
    "./scripts/demo": ".ci/run runs it",
    "./scripts/test": "this is it",
    "./scripts/setup": "the tests run in what it made",
    "/opt/raftmft/bin/pip install -q .": "tests/e2e/test_three_hosts.py runs it",
    "install -m 644 deploy/raftmft.service /etc/systemd/system/": "there is no systemd",
    "systemctl daemon-reload": "there is no service, but a stand-in that starts nodes",
    "install -d -m 700 -o raftmft -g raftmft $RAFTMFT_DATA_DIR": "there is no such user",
}
"""Lines that are not run here, and why."""
LASTING = {
    "raftmft dev": "try: sftp",
    "raftmft node --data-dir raftmft-dev/n2": "serves",
    "raftmft audit tail --follow": "login",
}
"""Lines that run until Ctrl-C, and what they print once they work."""
SFTP = "sftp -P $SFTP_PORT -i acme.key -o StrictHostKeyChecking=no -o UserKnownHostsFile=known acme@$LISTEN"
"""A session of acme's at the terminal's host, for what the tests themselves want to know."""
PROGRAMS = ("lftp", "rclone", "curl", "psftp", "sshfs", "restic")
"""Labels of blocks that are left out where there is no such program."""
WRAPPER = """#!/bin/sh
# All hosts are this one machine: a member that is made listens on its own address and admin port only.
case " $* " in *" --advertise "*) set -- "$@" --listen "$LISTEN" $PORTS ;; esac
exec "$PYTHON" -m raftmft "$@"
"""


class Hosts:
    """The members a, b, c and d, each with an address of its own and with the same ports, and terminals there."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        sftp, peer, *admin = free_ports(2 + len(HOSTS))
        self.sftp, self.peer, self.admin = sftp, peer, dict(zip(HOSTS, admin, strict=True))
        programs = folder / "bin"
        programs.mkdir()
        (programs / "raftmft").write_text(WRAPPER)
        (programs / "raftmft").chmod(0o755)
        (programs / "systemctl").symlink_to(CHECKOUT / "tests/docs/stand_in_systemctl.py")
        self.home = folder / "home"
        self.home.mkdir()

    def data_dir(self, name: str) -> Path:
        return self.folder / name

    def environment(self, name: str) -> dict[str, str]:
        """Of a shell at that host that was set up as docs/install.md says."""
        return {"RAFTMFT_DATA_DIR": str(self.data_dir(name)), "PATH": f"{self.folder}/bin:{os.environ['PATH']}",
                "PYTHON": sys.executable, "LISTEN": HOSTS[name],
                "SFTP_PORT": str(self.sftp),
                "PORTS": f"--sftp-port {self.sftp} --peer-port {self.peer} --gossip-port {self.peer} "
                         f"--admin-port {self.admin[name]}",
                **{letter.upper(): address for letter, address in HOSTS.items()}}

    def terminal(self, name: str, **replaced: str) -> Terminal:
        return Terminal(self.home, self.environment(name), absent=ABSENT, lasting=LASTING, replaced={
            "2222": str(self.sftp), "127.0.0.1:7480": f"127.0.0.1:{self.admin[name]}", **replaced})

    def start(self) -> None:
        make_cluster("files", [FirstMember(self.data_dir(name), Settings(
            name, address, address, self.sftp, self.peer, self.peer, admin_port=self.admin[name], workers=1))
            for name, address in HOSTS.items()])
        starts = [subprocess.Popen(["systemctl", "start", "raftmft"], env={**os.environ, **self.environment(name)})
                  for name in HOSTS]
        assert not any(start.wait(90) for start in starts)
        wait_for("the feature level", lambda: LEVELS[-1].number == json.loads(
            self.run("a", "raftmft status -o json || true"))["feature_level"])

    def run(self, name: str, script: str) -> str:
        """A script of the test's own, in a terminal at that host."""
        return self.terminal(name).run(Block("this test", 0, "sh", "", script))

    def pids(self, *names: str) -> list[int]:
        files = [self.data_dir(name) / "node.pid" for name in names]
        return [pid for file in files if file.exists() and process_is_alive(pid := int(file.read_text()))]

    def kill(self, *names: str) -> None:
        """As when these hosts lose power."""
        pids = self.pids(*names)
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        wait_for("their end", lambda: not any(map(process_is_alive, pids)))


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hosts]:
    hosts = Hosts(tmp_path_factory.mktemp("docs"))
    try:
        hosts.start()
        make_key = "ssh-keygen -q -t ed25519 -N '' -f"
        hosts.run("a", f"{make_key} acme.key; {make_key} laptop.key; {make_key} users_ca; {make_key} id_ed25519\n"
                       f"{make_key} old_host_key; head -c 3000000 /dev/urandom > report.csv")
        yield hosts
    finally:
        hosts.kill(*HOSTS)


def lacks(program: str) -> str | None:
    """Why a block that needs this program cannot be run here."""
    if program == "sshfs" and not os.access("/dev/fuse", os.W_OK):
        return "mounting needs /dev/fuse"
    return f"{program} is missing" if program in PROGRAMS and shutil.which(program) is None else None


def run_all(terminal: Terminal, page: str) -> None:
    """All blocks, one after another; the test counts as skipped when a program is missing that a label names."""
    blocks_here = shell_blocks(page)
    try:
        for block in blocks_here:
            if not lacks(block.label):
                terminal.run(block)
    finally:
        terminal.close()
    if missing := next(filter(None, (lacks(block.label) for block in blocks_here)), None):
        pytest.skip(missing)


def test_readme(tmp_path: Path) -> None:
    folder = tmp_path
    shutil.copy(CHECKOUT / "README.md", folder)
    (folder / ".venv").symlink_to(sys.prefix)
    terminal = Terminal(folder, {"PYTHONPATH": str(CHECKOUT)}, absent=ABSENT, lasting=LASTING)
    run_all(terminal, "README.md")
    assert (folder / "copy.md").read_bytes() == (CHECKOUT / "README.md").read_bytes()


@pytest.mark.slow
def test_users(hosts: Hosts) -> None:
    key = hosts.run("a", "ssh-keygen -lf laptop.key.pub").split()[1]
    run_all(hosts.terminal("a", **{"SHA256:uNiVztksCsDhcc0u9e8BrSl1wnxDp8a9hxBBnMeF9nM": key}), "docs/users.md")


@pytest.mark.slow
@pytest.mark.parametrize("page", ["docs/sharing.md", "docs/retention.md", "docs/limits.md", "docs/rules.md"])
def test_partners(hosts: Hosts, page: str) -> None:
    run_all(hosts.terminal("a"), page)


@pytest.mark.slow
def test_evidence(hosts: Hosts) -> None:
    run_all(hosts.terminal("a"), "docs/evidence.md")


def with_acme(hosts: Hosts) -> None:
    """The user of the examples, wherever a page begins."""
    hosts.run("b", "raftmft user show acme || raftmft user add acme --key acme.key.pub")


@pytest.mark.slow
def test_clients(hosts: Hosts) -> None:
    with_acme(hosts)
    interrupt_an_upload(hosts)
    run_all(hosts.terminal("b"), "docs/clients.md")
    assert (hosts.home / "copy.csv").read_bytes() == (hosts.home / "report.csv").read_bytes()
    hosts.run("d", f"echo 'get big.iso back.iso' | {SFTP}; cmp big.iso back.iso")


def interrupt_an_upload(hosts: Hosts) -> None:
    """Of big.iso, whose client dies when some of it has arrived."""
    (hosts.home / "big.iso").write_bytes(os.urandom(12_000_000))
    with subprocess.Popen(["bash", "-c", f"{SFTP.replace('sftp ', 'exec sftp -l 4000 ', 1)} <<< 'put big.iso'"],
                          cwd=hosts.home, env={**os.environ, **hosts.environment("a")}, start_new_session=True,
                          stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as client:
        try:
            wait_for("some of the upload", lambda: "\n-rw" in hosts.run("b", f"echo 'ls -l big.iso' | {SFTP}"))
        finally:
            os.killpg(client.pid, signal.SIGKILL)


@pytest.mark.slow
def test_import(hosts: Hosts) -> None:
    hosts.run("a", "raftmft group add carriers")
    run_all(hosts.terminal("a"), "docs/import.md")


@pytest.mark.slow
def test_panel(hosts: Hosts) -> None:
    hosts.run("a", "echo secret > secret.txt\nraftmft status --wait ready")
    run_all(hosts.terminal("a"), "docs/panel.md")


@pytest.mark.slow
def test_upgrade(hosts: Hosts) -> None:
    run_all(hosts.terminal("b"), "docs/upgrade.md")


@pytest.mark.slow
def test_availability(hosts: Hosts) -> None:
    wait_for("all to serve", lambda: "go to a, b, c, d" in hosts.run("a", "raftmft status || true"))
    run_all(hosts.terminal("a"), "docs/availability.md")


@pytest.mark.slow
def test_operate(hosts: Hosts) -> None:
    with_acme(hosts)
    hosts.run("a", f"echo 'put report.csv' | {SFTP}")
    wait_for("the end of earlier sessions", lambda: not sessions(hosts))
    with subprocess.Popen(["bash", "-c", SFTP], cwd=hosts.home, env={**os.environ, **hosts.environment("a")},
                          stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as client:
        try:
            (session,) = wait_for("the session", lambda: sessions(hosts))
            run_all(hosts.terminal("a", **{"4711": session, "/etc/ssh/ssh_host_rsa_key": "old_host_key"}),
                    "docs/operate.md")
            assert not sessions(hosts)
        finally:
            client.kill()


def sessions(hosts: Hosts) -> list[str]:
    """The ids of acme's sessions."""
    return [row.split()[0] for row in hosts.run("a", "raftmft sessions list --user acme").splitlines()[1:]]


@pytest.mark.slow
def test_recovery(hosts: Hosts) -> None:
    told = labelled_blocks("docs/recovery.md")
    assert list(told) == ["any host", "any member", "a member that serves", "the damaged host", "the empty host",
                          "each survivor", "the best survivor", "a new host"], "each is run below"
    a = hosts.terminal("a")
    a.run(told["any host"])
    a.run(told["any member"])
    for name, loss, way in (("c", "raft", "the damaged host"), ("b", ".", "the empty host")):
        hosts.kill(name)
        shutil.rmtree(hosts.data_dir(name) / loss)
        a.run(told["a member that serves"])
        hosts.terminal(name).run(told[way])
    hosts.kill(*set(HOSTS) - {"a"})
    a.run(told["each survivor"])
    a.run(told["the best survivor"])
    assert hosts.run("a", "raftmft member list").count("active") == 1
    hosts.kill("a")
    shutil.rmtree(hosts.data_dir("a"))
    a.run(told["a new host"])
    assert "acme" in hosts.run("a", "raftmft user list")


def test_every_page_is_run_and_no_exception_is_stale() -> None:
    assert {page for page in PAGES if shell_blocks(page)} == {*HERE, *ELSEWHERE}
    assert {block.kind for page in PAGES for block in blocks(page)} <= {"sh", "toml", "json", "yaml", ""}, "use sh"
    text = "\n".join(block.text for page in HERE for block in shell_blocks(page))
    stale = [line for line in (*ABSENT, *LASTING) if line not in text]
    assert not stale, stale
