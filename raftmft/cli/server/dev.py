"""raftmft dev: a cluster of real node processes on loopback, with a user `demo`, for evaluation and tests."""

from __future__ import annotations

import json
import os
import random
import secrets
import shlex
import signal
import socket
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from raftmft.cli.common.client import Client, NotFound
from raftmft.cluster.certificates import write_file
from raftmft.core import levels
from raftmft.core.identity.credentials.host_keys import CURRENT, ED25519, PREVIOUS
from raftmft.core.sqlite_version import require_sqlite
from raftmft.errors import ConfigError, RaftmftError
from raftmft.interpreter import python_command
from raftmft.node.host import jsonfile
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.families import loopback
from raftmft.node.host.settings import Settings, load
from raftmft.node.keys.sshkeys import make_ssh_key
from raftmft.server.offline.bootstrap import FirstMember, make_cluster
from raftmft.text.addresses import address_of, address_text, is_ipv6
from raftmft.text.display import counted

if TYPE_CHECKING:
    from raftmft.cli.server.example.site import ExampleSite

MAX_NODES = 32
"""All nodes share one host, and each needs about 130 MiB of memory with one worker."""
START_LIMIT_S = 60.0
START_LIMIT_PER_NODE_S = 10.0
STOP_LIMIT_S = 10.0
DRAIN_UNKNOWN_S = 20
"""The drain timeout that is assumed for a node whose settings cannot be read."""
POLL_S = 0.05
PORTS = (10_000, 32_000)
PORTS_VARIABLE = "RAFTMFT_DEV_PORTS"
"""Overrides PORTS with LOW-HIGH."""
PLAN = "dev.json"
PLAN_KIND = "dev plan"
PLAN_FORMAT = 1
EXAMPLE_STEPS = "example_steps"
"""The key of the plan that counts the finished steps of the example site. Other clusters do not have it."""
EXAMPLE_SHARE = "accounting"
"""The directory to which the example site delivers files."""
USER = "demo"
PORT_KEYS = ("sftp_port", "peer_port", "gossip_port", "admin_port", "https_port", "ftp_port")
PORTS_PER_NODE = len(PORT_KEYS)
CA_FILE = "https-ca.crt"


@click.command(epilog="Example: raftmft dev --nodes 3 --dir /tmp/cluster")
@click.option(
    "--nodes", type=click.IntRange(1, MAX_NODES), default=3, show_default=True, help="Number of nodes in a new cluster."
)
@click.option(
    "--dir",
    "folder",
    type=click.Path(file_okay=False),
    default="raftmft-dev",
    show_default=True,
    help="The directory for the cluster. If it already contains a cluster, that one is restarted.",
)
@click.option("--workers", type=click.IntRange(1, 64), default=1, show_default=True, help="Worker processes per node.")
@click.option(
    "--replicas", type=click.IntRange(1, 9), default=3, show_default=True, help="Number of copies of each chunk."
)
@click.option(
    "--example",
    is_flag=True,
    help="Fill a new cluster with an example site whose partners keep transferring files, and print a link to "
    "the control panel. Parts that need another server are omitted. To stop the transfers, disable the users carrier, "
    "customs and agency.",
)
def dev(nodes: int, folder: str, workers: int, replicas: int, example: bool) -> int:
    """Run a local test cluster in the foreground.

    The nodes are real processes that listen on free loopback ports, and the user 'demo' can log in to each. When the
    cluster is ready, its addresses and credentials are written to cluster.json in its directory, along with an
    ssh_config for 'sftp -F' and https-ca.crt for 'curl --cacert'.

    A node that exits is not restarted automatically. Ctrl-C stops all nodes.
    """
    require_sqlite()
    cluster = DevCluster(Path(folder).absolute())
    stop = _Stop()
    cluster.prepare(nodes, workers, replicas, example=example)
    try:
        cluster.start()
        cluster.announce(stop)
        if cluster.example:
            cluster.example.start_traffic(lambda: stop.wanted)
        while not stop.wanted:
            cluster.reap()
            time.sleep(POLL_S)
    finally:
        cluster.stop()
    return 0


class _Stop:
    """Records a request to stop. SIGHUP counts too, because the nodes do not exit when the terminal closes."""

    def __init__(self) -> None:
        self.wanted = False
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, self._want)
        if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:  # under nohup, keep running
            signal.signal(signal.SIGHUP, self._want)

    def _want(self, *_: Any) -> None:
        self.wanted = True


class DevCluster:
    """The cluster in one directory: its plan (dev.json), nodes (n1, n2, ...) and connection details (cluster.json)."""

    def __init__(self, folder: Path, *, poll_s: float = POLL_S) -> None:
        self.folder = folder
        self.poll_s = poll_s
        self.example: ExampleSite | None = None
        self._plan: dict[str, Any] = {}
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._reservations = ExitStack()

    def prepare(self, nodes: int, workers: int, replicas: int, *, example: bool = False) -> None:
        """Creates a new cluster in the directory, or reads the plan of the existing one."""
        try:
            self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        except FileExistsError, NotADirectoryError:
            raise ConfigError(f"{self.folder} is not a directory; give another --dir") from None
        plan = self.folder / PLAN
        about = self.folder / "cluster.json"
        if not plan.exists():
            if any(path != about for path in self.folder.iterdir()):
                raise ConfigError(f"{self.folder} is not empty and contains no {PLAN}; give an empty or new --dir")
            about.unlink(missing_ok=True)
            self._make(nodes, workers, replicas, example)
        try:
            self._plan = jsonfile.read(plan, PLAN_KIND, PLAN_FORMAT)
            self._plan["nodes"], self._plan["password"]
        except (ValueError, KeyError, TypeError) as error:
            raise ConfigError(f"{plan} is damaged ({type(error).__name__}); give an empty or new --dir") from None
        if example and EXAMPLE_STEPS not in self._plan:
            raise ConfigError(
                f"{self.folder} contains a cluster whose configuration --example would change; give an "
                "empty or new --dir"
            )
        about.unlink(missing_ok=True)

    def start(self) -> None:
        """Starts the nodes that are not already running."""
        for name in self._plan["nodes"]:
            self._reserve_ports_of(name)
        for name in self._plan["nodes"]:
            if _running(self.folder / name) is None:
                log = open(self.folder / f"{name}.log", "ab")
                with log:
                    self._processes[name] = subprocess.Popen(
                        python_command("-m", "raftmft", "node", "--data-dir", str(self.folder / name)),
                        stdin=subprocess.DEVNULL,
                        stdout=log,
                        stderr=log,
                        start_new_session=True,
                    )

    def announce(self, stop: _Stop) -> None:
        """Waits until every member votes and `demo` can log in to each, then writes cluster.json and prints hints."""
        started = time.monotonic()
        clients = {name: Client(str(self.folder / name), None, None) for name in self._plan["nodes"]}
        for client in clients.values():
            self._wait(partial(client.call, "GET", "/readyz"), stop)
        if stop.wanted:
            return
        first = next(iter(clients.values()))
        try:
            first.get(f"/api/v1/users/{USER}")
        except NotFound:
            public = (self.folder / f"{USER}.key.pub").read_text().strip()
            self._wait(lambda: first.get("/api/v1/status")["feature_level"] >= levels.CURRENT.newest, stop)
            if stop.wanted:
                return
            first.call(
                "POST",
                "/api/v1/users",
                {
                    "name": USER,
                    "password": self._plan["password"],
                    "keys": [public],
                    "protocols": "all",
                    "links": "share,request",
                },
            )
        for client in clients.values():
            self._wait(partial(client.get, f"/api/v1/users/{USER}"), stop)
            self._wait(partial(_all_alive, client), stop)
        if stop.wanted:
            return
        # Once cluster.json exists, others may stop nodes and change their settings, so read everything before that.
        keys = [key for key in first.get("/api/v1/hostkeys")["host_keys"] if key["state"] != PREVIOUS]
        current = [key["line"] for key in keys if key["state"] == CURRENT]
        about = self._describe(next((line for line in current if line.startswith(ED25519)), current[0]))
        write_file(
            self.folder / "known_hosts",
            "".join(
                f"[{loopback()}]:{address_of(node['sftp'])[1]} {key['line']}\n"
                for node in about["nodes"]
                for key in keys
            ).encode(),
        )
        if about["ca"]:
            write_file(self.folder / CA_FILE, first.get("/api/v1/https")["ca"].encode())
        write_file(self.folder / "ssh_config", _ssh_config(about).encode())
        example_hints = self._set_up_example(about, stop) if EXAMPLE_STEPS in self._plan else []
        if stop.wanted:
            return
        write_file(self.folder / "cluster.json", json.dumps(about, indent=1).encode())
        click.echo(
            f"{counted(len(clients), 'node')} ready after {time.monotonic() - started:.1f} s: "
            f"{self.folder}/cluster.json"
        )
        if not example_hints:
            click.echo(
                f"control panel: {about['nodes'][0]['admin']}; to sign in, run: raftmft admin invite me --role "
                f"admin --data-dir {shlex.quote(about['nodes'][0]['data_dir'])}"
            )
        if url := about["nodes"][0]["https"]:
            click.echo(f"web client: {url}; sign in as {USER} with the password in cluster.json")
        if address := about["nodes"][0]["ftp"]:
            click.echo(f"FTPS with explicit TLS: {address}; clients must trust {about['ca']}")
        click.echo(f"try: sftp -F {shlex.quote(str(self.folder / 'ssh_config'))} {about['nodes'][0]['name']}")
        for line in example_hints:
            click.echo(line)

    def _set_up_example(self, about: dict[str, Any], stop: _Stop) -> list[str]:
        """Runs only the unfinished steps, so that a restart keeps the user's changes. Returns the lines to print."""
        from raftmft.cli.server.example.site import ExampleSite  # its clients are slow to import

        site = self.example = ExampleSite(self.folder, self.folder.resolve() / EXAMPLE_SHARE, about, self._wait)
        if steps := site.steps()[self._plan[EXAMPLE_STEPS] :]:
            click.echo("setting up the example site")
        for step in steps:
            if stop.wanted:
                return []
            try:
                step()
            except Exception as error:  # each client library has its own exceptions
                raise RaftmftError(
                    f"the example site is incomplete ({str(error) or type(error).__name__}); repeat "
                    "the command to continue"
                ) from error
            self._plan[EXAMPLE_STEPS] += 1
            write_file(self.folder / PLAN, jsonfile.render(PLAN_KIND, PLAN_FORMAT, self._plan))
        return site.hints()

    def reap(self) -> None:
        """Reports each node that has exited, once."""
        for name, process in list(self._processes.items()):
            if process.poll() is not None:
                del self._processes[name]
                click.echo(
                    f"node {name} ended ({_ending(process.returncode)}); start it again: "
                    f"raftmft node --data-dir {self.folder / name}",
                    err=True,
                )

    def stop(self) -> None:
        """Stops all nodes, including those that others restarted. A node that does not stop in time is killed."""
        (self.folder / "cluster.json").unlink(missing_ok=True)
        names = self._plan.get("nodes", [])
        drain = max((_drain_timeout_s(self.folder / name) for name in names), default=0)
        pids = [pid for name in names if (pid := _running(self.folder / name)) is not None]
        starting = [p.pid for p in self._processes.values() if p.poll() is None and p.pid not in pids]
        for pid in pids + starting:
            _signal(pid, signal.SIGTERM)
        deadline = time.monotonic() + STOP_LIMIT_S + drain
        while time.monotonic() < deadline and self._alive(names):
            time.sleep(self.poll_s)
        for pid in self._alive(names):
            _signal(pid, signal.SIGKILL)
        for process in self._processes.values():
            process.wait()
        self._reservations.close()

    def _reserve_ports_of(self, name: str) -> None:
        """Keeps new clusters away from a node's ports while it is starting or down."""
        with suppress(RaftmftError):  # the node reports invalid settings, and ports that are in use
            settings = load(self.folder / name)
            for key in PORT_KEYS:
                _reserve(getattr(settings, key), self._reservations)

    def _alive(self, names: list[str]) -> list[int]:
        running = [pid for name in names if (pid := _running(self.folder / name)) is not None]
        return running + [p.pid for p in self._processes.values() if p.poll() is None and p.pid not in running]

    def _wait(self, ask: Callable[[], Any], stop: _Stop | None = None) -> None:
        limit_s = start_limit_s(len(self._plan["nodes"]))
        deadline = time.monotonic() + limit_s
        while stop is None or not stop.wanted:
            for name, process in self._processes.items():
                if process.poll() is not None:
                    raise RaftmftError(f"node {name} exited during startup: {_last_line(self.folder / f'{name}.log')}")
            try:
                if ask():
                    return
                problem = "members do not see each other yet"
            except RaftmftError as error:
                problem = str(error)
            if time.monotonic() > deadline:
                raise RaftmftError(f"the cluster is not ready after {limit_s:.0f} s: {problem}")
            time.sleep(self.poll_s)

    def _make(self, nodes: int, workers: int, replicas: int, example: bool) -> None:
        names = [f"n{number}" for number in range(1, nodes + 1)]
        token = secrets.token_urlsafe(32)
        ports = iter(reserve_ports(PORTS_PER_NODE * nodes, self._reservations))
        members = [
            FirstMember(
                self.folder / name,
                Settings(
                    name=name,
                    advertise=loopback(),
                    listen=loopback(),
                    admin_listen=loopback(),
                    sftp_port=next(ports),
                    peer_port=next(ports),
                    gossip_port=next(ports),
                    admin_port=next(ports),
                    https_port=next(ports),
                    ftp_port=next(ports),
                    workers=workers,
                    directories=(str(self.folder.resolve() / EXAMPLE_SHARE),) if example else (),
                ),
            )
            for name in names
        ]
        make_cluster("dev", members, replicas=replicas, admin_token=token)
        write_file(self.folder / "admin.token", token.encode() + b"\n")
        private, public = make_ssh_key()
        write_file(self.folder / f"{USER}.key", private)
        write_file(self.folder / f"{USER}.key.pub", f"{public} {USER}\n".encode())
        password = secrets.token_hex(12)  # clients would read a leading hyphen as an option
        plan = {"nodes": names, "password": password, **({EXAMPLE_STEPS: 0} if example else {})}
        # Written last: without it, the directory does not count as a cluster.
        write_file(self.folder / PLAN, jsonfile.render(PLAN_KIND, PLAN_FORMAT, plan))

    def _describe(self, host_key: str) -> dict[str, Any]:
        nodes = []
        host = loopback()
        for name in self._plan["nodes"]:
            settings = load(self.folder / name)
            nodes.append(
                {
                    "name": name,
                    "pid": _running(self.folder / name),
                    "data_dir": str(self.folder / name),
                    "sftp": address_text(host, settings.sftp_port),
                    "peer": address_text(host, settings.peer_port),
                    "gossip": address_text(host, settings.gossip_port),
                    "admin": f"http://{address_text(host, settings.admin_port)}",
                    "https": f"https://{address_text(host, settings.https_port)}" if settings.https_port else None,
                    "ftp": address_text(host, settings.ftp_port) if settings.ftp_port else None,
                }
            )
        return {
            "name": "dev",
            "pid": os.getpid(),
            "nodes": nodes,
            "host_key": host_key,
            "known_hosts": str(self.folder / "known_hosts"),
            "ca": str(self.folder / CA_FILE) if any(node["https"] or node["ftp"] for node in nodes) else None,
            "admin_token_file": str(self.folder / "admin.token"),
            "users": [{"name": USER, "password": self._plan["password"], "key": str(self.folder / f"{USER}.key")}],
        }


def start_limit_s(nodes: int) -> float:
    """Returns how long a cluster of this size may take to start."""
    return max(START_LIMIT_S, START_LIMIT_PER_NODE_S * nodes)


def _ssh_config(about: dict[str, Any]) -> str:
    """Returns a configuration for `sftp -F` that reaches each node by its name, as `demo`."""
    (user,) = about["users"]
    lines = [f"Host {node['name']}\n  Port {address_of(node['sftp'])[1]}" for node in about["nodes"]]
    key, known_hosts = (path.replace("%", "%%") for path in (user["key"], about["known_hosts"]))
    return (
        "\n".join(
            [
                *lines,
                "Host *",
                f"  HostName {loopback()}",
                f"  User {user['name']}",
                f'  IdentityFile "{key}"',
                "  IdentitiesOnly yes",
                f'  UserKnownHostsFile "{known_hosts}"',
            ]
        )
        + "\n"
    )


def _drain_timeout_s(data_dir: Path) -> int:
    """Returns how long a node may take to drain. Unreadable settings must not prevent it from being stopped."""
    try:
        return load(data_dir).drain_timeout_s
    except RaftmftError:
        return DRAIN_UNKNOWN_S


def _all_alive(client: Client) -> bool:
    """Ignores problems such as an overdue backup or a broken rule, which can only be fixed in a running cluster."""
    status = client.get("/api/v1/status")
    return status["availability"] == "ok" and all(m["state"] == "alive" for m in status["members"])


def _running(data_dir: Path) -> int | None:
    """Returns the pid of the node that has locked the data directory, or None."""
    import fcntl

    try:
        fd = os.open(data_dir / "lock", os.O_RDWR | os.O_CLOEXEC)
    except FileNotFoundError:
        return None
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        return None
    except OSError:
        try:
            return int(DataDir(data_dir).pid_file.read_text())
        except OSError, ValueError:
            return None  # it has just started and has not written its pid yet
    finally:
        os.close(fd)


def _signal(pid: int, number: int) -> None:
    try:
        os.kill(pid, number)
    except ProcessLookupError:
        pass


def is_free(port: int, *, allows_time_wait: bool = False) -> bool:
    """Returns whether a loopback port is currently free for TCP and UDP."""
    host = loopback()
    family = socket.AF_INET6 if is_ipv6(host) else socket.AF_INET
    with socket.socket(family) as tcp, socket.socket(family, socket.SOCK_DGRAM) as udp:
        tcp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, allows_time_wait)
        try:
            tcp.bind((host, port))
            udp.bind((host, port))
        except OSError:
            return False
    return True


def free_ports(count: int) -> list[int]:
    """Returns ports that are currently free and not reserved, without reserving them."""
    with ExitStack() as reservations:
        return reserve_ports(count, reservations)


def reserve_ports(count: int, reservations: ExitStack) -> list[int]:
    """Returns ports that are free for TCP and UDP. No other raftmft process chooses them until `reservations` closes.

    They are below the kernel's ephemeral range, so that a restarted node finds its ports still free.
    """
    ports: list[int] = []
    low, high = port_range()
    candidates = list(range(low, high))
    random.shuffle(candidates)
    for port in candidates:
        if len(ports) == count:
            break
        with ExitStack() as attempt:
            # Reserve first: the probe binds the port for a moment, in which another cluster's node could fail to start.
            if _reserve(port, attempt) and is_free(port):
                ports.append(port)
                reservations.push(attempt.pop_all())
    if len(ports) < count:
        raise RaftmftError(f"only {len(ports)} of {count} ports between {low} and {high} are free; stop other clusters")
    return ports


def _reserve(port: int, reservations: ExitStack) -> bool:
    """Reserves a port for a node that will bind it later. Returns False if it is already reserved.

    A reservation is an abstract socket address. Like a port, that belongs to the network namespace, and the kernel
    releases it when the process ends.
    """
    lock = socket.socket(socket.AF_UNIX)
    try:
        lock.bind(f"\0raftmft-port-{port}")
    except OSError:
        lock.close()
        return False
    reservations.enter_context(lock)
    return True


def port_range() -> tuple[int, int]:
    """Returns the range of ports to choose from, with an exclusive upper bound."""
    text = os.environ.get(PORTS_VARIABLE, "")
    if not text:
        return PORTS
    low, _, high = text.partition("-")
    if not (low.isdecimal() and high.isdecimal() and 0 < int(low) < int(high) <= 65536):
        raise ConfigError(f"{PORTS_VARIABLE} is {text!r}; give two ports, such as {PORTS[0]}-{PORTS[1]}")
    return int(low), int(high)


def _ending(code: int) -> str:
    return f"signal {-code}" if code < 0 else f"exit code {code}"


def _last_line(path: Path) -> str:
    lines = path.read_text(errors="replace").strip().splitlines()
    return lines[-1] if lines else f"see {path}"
