"""Clients upload and delete files on small disks for a long time. The default trash must never cost an upload.

The clients' files always fit, but what they have deleted fills the disks many times over. Some files are larger than
the space that the members keep free, so their uploads have to wait for the trash.
"""

from __future__ import annotations

import argparse
import hashlib
import random
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing
from pathlib import Path
from threading import Event

from raftmft.node.api.attention import count_of
from tests.support.cluster.power import PowerDisk, PoweredCluster, why_not

MIB = 1 << 20
DISK_BYTES = 600 * MIB
CLIENT_BYTES = DISK_BYTES // 6
"""The limit for the files of each of the three clients."""
SIZES = (0, 4096, 4096, 60_000, 300_000, MIB, MIB + 1, 3 * MIB, 3 * MIB, 12 * MIB, 12 * MIB, 90 * MIB)
FILES_PER_SESSION = 6
REPORT_EVERY_S = 30


class SmallDisk(PowerDisk):
    size_bytes = DISK_BYTES


class Client:
    """Uploads through one node, and deletes its oldest files to stay within CLIENT_BYTES."""

    def __init__(self, cluster: PoweredCluster, node: str, folder: Path, seed: int) -> None:
        self._cluster = cluster
        self._node = node
        self._folder = folder / f"client-{node}"
        self._folder.mkdir()
        self._random = random.Random(f"{seed} {node}")
        self._files: dict[str, tuple[int, str]] = {}
        """The size and digest of each file on the server, oldest first."""
        self.uploads = self.uploaded_bytes = 0
        self.longest_session_s = 0.0

    def run(self, stop: Event) -> None:
        """Raises AssertionError if an operation is refused, or a remaining file differs."""
        while not stop.is_set():
            batch = "".join(self._next_upload(self._folder / str(number)) for number in range(FILES_PER_SESSION))
            began_s = time.monotonic()
            self._cluster.sftp(self._node, batch)
            self.longest_session_s = max(self.longest_session_s, time.monotonic() - began_s)
        for name, (_, digest) in self._files.items():
            self._cluster.sftp(self._node, f"get {name} {self._folder / 'got'}\n")
            assert hashlib.sha256((self._folder / "got").read_bytes()).hexdigest() == digest, f"{name} differs"

    def _next_upload(self, source: Path) -> str:
        """Writes a new file to `source`, and returns the commands that make space for it and upload it."""
        content = self._random.randbytes(self._random.choice(SIZES))
        source.write_bytes(content)
        commands = ""
        while sum(size for size, _ in self._files.values()) + len(content) > CLIENT_BYTES:
            oldest = next(iter(self._files))
            del self._files[oldest]
            commands += f"rm {oldest}\n"
        self.uploads += 1
        self.uploaded_bytes += len(content)
        name = f"{self._node}-{self.uploads}"
        self._files[name] = len(content), hashlib.sha256(content).hexdigest()
        return f"{commands}put {source} {name}\n"


def soak(cluster: PoweredCluster, clients: list[Client], minutes: float) -> None:
    """Raises AssertionError for a refusal, a disk that is reported as full, or a trash that never gave way."""
    stop = Event()
    began_s = reported_s = time.monotonic()
    has_given_way = False
    with ThreadPoolExecutor(len(clients)) as pool:
        runs = [pool.submit(client.run, stop) for client in clients]
        try:
            while not wait(runs, timeout=1).done and time.monotonic() < began_s + 60 * minutes:
                if not (status := cluster.status()):
                    continue
                disks = {member["name"]: member["disk"] for member in status["members"]}
                assert not {"full", "stuck"} & set(disks.values()), f"the trash has filled a disk: {disks}"
                has_given_way |= bool(count_of(status, "shortened-trash"))
                if time.monotonic() > reported_s + REPORT_EVERY_S:
                    reported_s = time.monotonic()
                    health = "; ".join([status["verdict"], *status["reasons"]])
                    print(f"{reported_s - began_s:.0f} s: {totals(clients)}; {health}", flush=True)
        finally:
            stop.set()
    for run in runs:
        run.result()
    assert has_given_way, "the disks never filled up; run for longer"


def totals(clients: list[Client]) -> str:
    uploads = sum(client.uploads for client in clients)
    fills = sum(client.uploaded_bytes for client in clients) / DISK_BYTES
    longest_s = max(client.longest_session_s for client in clients)
    return f"{uploads} uploads, {fills:.1f} times the disk's size, longest session {longest_s:.1f} s"


def main() -> int:
    """1 if an upload was refused."""
    parser = argparse.ArgumentParser(description="Fills three small disks with uploads and deletions.")
    parser.add_argument("--minutes", type=float, default=60.0)
    parser.add_argument("--seed", type=int, default=0, help="of the files' sizes and content")
    options = parser.parse_args()
    if reason := why_not():
        parser.error(reason)
    with (
        tempfile.TemporaryDirectory(prefix="raftmft-trash-") as folder,
        closing(PoweredCluster(Path(folder) / "c", kind=SmallDisk)) as cluster,
    ):
        cluster.start()
        clients = [Client(cluster, node, Path(folder), options.seed) for node in cluster.names]
        try:
            soak(cluster, clients, options.minutes)
            assert not any("Traceback" in cluster.log(node) for node in cluster.names), "a node has logged a bug"
        except AssertionError as failure:
            for node in cluster.names:
                print(f"--- the end of the log of {node}\n{cluster.log(node)[-4000:]}")
            print(f"failed after {totals(clients)}: {failure}")
            return 1
    print(f"{totals(clients)}; nothing was refused")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
