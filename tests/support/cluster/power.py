"""Hosts whose power can be cut: each node on a file system of its own, which loses what was never synced.

The file systems are ext4 on loop devices, mounted so that nothing but fsync makes anything durable for five minutes.
`PoweredCluster.cut` shuts them all down at one moment without writing their journals (EXT4_IOC_SHUTDOWN, as xfstests
does it), kills the nodes, and mounts them again: what is there then is what a disk holds after a power cut.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import struct
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Any

from tests.support.cluster import injection
from tests.support.cluster.harness import RAFTMFT, Cluster, wait_for
from tests.support.cluster.released import MixedCluster
from tests.support.cluster.templates import ForkedCluster
from tests.support.suite import forked

DISK_BYTES = 2 << 30
COMMIT_EVERY_S = 300
_SHUTDOWN = 0x8004587D  # EXT4_IOC_SHUTDOWN
_NO_LOG_FLUSH = struct.pack("I", 2)  # EXT4_GOING_FLAGS_NOLOGFLUSH

SMALL_SNAPSHOTS = """
from raftmft.raft import checkpointer, compaction, journal, snapshotter, state_file, streaming
compaction.SNAPSHOT_ENTRIES, compaction.KEEP_BYTES, journal.SEGMENT_BYTES = 60, 0, 8192
for part in (snapshotter.Snapshotter, checkpointer.Checkpointer):
    part.__init__.__kwdefaults__.update(look_every_s=0.01)
state_file.FLUSH_FRAMES, state_file.CHECKED_BYTES, streaming.PART_BLOCKS = 100, 0, 1
"""
"""For `bent`: checkpoints are saved all the time, the log before them is dropped, and a start trusts `changes`."""

SWEEPING = """
from raftmft.node.chunks import cpu_throttle, reclaimer, sweep
sweep.Sweeper.__init__.__kwdefaults__.update(settle_s=0.02, pause_s=0.02)
cpu_throttle.WORK_SHARE = sweep.WORK_SHARE = reclaimer.WORK_SHARE = 0.9
reclaimer.FINISH_BUSY = reclaimer.FINISH_IDLE = 1 << 18
reclaimer.Reclaimer.__init__.__kwdefaults__.update(idle_s=0.5, settle_s=0.02)
from raftmft.store import checkpoints
checkpoints.BUFFERED, checkpoints.UNLOGGED_BYTES = 16, 256
checkpoints.MAX_BUFFERS_ADDING = checkpoints.MAX_BUFFERS_FREEING = 10_000
"""
"""For `bent`: unneeded copies are deleted and reclaimed all the time, and the chunk index is written and merged."""

_FORGET = """
import os
def forgetful(sync):
    def skip(fd):
        number = fd if isinstance(fd, int) else fd.fileno()
        return None if %r in os.readlink("/proc/self/fd/%%d" %% number) + "/" else sync(fd)
    return skip
os.fsync, os.fdatasync = forgetful(os.fsync), forgetful(os.fdatasync)
os.posix_fadvise = lambda *_: None
"""
"""POSIX_FADV_DONTNEED begins to write what is dirty, and so would make up for a lacking sync, most of the time."""


def forgetting(part: str) -> str:
    """For `bent`: no file and no folder whose path holds `part` is synced, and nobody is told."""
    return _FORGET % part


def why_not() -> str:
    """Why no power can be cut here; empty if it can."""
    tools = ("mount", "umount", "mkfs.ext4", "fsfreeze", "losetup")
    if os.geteuid() != 0 or not os.path.exists("/dev/loop-control"):
        return "needs root for loop-mounted disks"
    return next((f"{tool} is missing" for tool in tools if not shutil.which(tool)), "")


class PowerDisk:
    """One ext4 in the file `image`, mounted at `folder`."""

    size_bytes = DISK_BYTES

    def __init__(self, image: Path, folder: Path) -> None:
        self.image = image
        self.folder = folder
        folder.mkdir(parents=True, exist_ok=True)
        with open(image, "wb") as file:
            file.truncate(self.size_bytes)
        subprocess.run(["mkfs.ext4", "-q", str(image)], check=True)

    def mount(self) -> None:
        """Mounts it; what its journal holds is replayed."""
        options = f"loop,commit={COMMIT_EVERY_S},noinit_itable"
        subprocess.run(["mount", "-t", "ext4", "-o", options, str(self.image), str(self.folder)], check=True)

    def cut(self) -> None:
        """From now on nothing reaches the disk, and everything that tries fails."""
        fd = os.open(self.folder, os.O_RDONLY)
        try:
            fcntl.ioctl(fd, _SHUTDOWN, _NO_LOG_FLUSH)
        finally:
            os.close(fd)

    def unmount(self) -> None:
        """Takes it away, once the last process on it has ended. No error if it is not mounted."""
        if os.path.ismount(self.folder):
            wait_for(
                f"{self.folder} to be left by all",
                lambda: subprocess.run(["umount", str(self.folder)], capture_output=True).returncode == 0,
            )
            # A mount namespace that another test created meanwhile has a copy of the mount. Removing the mount point
            # detaches it there too (mount_namespaces(7)).
            self.folder.rmdir()
            self.folder.mkdir()
            wait_for(
                f"{self.image} to be left by other mount namespaces",
                lambda: (
                    not subprocess.run(
                        ["losetup", "--associated", str(self.image)], capture_output=True, check=True
                    ).stdout
                ),
            )

    def remove(self) -> None:
        """Once it is taken away: its image goes, too."""
        self.image.unlink()


_FREEZE = 'trap "" INT TERM HUP; fsfreeze --freeze "$1" && echo frozen; read _; fsfreeze --unfreeze "$1"'
"""Ends with its standard input: a test that is killed leaves no disk frozen."""


class StallingDisk(PowerDisk):
    """A PowerDisk that can stop responding: its image is on a file system of its own, which can be frozen. Writes to
    the page cache then still succeed, but syncs wait.

    That file system is in memory. On the machine's disk, the writes of other tests would stall it as well.
    """

    def __init__(self, image: Path, folder: Path) -> None:
        self._below = folder.with_name(folder.name + ".below")
        self._below.mkdir(parents=True)
        with NamedTemporaryFile(dir="/dev/shm") as file:  # the loop device keeps its content until it is unmounted
            file.truncate(DISK_BYTES * 3 // 2)
            subprocess.run(["mkfs.ext4", "-q", file.name], check=True)
            subprocess.run(["mount", "-t", "ext4", "-o", "loop", file.name, str(self._below)], check=True)
        super().__init__(self._below / "disk.img", folder)

    @contextmanager
    def stalled(self) -> Iterator[None]:
        """Nothing that is written reaches the disk until this ends, or the process of the caller does. Meanwhile nobody
        may sync all disks of the machine: it would wait.
        """
        keeper = subprocess.Popen(
            ["sh", "-c", _FREEZE, "sh", str(self._below)], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        with keeper:
            assert keeper.stdin is not None and keeper.stdout is not None
            try:
                assert keeper.stdout.readline() == b"frozen\n", f"{self._below} cannot be frozen"
                yield
            finally:
                keeper.stdin.close()
                assert keeper.wait(60) == 0

    def remove(self) -> None:
        super().remove()
        subprocess.run(["umount", str(self._below)], check=True)
        self._below.rmdir()


class PoweredCluster(MixedCluster):
    """Three nodes, each on a PowerDisk. `bent` is Python that their processes run before anything else."""

    def __init__(self, folder: Path, bent: str = "", kind: type[PowerDisk] = PowerDisk) -> None:
        Cluster.__init__(self, folder)
        self._bent = bent
        self._kind = kind
        self.disks: dict[str, PowerDisk] = {}
        self.nodes: dict[str, subprocess.Popen[bytes]] = {}

    def start(self) -> PoweredCluster:
        """Makes the cluster, moves it to the disks, and starts it there."""
        super().start()
        self.stop()
        self._move_to_disks()
        self.restart(*self.names)
        self.wait_ready()
        return self

    def _move_to_disks(self) -> None:
        for name in sorted(data_dir.name for data_dir in self.folder.glob("n?")):
            folder = self.folder / name
            plain = self.folder / f"{name}.plain"
            folder.rename(plain)
            disk = self.disks[name] = self._kind(self.folder / f"{name}.img", folder)
            disk.mount()
            shutil.copytree(plain, folder, dirs_exist_ok=True, symlinks=True)
            os.chmod(folder, 0o700)
            subprocess.run(["sync", "--file-system", folder], check=True)  # not all: other tests have disks that stall

    def start_node(self, name: str) -> subprocess.Popen[bytes]:
        """Starts one node, which runs `bent` first."""
        with open(self.folder / f"{name}.log", "ab") as log:
            self.nodes[name] = self._popen(
                [*RAFTMFT, "node", "--data-dir", str(self.folder / name)],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self.restarted.append(self.nodes[name])
        return self.nodes[name]

    def _popen(self, command: list[str], **options: Any) -> subprocess.Popen[bytes]:
        site = self.folder.with_name(self.folder.name + "-bent")
        if not site.exists():
            site.mkdir()
            (site / "sitecustomize.py").write_text(self._bent)
        program = self.program_of(Path(command[-1]).name)
        path = os.pathsep.join([str(site), str(program)])
        return subprocess.Popen(command, cwd=program, env={**os.environ, "PYTHONPATH": path}, **options)

    def kill(self, *names: str) -> None:
        """SIGKILL to these, also if they are still starting; their disks keep their power."""
        for name in names:
            self.nodes[name].kill()
        for name in names:
            self.nodes[name].wait()

    def cut(self) -> None:
        """The power of all hosts goes at one moment, and comes again; the nodes are not started."""
        cuts = [threading.Thread(target=disk.cut) for disk in self.disks.values()]
        for thread in cuts:
            thread.start()
        for thread in cuts:
            thread.join()
        self.kill(*self.names)
        for disk in self.disks.values():
            disk.unmount()
            disk.mount()

    def come_up(self) -> str:
        """Starts all nodes and waits until they serve; what went wrong, if they do not."""
        self.restart(*self.names)
        waits = {
            name: forked.popen(
                [*RAFTMFT, "status", "--wait", "ready", "--timeout", "120"],
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                env={**os.environ, "RAFTMFT_DATA_DIR": str(self.folder / name)},
            )
            for name in self.names
        }
        try:
            wait_for(
                "an end of waiting",
                lambda: (
                    all(wait.poll() is not None for wait in waits.values())
                    or any(node.poll() is not None for node in self.nodes.values())
                ),
                180,
            )
        finally:
            for wait in waits.values():
                wait.kill()
                wait.wait()
        ended = [name for name, node in self.nodes.items() if node.poll() is not None]
        if ended:
            return f"{ended[0]} does not start: {self.log(ended[0]).strip().splitlines()[-1]}"
        late = [name for name, wait in waits.items() if wait.returncode not in (0, 3)]  # 3: degraded, and serves
        if late:
            last = self.log(late[0]).strip().splitlines()[-3:]
            return f"{late} are not ready after 120 s; the log of {late[0]} ends with {last}"
        return ""

    def log(self, name: str) -> str:
        """What the node wrote since the beginning."""
        return (self.folder / f"{name}.log").read_text()

    def close(self) -> None:
        """Ends every process and takes the disks away."""
        self.kill(*self.nodes)
        self.stop()
        for disk in self.disks.values():
            disk.unmount()
            disk.remove()


class ForkedPoweredCluster(PoweredCluster, ForkedCluster):
    """A PoweredCluster for tests, made of a template's copy that has not started. Its nodes are forks, so `bent` runs
    after their imports, and reaches only their first workers.
    """

    def __init__(self, copy: ForkedCluster, bent: str = "", kind: type[PowerDisk] = PowerDisk) -> None:
        super().__init__(copy.folder, bent, kind)
        self.timings = copy.timings

    def start(self) -> ForkedPoweredCluster:
        """Moves the cluster to the disks, and starts it there."""
        self._move_to_disks()
        ForkedCluster.start(self)
        return self

    def _popen(self, command: list[str], **options: Any) -> subprocess.Popen[bytes]:
        prelude = injection.prelude(Path(command[-1]), self.timings)
        return forked.popen(command, prelude=f"{prelude}\n{self._bent}", **options)
