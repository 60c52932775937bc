"""Rounds of SIGKILL during uploads: every acknowledged file is complete afterward, through every node.

    ./scripts/soak kills --minutes 30, or python -m tests.soaks.kill_rounds --kind all --rounds 10 --seed 0

SIGKILL does not test fsync (the page cache survives it): that order is tested on a simulated disk in tests/sim, and on
real ones by power_rounds.py.
"""

from __future__ import annotations

import argparse
import os
import random
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from tests.support import tiers
from tests.support.cluster.harness import OPENSSH_ALLOCATOR, Cluster, wait_for
from tests.support.cluster.released import MixedCluster, add_old_members_option

KINDS = ("leader", "follower", "all")
FILES = 40
SIZES = (0, 1, 4096, 4096, 70_000, 1 << 20, (1 << 20) + 1, 3_000_000)


class Uploader(threading.Thread):
    """One OpenSSH client that puts files, one after another, until its connection is lost or it is through."""

    def __init__(self, cluster: Cluster, node: str, files: list[Path], folder: str) -> None:
        super().__init__()
        self.files = files
        self.folder = folder
        self._command = cluster.sftp_command(node)
        self.acknowledged: list[Path] = []
        self.begun = threading.Event()
        self._client: subprocess.Popen[bytes] | None = None

    def run(self) -> None:
        """A put is acknowledged when the client goes on to the next command, or ends well."""
        batch = "".join(f"put {file} {self.folder}/{file.name}\n" for file in self.files) + "pwd\n"
        with tempfile.TemporaryFile() as commands:
            commands.write(batch.encode())
            commands.seek(0)
            client = subprocess.Popen(
                self._command,
                stdin=commands,
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
                env=os.environ | OPENSSH_ALLOCATOR,
            )
        self._client = client
        assert client.stdout
        echoed = 0
        for line in client.stdout:
            if line.startswith(b"sftp> "):
                echoed += 1
                self.begun.set()
                self.acknowledged = self.files[: echoed - 1]
        client.wait()
        self.begun.set()

    def stop(self) -> None:
        """Ends the client."""
        if self._client is not None:
            self._client.kill()
        self.join()


@contextmanager
def running(uploaders: Sequence[Uploader]) -> Iterator[None]:
    """They upload within, and none does afterwards."""
    with ExitStack() as started:
        for uploader in uploaders:
            uploader.start()
            started.callback(uploader.stop)
        yield


@dataclass(frozen=True, slots=True)
class Found:
    """What a round showed. `lost` are acknowledged files that are missing or differ, each with the node asked."""

    acknowledged: int
    interrupted: int
    lost: list[str]


def make_files(folder: Path, seed: int, count: int = FILES) -> list[Path]:
    """The files that every client of a round puts."""
    rng = random.Random(seed)
    folder.mkdir()
    files = []
    for number in range(count):
        file = folder / f"f{number:03}"
        file.write_bytes(rng.randbytes(rng.choice(SIZES)))
        files.append(file)
    return files


def missing(cluster: Cluster, node: str, uploaders: list[Uploader], back: Path) -> list[str]:
    """The acknowledged files that are missing or differ, as read through `node`."""
    lost = []
    back.mkdir(parents=True)
    copies = [
        (uploader, file, back / f"{uploader.folder.replace('/', '_')}_{file.name}")
        for uploader in uploaders
        for file in uploader.acknowledged
    ]
    cluster.sftp(node, "".join(f"-get {u.folder}/{file.name} {copy}\n" for u, file, copy in copies), timeout_s=120)
    for uploader, file, copy in copies:
        if not copy.exists() or copy.read_bytes() != file.read_bytes():
            lost.append(f"{node}:{uploader.folder}/{file.name}")
    return lost


def victims(cluster: Cluster, kind: str) -> list[str]:
    """The nodes that are killed."""
    leader = cluster.leader()
    if kind == "leader":
        return [leader]
    if kind == "follower":
        return [next(name for name in cluster.names if name != leader)]
    return cluster.names


def run_round(cluster: Cluster, kind: str, seed: int, folder: Path) -> Found:
    """Clients put files through every node; at a random file the victims are killed, and started again."""
    rng = random.Random(f"{kind} {seed}")
    here = f"{kind}{seed}"
    files = make_files(folder / here, seed, tiers.scaled(FILES // 2, FILES))
    cluster.sftp(cluster.names[0], f"mkdir {here}\n" + "".join(f"mkdir {here}/{name}\n" for name in cluster.names))
    uploaders = [Uploader(cluster, name, files, f"{here}/{name}") for name in cluster.names]
    chosen = victims(cluster, kind)
    with running(uploaders):
        for uploader in uploaders:
            assert uploader.begun.wait(60)
        wait_for("some uploads", partial(_enough, uploaders, rng.randrange(2, len(files))), 60)
        cluster.kill(*chosen)
        for uploader in uploaders:
            uploader.join(120)
            assert not uploader.is_alive(), "a client hangs"
    cluster.restart(*chosen)
    cluster.wait_ready()
    back = folder / f"back {here}".replace(" ", "_")
    lost = [name for node in cluster.names for name in missing(cluster, node, uploaders, back / node)]
    shutil.rmtree(back)
    return Found(
        sum(len(u.acknowledged) for u in uploaders), sum(len(u.acknowledged) < len(u.files) for u in uploaders), lost
    )


def _enough(uploaders: list[Uploader], target: int) -> bool:
    return sum(len(u.acknowledged) for u in uploaders) >= target or not any(u.is_alive() for u in uploaders)


def main() -> int:
    """Rounds on one cluster; 1 if an acknowledged file was lost."""
    parser = argparse.ArgumentParser(description="Kills nodes under uploads, and looks what is lost.")
    parser.add_argument("--rounds", type=int, default=10, help="of each kind")
    parser.add_argument("--seed", type=int, default=0, help="of the first round; each further one has the next")
    parser.add_argument("--kind", choices=[*KINDS, "every"], default="every", help="who is killed")
    add_old_members_option(parser)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="kills") as folder:
        cluster = MixedCluster(Path(folder) / "c")
        cluster.old_members = options.old_members
        try:
            cluster.start()
            for seed in range(options.seed, options.seed + options.rounds):
                for kind in KINDS if options.kind == "every" else (options.kind,):
                    found = run_round(cluster, kind, seed, Path(folder))
                    print(
                        f"seed {seed}, {kind}: {found.acknowledged} acknowledged files, {found.interrupted} clients "
                        f"interrupted, {len(found.lost)} lost",
                        flush=True,
                    )
                    if found.lost:
                        print(f"lost: {found.lost[:5]}")
                        return 1
        finally:
            cluster.stop()
    return 0


if __name__ == "__main__":
    sys.exit(main())
