"""Runs the commands in the manual exactly as they are written.

docs/getting-started/install.md is tested on separate hosts by tests/e2e/deployment/test_installation.py.

Each test starts its own cluster, with the members that its pages need. For speed, services and short commands
are forked (tests/support/suite/forked.py), except in soak runs. The README's commands and any `raftmft node` on a page
run in new interpreters.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from raftmft.cli.common.client import Client
from raftmft.cli.server.dev import free_ports
from raftmft.core.levels import LEVELS
from raftmft.node.host.settings import Settings
from raftmft.server.offline.bootstrap import FirstMember, make_cluster
from tests.support import tiers
from tests.support.as2.peers import PYAS2LIB, running_peer
from tests.support.cluster import settling
from tests.support.cluster.harness import kill_node, wait_for
from tests.support.manual.fences import CHECKOUT, Block, Terminal, blocks, labelled_blocks, shell_blocks
from tests.support.manual.forking import FORK_CLIENT, command_server
from tests.support.manual.pages import ABSENT, LASTING, ROUTINE_OPERATIONS
from tests.support.partners.directories import Partner
from tests.support.suite import forked

pytestmark = pytest.mark.slow

HOSTS = {"a": "127.0.0.1", "b": "127.0.0.2", "c": "127.0.0.3", "d": "127.0.0.4", "e": "127.0.0.5"}
SFTP = "sftp -P $SFTP_PORT -i acme.key -o StrictHostKeyChecking=no -o UserKnownHostsFile=known acme@$LISTEN"
"""Opens a session as acme on the terminal's host, for the tests' own setup and checks."""
PROGRAMS = ("lftp", "rclone", "curl", "psftp", "sshfs", "restic")
"""Block labels that name a required program. The block is skipped if the program is not installed."""
WRAPPER = """#!/bin/sh
# All hosts share this machine, so each new member must listen only on its own address and admin port.
case " $* " in *" --advertise "*) set -- "$@" --listen "$LISTEN" $PORTS ;; esac
# These may get signals. Those for a service go to the process in node.pid, so it can be a fork.
case "$1 $2" in "node "* | "audit tail") [ -n "$NOTIFY_SOCKET" ] || FORK_SOCKET= ;; esac
[ -z "$FORK_SOCKET" ] || exec "$INTERPRETER" -IS "$FORK_CLIENT" "$@"
exec "$INTERPRETER" -m raftmft "$@"
"""
SYSTEMCTL = f"""#!/bin/sh
exec "$INTERPRETER" -IS "{CHECKOUT}/tests/support/manual/stand_in_systemctl.py" "$@"
"""


class Hosts:
    """Simulated hosts, named after HOSTS. Each has its own loopback address, a member and terminals."""

    def __init__(self, folder: Path, names: str, fork_socket: str) -> None:
        self.folder = folder
        self.names = names
        self._fork_socket = fork_socket
        self._first_nodes: list[subprocess.Popen[bytes]] = []
        sftp, peer, *admin = free_ports(2 + len(HOSTS))
        self.sftp = sftp
        self.peer = peer
        self.admin = dict(zip(HOSTS, admin, strict=True))
        programs = folder / "bin"
        programs.mkdir()
        (programs / "raftmft").write_text(WRAPPER)
        (programs / "raftmft").chmod(0o755)
        (programs / "systemctl").write_text(SYSTEMCTL)
        (programs / "systemctl").chmod(0o755)
        self.home = folder / "home"
        self.home.mkdir()

    def data_dir(self, name: str) -> Path:
        return self.folder / name

    def environment(self, name: str) -> dict[str, str]:
        """Returns the environment of a shell on that host, set up as in docs/getting-started/install.md."""
        return {
            "RAFTMFT_DATA_DIR": str(self.data_dir(name)),
            "PATH": f"{self.folder}/bin:{os.environ['PATH']}",
            "INTERPRETER": sys.executable,
            "LISTEN": HOSTS[name],
            "FORK_SOCKET": self._fork_socket,
            "FORK_CLIENT": str(FORK_CLIENT),
            "SFTP_PORT": str(self.sftp),
            "PORTS": f"--sftp-port {self.sftp} --peer-port {self.peer} --gossip-port {self.peer} "
            f"--admin-port {self.admin[name]}",
            **{letter.upper(): address for letter, address in HOSTS.items()},
        }

    def terminal(self, name: str, **replaced: str) -> Terminal:
        return Terminal(
            self.home,
            self.environment(name),
            absent=ABSENT,
            lasting=LASTING,
            replaced={"2222": str(self.sftp), "127.0.0.1:7480": f"127.0.0.1:{self.admin[name]}", **replaced},
        )

    def start(self) -> None:
        make_cluster(
            "files",
            [
                FirstMember(
                    self.data_dir(name),
                    Settings(
                        name,
                        HOSTS[name],
                        HOSTS[name],
                        self.sftp,
                        self.peer,
                        self.peer,
                        admin_port=self.admin[name],
                        workers=1,
                    ),
                )
                for name in self.names
            ],
        )
        popen = tiers.scaled(forked.popen, subprocess.Popen)
        for name in self.names:
            with open(self.folder / f"{name}.log", "ab") as log:
                self._first_nodes.append(
                    popen(
                        [*forked.RAFTMFT, "node", "--data-dir", self.data_dir(name)],
                        stdin=subprocess.DEVNULL,
                        stdout=log,
                        stderr=log,
                        start_new_session=True,
                    )
                )
        self.settle()
        client = Client(str(self.data_dir("a")), None)
        wait_for("the feature level", lambda: client.get("/api/v1/status")["feature_level"] == LEVELS[-1].number)
        self.settle()

    def settle(self) -> None:
        settling.settle({name: self.data_dir(name) for name in self.names})

    def run(self, name: str, script: str) -> str:
        """Runs a script that is not from the manual in a terminal on that host, and returns its output."""
        return self.terminal(name).run(Block("this test", 0, "sh", "", script))

    def kill(self, *names: str) -> None:
        """Kills the nodes of these hosts, as a power failure would."""
        for name in names:
            kill_node(self.data_dir(name))

    def destroy(self) -> None:
        for node in self._first_nodes:
            node.kill()
            node.wait()
        self.kill(*self.names)


Members = Callable[[str], Hosts]


@pytest.fixture
def members(tmp_path: Path) -> Iterator[Members]:
    """Starts a cluster, as in `members("abc")`. Also creates the keys and the file that the pages use."""
    with ExitStack() as stack:

        def start(names: str) -> Hosts:
            hosts = Hosts(tmp_path, names, tiers.scaled(stack.enter_context(command_server()), ""))
            stack.callback(hosts.destroy)
            hosts.start()
            make_key = "ssh-keygen -q -t ed25519 -N '' -f"
            hosts.run(
                "a",
                f"{make_key} acme.key; {make_key} laptop.key; {make_key} users_ca; {make_key} id_ed25519\n"
                f"{make_key} old_host_key; head -c 1200000 /dev/urandom > report.csv",
            )
            return hosts

        yield start


@pytest.fixture
def hosts(members: Members) -> Hosts:
    """Starts a cluster for pages that do not depend on the number of members."""
    return members(tiers.scaled("a", "abcd"))


def lacks(program: str) -> str | None:
    """Returns the reason why a block that needs this program cannot run here, or None if it can."""
    if program == "sshfs" and not os.access("/dev/fuse", os.W_OK):
        return "needs root" if os.path.exists("/dev/fuse") else "/dev/fuse is missing"
    return f"{program} is missing" if program in PROGRAMS and shutil.which(program) is None else None


def run_all(terminal: Terminal, page: str) -> None:
    """Runs the page's blocks in order. Marks the test as skipped if a block needs a program that is missing.

    A block with the label `example` names a server or mount that does not exist here, and is not run.
    One with the label `host D` needs an empty host, and has its own test.
    """
    blocks_here = [block for block in shell_blocks(page) if block.label not in ("example", "host D")]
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
    data_dirs = sorted((folder / "raftmft-dev").glob("n?"))
    assert [path.name for path in data_dirs] == ["n1", "n2", "n3"]
    for path in data_dirs:
        assert subprocess.call(["flock", "--nonblock", path / "lock", "true"]) == 0, f"{path.name} outlives dev"
    assert (folder / "raftmft-dev/copy.md").read_bytes() == (CHECKOUT / "README.md").read_bytes()


def test_tutorial(hosts: Hosts) -> None:
    steps = labelled_blocks("docs/getting-started/tutorial.md")
    terminal = hosts.terminal("a")
    printed = {}
    client = Client(str(hosts.data_dir("a")), None)
    for label, block in steps.items():
        if label == "result":  # rules run in the background
            wait_for("the rule", lambda: any(row["state"] == "done" for row in client.get("/api/v1/events")["events"]))
        printed[label] = terminal.run(block)
    assert printed["result"].splitlines()[-1].split()[::3] == ["file", "order-1001.csv"]
    assert [row.split()[2:6] for row in printed["audit"].splitlines()[1:]] == [
        ["open", "northwind", "/order-1001.csv", "/:inbox/northwind/order-1001.csv"],
        ["publish", "northwind", "/order-1001.csv", "/:inbox/northwind/order-1001.csv"],
        ["action", "rule:new-order", "/:inbox/northwind/order-1001.csv", "event"],
        ["rename", "rule:new-order", "/:inbox/northwind/order-1001.csv", "/:orders/northwind/order-1001.csv"],
        ["action", "rule:new-order", "/:inbox/northwind/order-1001.csv", "event"],
    ]


def test_users(hosts: Hosts) -> None:
    key = hosts.run("a", "ssh-keygen -lf laptop.key.pub").split()[1]
    run_all(
        hosts.terminal("a", **{"SHA256:uNiVztksCsDhcc0u9e8BrSl1wnxDp8a9hxBBnMeF9nM": key}), "docs/accounts/users.md"
    )
    hosts.run("a", "echo secret > secret.txt")
    for page in ("web-accounts", "links", "limits", "defaults"):
        run_all(hosts.terminal("a"), f"docs/accounts/{page}.md")


def test_partners(hosts: Hosts) -> None:
    hosts.run("a", "raftmft group add carriers; echo secret > secret.txt")
    for page in (
        "accounts/sharing",
        "accounts/import",
        "recovery/retention",
        "automation/rules",
        "operations/configuration",
        "operations/panel",
    ):
        run_all(hosts.terminal("a"), f"docs/{page}.md")


def test_support_tasks(hosts: Hosts) -> None:
    run_all(hosts.terminal("a"), "docs/accounts/support.md")
    run_all(hosts.terminal("a"), "docs/accounts/login-problems.md")


def test_wrong_partner(hosts: Hosts) -> None:
    run_all(hosts.terminal("a"), "docs/recovery/wrong-partner.md")
    run_all(hosts.terminal("a"), "docs/recovery/erase.md")


def test_evidence(hosts: Hosts) -> None:
    with_a_file_of_acme(hosts)
    run_all(hosts.terminal("a"), "docs/automation/audit.md")
    run_all(hosts.terminal("a"), "docs/automation/expected-files.md")
    run_all(hosts.terminal("a"), "docs/automation/failures.md")
    run_all(hosts.terminal("a"), "docs/automation/batches.md")


def test_pull_jobs(hosts: Hosts, sftp_partner: Partner) -> None:
    url, _, host_key, _, key = sftp_partner.arguments
    for name in ("day1.xml", "notes.txt"):
        sftp_partner.put(f"out/{name}", name.encode(), mtime=1_700_000_000)
    hosts.run("a", f"raftmft config set rules.allowed_hosts {sftp_partner.address}")
    run_all(
        hosts.terminal(
            "a",
            **{
                "sftp://acme@sftp.bank.example": url,
                "bank_host_key.pub": host_key,
                "bank.key": key,
                "--every 5m": "--every 5m --stable-for 0",
            },
        ),
        "docs/automation/pull-jobs.md",
    )
    assert sftp_partner.names() == ["out/notes.txt"]
    assert "day1.xml" in hosts.run("a", "raftmft file list /:statements")


def test_as2(hosts: Hosts, tmp_path: Path) -> None:
    steps = labelled_blocks("docs/operations/as2.md")
    client = Client(str(hosts.data_dir("a")), None)
    with running_peer(PYAS2LIB, tmp_path, "ACME") as peer:
        hosts.run(
            "a",
            f"cp {peer.certificate_file} acme.crt\n"
            f"raftmft config set rules.allowed_hosts {peer.url.split('/')[2]}\n"
            "openssl req -x509 -newkey rsa:2048 -noenc -subj /CN=new -keyout new.key -out acme-new.crt 2>&1",
        )
        terminal = hosts.terminal("a", **{"https://as2.example.com/receive": peer.url})
        terminal.run(steps.pop("identity"))
        peer.their_id, peer.their_certificate = "EXAMPLE", hosts.run("a", "cat main.crt")
        terminal.run(steps.pop("receive"))
        terminal.run(steps.pop("send"))
        hosts.run(
            "a",
            "raftmft user set acme --protocols all; raftmft user key add acme acme.key.pub\n"
            "raftmft folder grant to-acme --user acme --rights all\n"
            f"echo 'put main.crt to-acme/' | {SFTP} 2>&1",
        )
        (message,) = wait_for("the receipt", lambda: client.get("/api/v1/as2/messages", state="confirmed")["messages"])
    old, new = (
        hosts.run("a", f"openssl x509 -in {name}.crt -outform DER | sha256sum")[:8] for name in ("acme", "acme-new")
    )
    terminal = hosts.terminal("a", **{"1234": str(message["id"]), "9b20e6d4": old, "3fa81c07": new})
    for block in steps.values():
        terminal.run(block)
    assert [one["subject"] for one in client.get("/api/v1/as2/partners/acme")["certificates"]] == ["CN=new"]


def with_acme(hosts: Hosts) -> None:
    """Adds the user of the examples."""
    hosts.run("a", "raftmft user add acme --key acme.key.pub")


def with_a_file_of_acme(hosts: Hosts) -> None:
    with_acme(hosts)
    hosts.run("a", f"echo 'put report.csv' | {SFTP} 2>&1; raftmft file show /acme/report.csv")
    hosts.settle()


def test_clients(members: Members) -> None:
    hosts = members("abc")
    with_acme(hosts)
    interrupt_an_upload(hosts)
    run_all(hosts.terminal("b"), "docs/partners/sftp.md")
    assert (hosts.home / "copy.csv").read_bytes() == (hosts.home / "report.csv").read_bytes()
    hosts.run("b", f"echo 'get big.iso back.iso' | {SFTP}; cmp big.iso back.iso")


def interrupt_an_upload(hosts: Hosts) -> None:
    """Starts uploading big.iso, and kills the client once part of the file has arrived."""
    (hosts.home / "big.iso").write_bytes(os.urandom(12_000_000))
    with subprocess.Popen(
        ["bash", "-c", f"{SFTP.replace('sftp ', 'exec sftp -l 4000 ', 1)} <<< 'put big.iso'"],
        cwd=hosts.home,
        env={**os.environ, **hosts.environment("a")},
        start_new_session=True,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    ) as client:
        try:
            wait_for("some of the upload", lambda: "\n-rw" in hosts.run("b", f"echo 'ls -l big.iso' | {SFTP}"))
        finally:
            os.killpg(client.pid, signal.SIGKILL)


def test_upgrade_and_availability(members: Members) -> None:
    hosts = members("abc")
    run_all(hosts.terminal("b"), "docs/operations/upgrade.md")
    hosts.settle()
    wait_for("all to serve", lambda: "go to a, b, c" in hosts.run("a", "raftmft status || true"))
    run_all(hosts.terminal("a"), "docs/operations/availability.md")


def test_operate(members: Members) -> None:
    hosts = members("abcd")
    with_a_file_of_acme(hosts)
    wait_for("the end of earlier sessions", lambda: not sessions(hosts))
    with subprocess.Popen(
        ["bash", "-c", SFTP],
        cwd=hosts.home,
        env={**os.environ, **hosts.environment("a")},
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    ) as client:
        try:
            (session,) = wait_for("the session", lambda: sessions(hosts))
            terminal = hosts.terminal("a", **{"4711": session, "/etc/ssh/ssh_host_rsa_key": "old_host_key"})
            for page in ROUTINE_OPERATIONS:
                run_all(terminal, page)
            assert not sessions(hosts)
        finally:
            client.kill()


def test_add_a_member(members: Members) -> None:
    hosts = members("a")
    hosts.names += "d"
    steps = {block.label: block for block in shell_blocks("docs/operations/members.md")}
    hosts.terminal("a").run(steps["token"])
    hosts.terminal("d").run(steps["host D"])
    assert hosts.run("a", "raftmft member list").count("active") == 2


def test_two_data_centers(tmp_path: Path) -> None:
    page = "docs/operations/two-data-centers.md"
    steps = labelled_blocks(page)
    assert list(steps) == ["every host", "first host", "other hosts"], "terminals are already set up for the first"
    (promised,) = [block.text for block in blocks(page) if block.text.startswith("tolerates")]
    others = {"b": ("e2", "east"), "c": ("w1", "west"), "d": ("w2", "west"), "e": ("t1", "third")}
    with command_server() as fork_socket:
        hosts = Hosts(tmp_path, "abcde", tiers.scaled(fork_socket, ""))
        try:
            hosts.terminal("a", **{"10.1.0.1": HOSTS["a"]}).run(steps["first host"])
            for host, (name, zone) in others.items():
                values = {"NAME=e2 ZONE=east": f"NAME={name} ZONE={zone}", "10.1.0.2": HOSTS[host]}
                hosts.terminal(host, **values).run(steps["other hosts"])
            wait_for("the zones", lambda: promised in hosts.run("a", "raftmft status || true"))
        finally:
            hosts.destroy()


def sessions(hosts: Hosts) -> list[str]:
    """Returns the IDs of acme's sessions."""
    return [row.split()[0] for row in hosts.run("a", "raftmft sessions list --user acme").splitlines()[1:]]


def test_recovery(members: Members) -> None:
    hosts = members("abc")
    with_a_file_of_acme(hosts)
    steps = labelled_blocks("docs/recovery/recover-cluster.md")
    assert list(steps) == [
        "any host",
        "a member that serves",
        "the damaged host",
        "the empty host",
        "each survivor",
        "the best survivor",
        "the first new host",
        "any new host",
        "a new host",
        "the restored cluster",
    ], "each is run below"
    backups = {block.label: block for block in shell_blocks("docs/recovery/backups.md")}
    a = hosts.terminal("a", **{"/mnt/backups/files": str(hosts.home / "mnt/backup")})
    a.run(steps["any host"])
    a.run(backups["file"])
    a.run(backups["target"])
    for name, loss, way in (("c", "raft", "the damaged host"), ("b", ".", "the empty host")):
        hosts.kill(name)
        shutil.rmtree(hosts.data_dir(name) / loss)
        a.run(steps["a member that serves"])
        hosts.terminal(name).run(steps[way])
        # A new member serves before it votes.
        wait_for("its vote", lambda: hosts.run("a", "raftmft status -o json || true").count('"role": "follower"') == 2)
    hosts.kill("b", "c")
    a.run(steps["each survivor"])
    a.run(steps["the best survivor"])
    assert hosts.run("a", "raftmft member list").count("active") == 1
    hosts.kill("a")
    shutil.rmtree(hosts.data_dir("a"))
    for step in ("the first new host", "any new host", "the restored cluster"):
        a.run(steps[step])
    assert "each chunk is on all members" in hosts.run("a", "raftmft check sync")
    hosts.kill("a")
    shutil.rmtree(hosts.data_dir("a"))
    a.run(steps["a new host"])
    assert "acme" in hosts.run("a", "raftmft user list")
