"""The SFTP servers that bench/peers.py compares, each for the time of a `with`: all on loopback, below one folder."""

from __future__ import annotations

import getpass
import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from bench.transfer import Sshd
from tests.e2e.harness import Cluster, wait_for

GLUSTER_HOST = "127.0.0.77"
"""GlusterFS takes no bricks on 127.0.0.1."""
GLUSTERD = f"""
for own in /run /var/lib/glusterd /var/log/glusterfs; do mkdir -p $own; mount -t tmpfs tmpfs $own; done
glusterd --xlator-option management.transport.socket.bind-address={GLUSTER_HOST}
gluster --mode=script volume create files replica 3 {GLUSTER_HOST}:"$1"/brick{{1,2,3}} force
gluster --mode=script volume start files
touch "$1/started"
read -r || true
"""
"""Runs as the first process of namespaces of its own: nothing of the host's GlusterFS is touched, and all ends with it.
"""


@dataclass(frozen=True, slots=True)
class Server:
    """`home`: where clients put their files. `pids`: the processes whose CPU counts, with their children."""

    user: str
    key: str
    known_hosts: str
    ports: list[int]
    home: str
    pids: list[int]

    def options(self, session: int = 0, cipher: str = "") -> list[str]:
        """For ssh and sftp; sessions take the ports in turn."""
        return ["-F", "/dev/null", "-i", self.key, "-oIdentitiesOnly=yes", "-oBatchMode=yes", f"-oUser={self.user}",
                f"-oUserKnownHostsFile={self.known_hosts}", f"-oPort={self.ports[session % len(self.ports)]}",
                *(["-c", cipher] if cipher else [])]


@contextmanager
def raftmft(folder: Path, nodes: int) -> Iterator[Server]:
    """A cluster with its defaults. The nodes share this host's cores for their workers."""
    cluster = Cluster(folder, nodes, "--workers", str(max(1, len(os.sched_getaffinity(0)) // nodes)))
    try:
        about = cluster.start().about
        cluster.settle()
        yield Server("demo", about["users"][0]["key"], about["known_hosts"],
                     [int(node["sftp"].rsplit(":", 1)[1]) for node in about["nodes"]], "/",
                     [node["pid"] for node in about["nodes"]])
    finally:
        cluster.stop()


@contextmanager
def sshd(folder: Path) -> Iterator[Server]:
    """OpenSSH's server on the plain disk."""
    server = Sshd(folder)
    try:
        yield Server(getpass.getuser(), str(folder / "user"), str(folder / "known"), [server.port],
                     str(folder / "files"), [server.process.pid])
    finally:
        server.stop()


@contextmanager
def gluster(folder: Path) -> Iterator[Server]:
    """OpenSSH's server over a mount of three bricks, replica 3, with GlusterFS's defaults. Needs root."""
    with ExitStack() as stack:
        server = stack.enter_context(sshd(folder))
        bricks = stack.enter_context(subprocess.Popen(
            ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "bash", "-ec", GLUSTERD, "-", str(folder)],
            stdin=subprocess.PIPE, stdout=subprocess.DEVNULL))
        wait_for("the bricks", lambda: (folder / "started").exists() or bricks.poll() is not None)
        if bricks.poll() is not None:
            raise SystemExit("GlusterFS did not start; it needs root, and apt-get install glusterfs-server")
        mount = stack.enter_context(subprocess.Popen(
            ["glusterfs", "-N", "-s", GLUSTER_HOST, "--volfile-id", "files", "-l", folder / "mount.log", server.home]))
        stack.callback(mount.terminate)
        wait_for("the mount", lambda: os.path.ismount(server.home))
        stack.callback(subprocess.run, ["umount", "--lazy", server.home])
        yield replace(server, pids=[*server.pids, bricks.pid, mount.pid])
