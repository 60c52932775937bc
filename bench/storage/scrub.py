"""What does checking all copies on a disk cost?

    python -m bench.scrub [--dir D] [--mib 512]

Fills a store with chunks of one size and has a member's scrubber go through a round that was asked for, with its rests.
`gb_per_s` is what it reads in a second, `cpu_s_per_gb` what that takes of a core, and `cached_mib` how much of the
store's files is in the page cache afterwards, where none of it was before. Prints JSON.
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
    """Has nothing to do."""

    missing = 0

    def damaged(self, chunk_id: bytes) -> None:
        """Nothing is."""
        raise AssertionError(f"{chunk_id.hex()} is damaged")

    async def check_all(self) -> None:
        """All is there."""
        await trio.lowlevel.checkpoint()


def fill(folder: Path, size: int, total: int) -> SegmentStore:
    """A store with so many bytes in finished segments, none of them in the page cache."""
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
    """How much of the files can be read without the disk."""
    found, buffer = 0, bytearray(64 << 10)
    for path in folder.glob("*.seg"):
        with open(path, "rb") as file:
            for at in range(0, path.stat().st_size, len(buffer)):
                try:
                    found += os.preadv(file.fileno(), [buffer], at, os.RWF_NOWAIT)
                except BlockingIOError:
                    pass
    return found


async def scrub(store: SegmentStore, folder: Path) -> dict[str, float]:
    """One round."""
    async def files_of(_: Any) -> dict[bytes, str]:
        return {}

    repairer: Any = Repairer()
    scrubber = Scrubber(store, LocalChunks(store), repairer, folder / "mark", lambda: 0,
                        lambda: time.time_ns() // 1_000_000, files_of)
    async with trio.open_nursery() as nursery:
        await nursery.start(scrubber.run)
        began, cpu = time.perf_counter(), time.process_time()
        scrubber.begin()
        while not scrubber.standing()["last"]["ended_ms"]:
            await trio.sleep(0.01)
        took, used = time.perf_counter() - began, time.process_time() - cpu
        nursery.cancel_scope.cancel()
    gigabytes = scrubber.standing()["last"]["bytes"] / 1e9
    return {"gb_per_s": round(gigabytes / took, 3), "cpu_s_per_gb": round(used / gigabytes, 2)}


def main() -> None:
    """Measures each size."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--dir", type=Path, help="where the disk is")
    parser.add_argument("--mib", type=int, default=512)
    options = parser.parse_args()
    rows = []
    for size in SIZES:
        with tempfile.TemporaryDirectory(dir=options.dir) as folder:
            chunks = Path(folder) / "chunks"
            store = fill(chunks, size, options.mib << 20)
            row = {"chunk_bytes": size, **trio.run(scrub, store, Path(folder)),
                   "cached_mib": cached_bytes(chunks) >> 20}
            store.close()
        rows.append(row)
        print(row, file=sys.stderr)
    print(json.dumps({"rows": rows}))


if __name__ == "__main__":
    main()
