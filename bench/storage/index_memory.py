"""Measures the memory per chunk and the lookup time of a node's chunk index.

Each size is filled in a separate process, in two ways: from hint files, as at startup ("load"), and chunk by chunk, as
during uploads ("add"). Memory is the growth of the resident set, so it includes allocator overhead. The index is
designed to use at most 64 bytes per chunk. Chunk ids are random, like BLAKE3 digests.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import subprocess
import sys
import time
from typing import Any

from raftmft.store import format
from raftmft.store.format import Location
from raftmft.store.table import ChunkTable

PER_SEGMENT, LOOKUPS = 4000, 100_000
WAYS = ("load", "add")


def resident() -> int:
    """Returns the resident set size of this process in bytes."""
    with open("/proc/self/statm", encoding="ascii") as file:
        return int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def fill(way: str, chunks: int) -> dict[str, Any]:
    """Fills an index in this process and returns its figures."""
    chance = random.Random(1)
    before = resident()
    table, begun = ChunkTable(), time.process_time()
    for number, first in enumerate(range(0, chunks, PER_SEGMENT)):
        name = format.segment_name("w", number)
        ids = [chance.randbytes(32) for _ in range(min(PER_SEGMENT, chunks - first))]
        if way == "load":
            table.load(name, b"".join(format.pack_entry(id, 32 + 48 * at, 1 << 20) for at, id in enumerate(ids)))
        else:
            for at, id in enumerate(ids):
                table.add(id, Location(name, 32 + 48 * at, 1 << 20))
        del ids
    seconds = time.process_time() - begun
    taken = resident() - before
    chance = random.Random(1)
    seen = [chance.randbytes(32) for _ in range(min(chunks, LOOKUPS))]
    begun = time.process_time()
    found = sum(table.get(id) is not None for id in seen)
    lookup = (time.process_time() - begun) / len(seen)
    assert found == len(seen) and len(table) == chunks
    return {"way": way, "chunks": chunks, "bytes_a_chunk": round(taken / chunks, 1), "mb": taken // 1_000_000,
            "lookup_us": round(lookup * 1e6, 2), "cpu_s": round(seconds, 1)}


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--chunks", type=int, nargs="*", default=[1_000_000, 10_000_000], help="index sizes")


def run(options: argparse.Namespace) -> None:
    found = []
    print(f"{'chunks':>10}  {'way':<5}{'B a chunk':>10}{'MB':>7}{'look-up us':>12}{'fill CPU s':>12}", file=sys.stderr)
    for chunks in options.chunks:
        for way in WAYS:
            done = subprocess.run([sys.executable, "-m", __name__, way, str(chunks)],
                                  capture_output=True, check=True)
            row = json.loads(done.stdout)
            found.append(row)
            print(f"{chunks:>10}  {way:<5}{row['bytes_a_chunk']:>10}{row['mb']:>7}{row['lookup_us']:>12}"
                  f"{row['cpu_s']:>12}", file=sys.stderr)
    print(json.dumps(found))


if __name__ == "__main__":
    print(json.dumps(fill(sys.argv[1], int(sys.argv[2]))))
