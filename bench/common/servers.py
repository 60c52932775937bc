"""The SFTP servers that benchmarks compare. Each runs on loopback and keeps its files in one directory."""

from __future__ import annotations

import compileall
import getpass
import os
import shutil
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, chdir, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from unittest.mock import patch

from tests.support.cluster import released
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.lines import Lines

CHECKOUT = Path(__file__).parents[2]
GLUSTER_HOST = "127.0.0.77"
"""GlusterFS does not accept bricks on 127.0.0.1."""
GLUSTERD = f"""
for own in /run /var/lib/glusterd /var/log/glusterfs; do mkdir -p $own; mount -t tmpfs tmpfs $own; done
glusterd --xlator-option management.transport.socket.bind-address={GLUSTER_HOST}
gluster --mode=script volume create files replica 3 {GLUSTER_HOST}:"$1"/brick{{1,2,3}} force
gluster --mode=script volume start files
touch "$1/started"
read -r || true
"""
"""Runs as PID 1 of new PID and mount namespaces, so it leaves the host's GlusterFS alone and its daemons end with it.
"""


@dataclass(frozen=True, slots=True)
class Server:
    """A running server. Clients put files in `home`. Its CPU time is that of `pids` and their children.

    If the server is raftmft, `cluster` is set and `pids` are its node processes.
    """

    user: str
    key: str
    known_hosts: str
    ports: list[int]
    home: str
    pids: list[int]
    cluster: Cluster | None = None

    def options(self, session: int = 0, cipher: str = "") -> list[str]:
        """Returns the options for ssh and sftp. Sessions are distributed over the ports round robin."""
        return [
            "-F",
            "/dev/null",
            "-i",
            self.key,
            "-oIdentitiesOnly=yes",
            "-oBatchMode=yes",
            f"-oUser={self.user}",
            f"-oUserKnownHostsFile={self.known_hosts}",
            f"-oPort={self.ports[session % len(self.ports)]}",
            *(["-c", cipher] if cipher else []),
        ]


class Sshd:
    """OpenSSH's server on loopback, for the current user and with its own keys. `settings` are extra config lines."""

    def __init__(self, folder: Path, settings: str = "") -> None:
        (folder / "files").mkdir(parents=True)
        for key in ("host", "user"):
            subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(folder / key)], check=True)
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self.port = probe.getsockname()[1]
        (folder / "known").write_text(f"[127.0.0.1]:{self.port} {(folder / 'host.pub').read_text()}")
        (folder / "config").write_text(
            f"Port {self.port}\nListenAddress 127.0.0.1\nHostKey {folder}/host\nAuthorizedKeysFile {folder}/user.pub\n"
            f"StrictModes no\nUsePAM no\nPidFile none\nSubsystem sftp internal-sftp\nPermitRootLogin yes\n{settings}"
        )
        if os.getuid() == 0:
            Path("/run/sshd").mkdir(exist_ok=True)
        self.log = folder / "log"
        self.process = subprocess.Popen(
            [str(shutil.which("sshd", path="/usr/sbin:/usr/bin")), "-D", "-E", self.log, "-f", str(folder / "config")],
            stderr=subprocess.DEVNULL,
        )
        self.server = Server(
            getpass.getuser(),
            str(folder / "user"),
            str(folder / "known"),
            [self.port],
            str(folder / "files"),
            [self.process.pid],
        )
        login = ["sftp", "-q", "-b", "/dev/null", *self.server.options(), "127.0.0.1"]
        wait_for("sshd", lambda: subprocess.run(login, capture_output=True).returncode == 0)

    def stop(self) -> None:
        """Stops the server and waits for it to exit."""
        self.process.terminate()
        self.process.wait()


def workers_per_node(nodes: int) -> int:
    """Divides this host's cores among the nodes."""
    return max(1, len(os.sched_getaffinity(0)) // nodes)


def _program_of(folder: Path, release: str) -> Path:
    return folder.with_name(f"{folder.name}-program") if release else CHECKOUT


@contextmanager
def _commands_of(folder: Path, release: str, search_path: Sequence[Path]) -> Iterator[None]:
    """Within the block, `raftmft` is the program of the cluster in `folder`."""
    program = _program_of(folder, release)
    directories = [program, *search_path]
    with chdir(program), patch.dict(os.environ, PYTHONPATH=os.pathsep.join(map(str, directories))):
        yield


def install(folder: Path, release: str) -> Path:
    """Returns the directory with the compiled package of this checkout, or of the commit `release` beside `folder`."""
    program = _program_of(folder, release)
    if release:
        if not released.is_in_history(release):
            raise SystemExit(f"the commit {release} is not in this clone; fetch the full history")
        program.mkdir()
        released.unpack(release, program)
    compileall.compile_dir(program / "raftmft", quiet=1)
    return program


@contextmanager
def dev_cluster(
    folder: Path,
    nodes: int,
    *,
    release: str = "",
    settings: Sequence[str] = (),
    search_path: Sequence[Path] = (),
    workers: int = 0,
) -> Iterator[Cluster]:
    """Runs a cluster of this checkout, or of the commit `release`. By default, the workers share this host's cores.

    `settings` are cluster options as KEY=VALUE. `search_path` is added to the PYTHONPATH of the cluster's processes.
    """
    cluster = Cluster(folder, nodes, "--workers", str(workers or workers_per_node(nodes)))
    install(folder, release)
    try:
        with _commands_of(folder, release, search_path):
            cluster.start()
        for setting in settings:
            cluster.run("config", "set", *setting.split("=", 1))
        cluster.settle()
        yield cluster
    finally:
        cluster.stop()


@contextmanager
def distant_cluster(
    folder: Path,
    nodes: int,
    *,
    release: str = "",
    settings: Sequence[str] = (),
    search_path: Sequence[Path] = (),
    workers: int = 0,
) -> Iterator[tuple[Cluster, Lines]]:
    """As `dev_cluster`, with lines between the members. They have no delay or rate limit at first."""
    with ExitStack() as stack:
        cluster = stack.enter_context(
            dev_cluster(folder, nodes, release=release, settings=settings, search_path=search_path, workers=workers)
        )
        with _commands_of(folder, release, search_path):
            lines = stack.enter_context(Lines(cluster))
        stack.callback(cluster.stop)  # while the members can still reach each other
        yield cluster, lines


def server_of(cluster: Cluster) -> Server:
    """Describes a running cluster. The leader comes last, so that a single session uses a follower, as most do."""
    about = cluster.about
    leader = cluster.leader()
    nodes = sorted(about["nodes"], key=lambda node: node["name"] == leader)
    return Server(
        "demo",
        about["users"][0]["key"],
        about["known_hosts"],
        [int(node["sftp"].rsplit(":", 1)[1]) for node in nodes],
        "/",
        [cluster.pid(node["name"]) for node in nodes],
        cluster,
    )


def restore_leader(server: Server) -> bool:
    """Returns whether the leader has changed, and if so, changes it back: a session on the leader costs less."""
    cluster = server.cluster
    if cluster is None or cluster.pid(cluster.leader()) == server.pids[-1]:
        return False
    cluster.run(
        "member", "transfer-leader", next(name for name in cluster.names if cluster.pid(name) == server.pids[-1])
    )
    cluster.settle()
    return True


@contextmanager
def raftmft(folder: Path, nodes: int, release: str = "") -> Iterator[Server]:
    """Runs a cluster with default settings: of this checkout, or of the commit `release`."""
    with dev_cluster(folder, nodes, release=release) as cluster:
        yield server_of(cluster)


@contextmanager
def sshd(folder: Path) -> Iterator[Server]:
    """Runs OpenSSH's server on the local disk."""
    daemon = Sshd(folder)
    try:
        yield daemon.server
    finally:
        daemon.stop()


@contextmanager
def gluster(folder: Path) -> Iterator[Server]:
    """Runs OpenSSH's server on a GlusterFS replica-3 volume with default settings. Requires root."""
    with ExitStack() as stack:
        server = stack.enter_context(sshd(folder))
        bricks = stack.enter_context(
            subprocess.Popen(
                [
                    "unshare",
                    "--pid",
                    "--fork",
                    "--kill-child",
                    "--mount-proc",
                    "bash",
                    "-ec",
                    GLUSTERD,
                    "-",
                    str(folder),
                ],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
            )
        )
        wait_for("the bricks", lambda: (folder / "started").exists() or bricks.poll() is not None)
        if bricks.poll() is not None:
            raise SystemExit("GlusterFS did not start; it requires root and the package glusterfs-server")
        mount = stack.enter_context(
            subprocess.Popen(
                [
                    "glusterfs",
                    "-N",
                    "-s",
                    GLUSTER_HOST,
                    "--volfile-id",
                    "files",
                    "-l",
                    folder / "mount.log",
                    server.home,
                ]
            )
        )
        stack.callback(mount.terminate)
        wait_for("the mount", lambda: os.path.ismount(server.home))
        stack.callback(subprocess.run, ["umount", "--lazy", server.home])
        yield replace(server, pids=[*server.pids, bricks.pid, mount.pid])
