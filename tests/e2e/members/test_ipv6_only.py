"""Nodes, containers and a gateway with default options, on hosts that have only IPv6 and names with only that."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from raftmft.node.host.settings import load
from tests.support.cluster.dmz import Host, kill
from tests.support.cluster.harness import wait_for
from tests.support.suite import forked

NAMES = ("a", "b", "dmz", "client", "files-0", "files-1")
PASSWORD = "a password for this test only"
CLIENT_PORTS = "--https-port 443 --ftp-port 21"
_OWN_RESOLVER = """
libc = ctypes.CDLL(None)
assert libc.unshare(0x20000) == 0  # CLONE_NEWNS
assert libc.mount(None, b"/", None, 0x44000, None) == 0  # MS_PRIVATE | MS_REC
for name in (b"hosts", b"nsswitch.conf"):
    assert libc.mount({folder!r} + b"/" + name, b"/etc/" + name, None, 0x1000, None) == 0  # MS_BIND
"""


class Ipv6Host(Host):
    """A host named NAME.test with net.ipv6.bindv6only. Only every other one has 127.0.0.1."""

    def __init__(self, switch: Host, folder: Path, name: str, number: int) -> None:
        super().__init__(switch.stack, f"2001:db8::{number}")
        self.folder = folder
        self.data_dir = folder / name
        self.log = folder / f"{name}.log"
        self.env = {**os.environ, "RAFTMFT_DATA_DIR": str(self.data_dir)}
        self.prelude += _OWN_RESOLVER.format(folder=bytes(folder))
        switch.ip(f"link add to-{name} type veth peer name eth0 netns {self.path}", f"link set to-{name} master br0 up")
        self.ip(f"address add {self.address}/64 dev eth0 nodad", "link set eth0 up")
        if number % 2:
            self.ip("address del 127.0.0.1/8 dev lo")
        with self.entered():
            Path("/proc/sys/net/ipv6/bindv6only").write_text("1")

    def _popen(self, command: str, **streams: object) -> subprocess.Popen[bytes]:
        return forked.popen(
            [*forked.RAFTMFT, *shlex.split(command)],
            prelude=self.prelude,
            env=self.env,
            cwd=self.folder,
            start_new_session=True,
            **streams,
        )

    def raftmft(self, command: str, input: str = "", codes: tuple[int, ...] = (0,)) -> str:
        with self._popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
            printed, errors = process.communicate(input.encode())
        assert process.returncode in codes, (printed + errors).decode()
        return printed.decode()

    def serve(self, command: str) -> subprocess.Popen[bytes]:
        with open(self.log, "ab") as log:
            process = self._popen(command, stdout=log, stderr=log)
        self.stack.callback(kill, process)
        return process

    def wait_ready(self) -> None:
        wait_for("the admin socket", (self.data_dir / "admin.sock").exists)
        self.raftmft("status --wait ready", codes=(0, 3))

    def curl(self, *words: object) -> bytes:
        return self.run("curl", "-gksSf", "--noproxy", "*", *words).stdout


@pytest.fixture
def network(tmp_path: Path) -> Iterator[dict[str, Ipv6Host]]:
    if os.geteuid() != 0:
        pytest.skip("needs root for network namespaces")
    with ExitStack() as stack:
        (switch := Host(stack)).ip("link add br0 type bridge mcast_snooping 0", "link set br0 up")
        hosts = {name: Ipv6Host(switch, tmp_path, name, number) for number, name in enumerate(NAMES, 1)}
        (tmp_path / "nsswitch.conf").write_text("passwd: files\nhosts: files\n")
        (tmp_path / "hosts").write_text("".join(f"{host.address} {name}.test\n" for name, host in hosts.items()))
        yield hosts


def test_members_and_a_gateway_serve_all_protocols(network: dict[str, Ipv6Host], tmp_path: Path) -> None:
    a, b, dmz, client = (network[name] for name in NAMES[:4])
    a.raftmft(f"init --cluster-name files --advertise a.test {CLIENT_PORTS}")
    a.serve("node --data-dir a")
    a.wait_ready()
    b.raftmft(f"join --token-file - --advertise b.test {CLIENT_PORTS}", a.raftmft("token create").splitlines()[-1])
    b.serve("node --data-dir b")
    b.wait_ready()
    a.raftmft("user add ann --protocols all --password-stdin", PASSWORD)
    token = json.loads(a.raftmft(f"gateway add dmz --address {dmz.address} -o json"))["token"]
    dmz.serve(f"gateway run --data-dir dmz --token {token} {CLIENT_PORTS}")
    wait_for("the gateway's ports", lambda: dmz.log.read_text().count("serving ") == 3)

    for number, url in enumerate(("sftp://[{}]:2222/", "https://[{}]/files/", "ftp://[{}]/")):
        (file := tmp_path / f"file{number}").write_bytes(os.urandom(1_500_000))
        login = ("--ssl-reqd", "-u", f"ann:{PASSWORD}")
        client.curl(*login, "-T", file, url.format(dmz.address))
        for host in (a, b, dmz):
            assert client.curl(*login, url.format(host.address) + file.name) == file.read_bytes()

    assert b"raftmft_" in a.curl("http://[::1]:7480/metrics") and b.curl("http://127.0.0.1:7480/healthz")
    assert "http://[::1]:7480/" in a.raftmft("admin invite me --role admin")


def test_a_backup_process_runs_in_the_namespaces_of_its_node(network: dict[str, Ipv6Host], tmp_path: Path) -> None:
    """The target is a mount that only the node has, so that nothing is dialed if this fails."""
    a = network["a"]
    target = tmp_path / "target"
    target.mkdir()
    a.prelude += f'assert libc.mount(b"tmpfs", {bytes(target)!r}, b"tmpfs", 0, None) == 0\n'
    a.raftmft("init --cluster-name files --advertise a.test")
    a.serve("node --data-dir a")
    a.wait_ready()
    a.raftmft(f"backup target add nas {target} --passphrase-file -", PASSWORD)
    assert not list(target.iterdir())


def test_a_dual_stack_host_listens_on_ipv6_only_if_its_name_needs_that(
    network: dict[str, Ipv6Host], tmp_path: Path
) -> None:
    (tmp_path / "hosts").write_text("2001:db8::1 a.test\n127.0.1.1 a.test\n2001:db8::2 b.test\n192.0.2.2 b.test\n")
    for name, address, listen in (("a", "192.0.2.1", "::"), ("b", "192.0.2.2", "0.0.0.0")):
        network[name].ip(f"address add {address}/24 dev eth0")
        network[name].raftmft(f"init --cluster-name files --advertise {name}.test")
        assert load(tmp_path / name).listen == listen


def test_containers_form_a_cluster_and_answer_the_charts_probes(network: dict[str, Ipv6Host], tmp_path: Path) -> None:
    pods = {name: network[name] for name in NAMES[4:]}
    (tmp_path / "hosts").write_text(
        "".join(f"{pod.address} {name}.pods.test pods.test\n" for name, pod in pods.items())
    )
    for name, pod in pods.items():
        pod.env |= {
            "RAFTMFT_PEERS": "pods.test",
            "RAFTMFT_JOIN_SECRET": "s" * 32,
            "RAFTMFT_FOUNDERS": "2",
            "RAFTMFT_SET_NAME": name,
            "RAFTMFT_SET_WORKERS": "1",
            "RAFTMFT_SET_ADMIN_LISTEN": "0.0.0.0",
        }
        pod.serve(f"node --auto --data-dir {name}")
    for pod in pods.values():
        pod.wait_ready()
        assert network["client"].curl(f"https://[{pod.address}]:7480/healthz")


def test_a_development_cluster_needs_no_ipv4_loopback(network: dict[str, Ipv6Host], tmp_path: Path) -> None:
    process = network["a"].serve("dev --nodes 1 --dir dev")
    try:
        wait_for("the cluster", lambda: process.poll() or (tmp_path / "dev/cluster.json").exists())
        assert process.poll() is None, network["a"].log.read_text()
        network["a"].run("sftp", "-F", tmp_path / "dev/ssh_config", "-b", "-", "n1", input="ls\n")
    finally:
        process.terminate()
        process.wait()
