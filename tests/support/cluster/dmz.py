"""A company's network: the internet, a DMZ and an internal network, joined by a router with a firewall.

Each host is a network namespace without a name, so it disappears with its last process. None has a route to the real
network, and only root can create them. The hosts share the files and processes of this machine.
"""

from __future__ import annotations

import ctypes
import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from tests.support.clients.network import is_listening
from tests.support.cluster.haproxy import HAPROXY, running_haproxy
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.manual.fences import blocks
from tests.support.repository.servers import SSHD
from tests.support.suite import forked

PUBLIC = "203.0.113.7"
"""The address that partners dial, as in the manual's configuration of keepalived."""
INTERNET = "198.51.100"
DMZ = "203.0.113"
INSIDE = "10.0.0"
FIREWALL = """*filter
:FORWARD DROP
-A FORWARD -m conntrack --ctstate ESTABLISHED -j ACCEPT
-A FORWARD -i dmz -o inside -j DROP
-A FORWARD -i inside -m conntrack --ctstate INVALID -j DROP
-A FORWARD -o dmz -j ACCEPT
-A FORWARD -i dmz -o internet -j ACCEPT
COMMIT
"""
"""The internal network reaches only the DMZ, and nothing reaches the internal network."""
CLONE_NEWNET = 0x40000000
_OWN_NAMESPACE = "/proc/thread-self/ns/net"
_UNPACKED = Path(sys.prefix) / "keepalived"
KEEPALIVED = shutil.which("keepalived", path=f"{_UNPACKED}/usr/sbin:/usr/sbin")
_libc = ctypes.CDLL(None, use_errno=True)


def why_not() -> str:
    """Why this network cannot be built here; empty if it can."""
    if os.geteuid() != 0:
        return "needs root for network namespaces"
    tools = {name: shutil.which(name) for name in ("ip", "iptables", "conntrack")}
    tools |= {"keepalived": KEEPALIVED, "haproxy": HAPROXY, "sshd": SSHD}
    return next((f"{name} is missing: ./scripts/setup workflows,sshd" for name, path in tools.items() if not path), "")


@contextmanager
def _returning() -> Iterator[None]:
    """Returns this thread to its present network namespace after the block."""
    with open(_OWN_NAMESPACE) as before:
        try:
            yield
        finally:
            _enter(before.fileno())


def _enter(fd: int) -> None:
    assert _libc.setns(fd, CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())


class Host:
    """A network namespace. `stack` ends it, and all that `start` has started."""

    def __init__(self, stack: ExitStack, address: str = "") -> None:
        self.stack = stack
        self.address = address
        with _returning():
            assert _libc.unshare(CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())
            self._fd = os.open(_OWN_NAMESPACE, os.O_RDONLY)
        stack.callback(os.close, self._fd)
        self.path = f"/proc/{os.getpid()}/fd/{self._fd}"
        self.prelude = (
            f"import ctypes\nwith open({self.path!r}) as namespace:\n"
            f"    assert ctypes.CDLL(None).setns(namespace.fileno(), {CLONE_NEWNET}) == 0\n"
        )
        """Moves a fork to this host (tests/support/suite/forked.py)."""
        self.ip("link set lo up")

    @contextmanager
    def entered(self) -> Iterator[None]:
        """The sockets and processes that this thread creates in the block belong to this host, except for forks."""
        with _returning():
            _enter(self._fd)
            yield

    def run(self, *words: object, input: str = "", check: bool = True) -> subprocess.CompletedProcess[bytes]:
        with self.entered():
            done = subprocess.run(list(map(str, words)), input=input.encode(), capture_output=True, timeout=120)
        assert not check or done.returncode == 0, f"{words}: {done.stderr.decode()}"
        return done

    def start(self, *words: object, **options: Any) -> subprocess.Popen[bytes]:
        with self.entered():
            process = subprocess.Popen(list(map(str, words)), start_new_session=True, **options)
        self.stack.callback(kill, process)
        return process

    def ip(self, *commands: str) -> None:
        self.run("ip", "-batch", "-", input="\n".join(commands))

    def reaches(self, address: str, port: int) -> bool:
        with self.entered():
            return is_listening(address, port)

    def has(self, address: str) -> bool:
        return bool(self.run("ip", "address", "show", "to", address).stdout)

    @property
    def sent_bytes(self) -> int:
        return json.loads(self.run("ip", "-json", "-stats", "link", "show", "eth0").stdout)[0]["stats64"]["tx"]["bytes"]


def kill(process: subprocess.Popen[bytes]) -> None:
    """Kills a process that leads a process group, with that group."""
    if process.returncode is None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
    process.communicate()


class Network:
    """The router, which has the address 1 in each of its three networks."""

    _BRIDGES = {INTERNET: "internet", DMZ: "dmz", INSIDE: "inside"}

    def __init__(self, stack: ExitStack) -> None:
        self.router = Host(stack)
        for prefix, bridge in self._BRIDGES.items():
            self.router.ip(
                f"link add {bridge} type bridge", f"address add {prefix}.1/24 dev {bridge}", f"link set {bridge} up"
            )
        with self.router.entered():
            Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
            self.router.run("iptables-restore", input=FIREWALL)
            Path("/proc/sys/net/netfilter/nf_conntrack_tcp_loose").write_text("0")  # only a SYN begins a connection

    def add(self, address: str) -> Host:
        host = Host(self.router.stack, address)
        prefix = address.rpartition(".")[0]
        self.router.ip(f"link add name {address} type veth peer name eth0 netns {host.path}")
        self.plug(host, True)
        host.ip(f"address add {address}/24 dev eth0", "link set eth0 up", f"route add default via {prefix}.1")
        return host

    def plug(self, host: Host, is_in: bool) -> None:
        """Connects or pulls a host's cable."""
        bridge = self._BRIDGES[host.address.rpartition(".")[0]]
        self.router.ip(f"link set dev {host.address} master {bridge} {'up' if is_in else 'down'}")

    @property
    def dropped_inward(self) -> int:
        """The number of packets from the DMZ to the internal network that the firewall has dropped."""
        return int(self.router.run("iptables", "-vxnL", "FORWARD", 2).stdout.split()[0])


class DmzGateway:
    """A gateway on a host of its own, with the ports of the manual."""

    def __init__(self, cluster: Cluster, name: str, host: Host) -> None:
        self.name = name
        self.host = host
        self._cluster = cluster
        self.folder = cluster.folder.parent / name
        self.folder.mkdir()
        self._token = json.loads(cluster.run("gateway", "add", name, "--address", host.address, "-o", "json").stdout)[
            "token"
        ]

    def start(self, *options: object) -> None:
        """Returns when all running members are connected, and the ports are open."""
        words = [
            "gateway",
            "run",
            "--data-dir",
            self.folder / "data",
            "--token",
            self._token,
            "--sftp-port",
            22,
            "--https-port",
            443,
            "--ftp-port",
            21,
            "--ftp-implicit-port",
            990,
            *options,
        ]
        with open(self.folder / "log", "wb") as log:
            self.process = forked.popen(
                [*forked.RAFTMFT, *map(str, words)],
                stdout=log,
                stderr=log,
                start_new_session=True,
                prelude=self.host.prelude,
            )
        self.host.stack.callback(kill, self.process)
        awaited = [
            *(f"member {name} has connected" for name in self._cluster.running()),
            *(f"serving {protocol}" for protocol in ("SFTP", "HTTPS", "FTPS")),
        ]
        wait_for("the members at the gateway", lambda: self.process.poll() or all(one in self.log for one in awaited))
        assert self.process.poll() is None, self.log

    def start_keepalived(self) -> None:
        """Runs the configuration of the manual, unchanged."""
        (config,) = [block.text for block in blocks("docs/operations/gateway.md") if "vrrp_instance" in block.text]
        (self.folder / "keepalived.conf").write_text(config)
        libraries = os.pathsep.join(map(str, _UNPACKED.glob("**/lib/*-linux-*")))
        with open(self.folder / "keepalived.log", "ab") as log:
            self.keepalived = self.host.start(
                KEEPALIVED,
                "--dont-fork",
                "--log-console",
                "--no-syslog",
                "--vrrp",
                "--use-file",
                self.folder / "keepalived.conf",
                "--pid",
                self.folder / "pid",
                "--vrrp_pid",
                self.folder / "vrrp.pid",
                stdout=log,
                stderr=log,
                env={"PATH": os.environ["PATH"], "LD_LIBRARY_PATH": libraries},
            )

    @property
    def log(self) -> str:
        return (self.folder / "log").read_text()


@contextmanager
def load_balancer(host: Host, folder: Path, gateways: list[DmzGateway]) -> Iterator[None]:
    """Runs the manual's configuration of HAProxy, with the sections for SFTP and HTTPS that the manual describes."""
    (config,) = [block.text for block in blocks("docs/operations/gateway.md") if "listen ftp-data" in block.text]
    (ftp,) = [section for section in config.split("\n\n") if section.startswith("listen ftp\n")]
    for name, port in (("sftp", 22), ("https", 443)):
        config += f"\n{ftp.replace('ftp', name).replace(':21', f':{port}')}\n"
    for example, gateway in zip(("192.0.2.11", "192.0.2.12"), gateways, strict=True):
        config = config.replace(example, gateway.host.address)
    with ExitStack() as stack:
        with host.entered():
            stack.enter_context(running_haproxy(folder, config.replace("maxconn 10000", "maxconn 500")))
        wait_for("HAProxy", lambda: host.reaches(host.address, 443))
        yield


class OldServer:
    """OpenSSH's sshd on port 22, with `root` as its /etc/ssh, its accounts and its /srv. Each user has a chroot."""

    _UID = 2000
    _CONFIG = (
        "AuthorizedKeysFile /etc/ssh/keys/%u\nChrootDirectory /srv/sftp/%u\nUsePAM no\nPidFile none\n"
        "Subsystem sftp internal-sftp\nForceCommand internal-sftp\n"
    )
    _START = 'for part in etc/ssh etc/passwd etc/shadow etc/group srv; do mount --bind "$0/$part" "/$part"; done; "$@"'

    def __init__(self, host: Host, root: Path, keys: dict[str, Path]) -> None:
        """`keys` has the public key of each user, who can write only in the directory `in`."""
        self.host = host
        self.root = root
        (root / "etc/ssh/keys").mkdir(parents=True)
        (root / "etc/ssh/sshd_config").write_text(self._CONFIG)
        host.run("ssh-keygen", "-A", "-f", root)
        uids = {"root": 0, "sshd": 100} | {user: uid for uid, user in enumerate(keys, self._UID)}
        for name, line in (
            ("passwd", "{0}:x:{1}:{1}::/:/bin/sh\n"),
            ("shadow", "{0}:*:19000::::::\n"),
            ("group", "{0}:x:{1}:\n"),
        ):
            (root / "etc" / name).write_text("".join(line.format(*account) for account in uids.items()))
        for user, key in keys.items():
            shutil.copyfile(key, root / "etc/ssh/keys" / user)
            (self.home(user) / "in").mkdir(parents=True)
            os.chown(self.home(user) / "in", uids[user], uids[user])
        Path("/run/sshd").mkdir(exist_ok=True)
        with open(root / "log", "wb") as log:
            self.process = host.start(
                "unshare", "--mount", "sh", "-ec", self._START, root, SSHD, "-D", "-e", stderr=log
            )
        wait_for("sshd", lambda: self.process.poll() or b"Server listening" in (root / "log").read_bytes())
        assert self.process.poll() is None, (root / "log").read_text()

    def home(self, user: str) -> Path:
        return self.root / "srv/sftp" / user
