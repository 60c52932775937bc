"""Measures the time to free the disk space of deleted chunks.

The benchmark fills a store with chunks of one size, drops most or some of them, and reclaims the space without
throttling, both with hole punching and by rewriting segments only. The results are:

  s_per_gb, cpu_s_per_gb  seconds and CPU seconds per GB freed
  rewritten_mib           the amount of data copied
  ratio                   the disk usage afterwards, as a multiple of the live data
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import tempfile
import time
from pathlib import Path

from blake3 import blake3

from raftmft.store.disk import SegmentStore
from raftmft.store.format import Location

SIZES = (4 << 10, 64 << 10, 1 << 20)
KEPT = {"most": 0.1, "some": 0.6}
"""The fraction of chunks that each case keeps. Chunks are dropped in runs of RUN, as when files are deleted."""
RUN = 8


def fill(store: SegmentStore, size: int, total: int) -> list[tuple[bytes, Location]]:
    """Writes `total` bytes into finished segments."""
    data = bytearray(os.urandom(size))
    chunks = []
    for number in range(total // size):
        data[:8] = number.to_bytes(8, "big")
        chunk_id = blake3(data).digest()
        chunks.append((chunk_id, store.append(chunk_id, data)))
    store.tidy(finish=True)
    return chunks


def reclaim(folder: Path, size: int, total: int, kept: float, punches: bool) -> dict[str, float]:
    """Fills a store, drops part of it, and times reclaiming the space."""
    store = SegmentStore(folder, "bench", 64 << 20, reserve_bytes=0, punches=punches)
    for number, (chunk_id, place) in enumerate(fill(store, size, total)):
        if (number // RUN * 7919 % 100) >= kept * 100:
            store.drop(chunk_id, place)
    before = store.usage()
    rewritten = 0

    def count(length: int) -> None:
        nonlocal rewritten
        rewritten += length

    began = time.perf_counter()
    worked = time.process_time()
    while store.reclaim(count):
        pass
    took = time.perf_counter() - began
    worked = time.process_time() - worked
    after = store.usage()
    store.close()
    gb = (before.on_disk - after.on_disk) / 1e9
    return {
        "s_per_gb": round(took / gb, 3),
        "cpu_s_per_gb": round(worked / gb, 3),
        "rewritten_mib": rewritten >> 20,
        "ratio": round(after.on_disk / after.live, 3),
    }


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--dir", type=Path, help="directory for the data, on a real disk (default: the temporary directory)"
    )
    parser.add_argument("--mib", type=int, default=512, help="size of the store")


def run(options: argparse.Namespace) -> None:
    rows = []
    for size in SIZES:
        for dropped, kept in KEPT.items():
            for punches in (True, False):
                with tempfile.TemporaryDirectory(dir=options.dir) as folder:
                    found = reclaim(Path(folder), size, options.mib << 20, kept, punches)
                rows.append({"chunk_bytes": size, "dropped": dropped, "punches": punches, **found})
                print(*(f"{key} {value}" for key, value in rows[-1].items()), sep="  ", file=sys.stderr)
    print(json.dumps({"rows": rows}))
