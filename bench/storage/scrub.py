"""Measures the speed and CPU time of verifying all chunks on a disk, as `raftmft scrub` does.

The benchmark fills a store with chunks of one size, evicts it from the page cache, and runs one requested scrub with
its normal throttling. `gb_per_s` is the read rate, `cpu_s_per_gb` the CPU time, and `cached_mib` the amount of the
store that is in the page cache afterwards.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import trio
from blake3 import blake3

from raftmft.cluster.local_chunks import LocalChunks
from raftmft.node.chunks.scrubber import Scrubber
from raftmft.store.disk import SegmentStore

SIZES = (4 << 10, 64 << 10, 1 << 20)


class Repairer:
    """A stub for the repairer, which has nothing to do on an intact store."""

    missing = 0

    def damaged(self, chunk_id: bytes) -> None:
        """Fails, because no chunk should be damaged."""
        raise AssertionError(f"{chunk_id.hex()} is damaged")

    async def check_all(self) -> None:
        """Returns immediately, because no chunk is missing."""
        await trio.lowlevel.checkpoint()


def fill(folder: Path, size: int, total: int) -> SegmentStore:
    """Returns a store with `total` bytes in finished segments, none of them in the page cache."""
    store = SegmentStore(folder, "bench", 64 << 20, reserve_bytes=0)
    data = bytearray(os.urandom(size))
    for number in range(total // size):
        data[:8] = number.to_bytes(8, "big")
        store.append(blake3(data).digest(), data)
    store.close()
    for path in folder.glob("*.seg"):
        with open(path, "rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    return SegmentStore(folder, "next", 64 << 20, reserve_bytes=0)


def cached_bytes(folder: Path) -> int:
    """Returns how many bytes of the segments are in the page cache."""
    found = 0
    buffer = bytearray(64 << 10)
    for path in folder.glob("*.seg"):
        with open(path, "rb") as file:
            for at in range(0, path.stat().st_size, len(buffer)):
                try:
                    found += os.preadv(file.fileno(), [buffer], at, os.RWF_NOWAIT)
                except BlockingIOError:
                    pass
    return found


async def scrub(store: SegmentStore, folder: Path) -> dict[str, float]:
    """Runs one scrub and returns its figures."""

    async def files_of(_: Any) -> dict[bytes, str]:
        return {}

    repairer: Any = Repairer()
    scrubber = Scrubber(
        store, LocalChunks(store), repairer, folder / "mark", lambda: 0, lambda: time.time_ns() // 1_000_000, files_of
    )
    async with trio.open_nursery() as nursery:
        await nursery.start(scrubber.run)
        began = time.perf_counter()
        cpu = time.process_time()
        scrubber.begin()
        while not scrubber.standing()["last"]["ended_ms"]:
            await trio.sleep(0.01)
        took = time.perf_counter() - began
        used = time.process_time() - cpu
        nursery.cancel_scope.cancel()
    gigabytes = scrubber.standing()["last"]["bytes"] / 1e9
    return {"gb_per_s": round(gigabytes / took, 3), "cpu_s_per_gb": round(used / gigabytes, 2)}


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--dir", type=Path, help="directory for the data, on a real disk (default: the temporary directory)"
    )
    parser.add_argument("--mib", type=int, default=512, help="size of the store")


def run(options: argparse.Namespace) -> None:
    rows = []
    for size in SIZES:
        with tempfile.TemporaryDirectory(dir=options.dir) as folder:
            chunks = Path(folder) / "chunks"
            store = fill(chunks, size, options.mib << 20)
            row = {
                "chunk_bytes": size,
                **trio.run(scrub, store, Path(folder)),
                "cached_mib": cached_bytes(chunks) >> 20,
            }
            store.close()
        rows.append(row)
        print(row, file=sys.stderr)
    print(json.dumps({"rows": rows}))
