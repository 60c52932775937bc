"""Measures the memory, the writes, the lookup time and the start of a node's chunk index.

Each size is filled in a separate process, in two ways: from hint files, as when the index is built ("load"), and chunk
by chunk, as during uploads ("add"). Memory is the growth of the peak resident set, which should stay below 64 MiB.
Chunk ids are random, like BLAKE3 digests. The segments are sparse files without records.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from raftmft.store import files, format
from raftmft.store.format import Location
from raftmft.store.index import ChunkIndex

PER_SEGMENT = 50_000
LOOKUPS = 10_000
WAYS = ("load", "add")


def counter(file: str, name: str) -> int:
    """Returns a number from a file in /proc/self."""
    return int(Path("/proc/self", file).read_text().split(f"{name}:")[1].split()[0])


def write_segment(folder: str, number: int, chunks: int) -> tuple[str, bytearray]:
    """Creates a finished segment, and returns its name and its hint entries."""
    chance = random.Random(number)
    name = format.segment_name("w", number)
    entries = bytearray()
    for at in range(chunks):
        entries += format.pack_entry(chance.randbytes(32), 80 + 4144 * at, 4096)
    with open(os.path.join(folder, name), "wb", buffering=0) as file:
        file.write(format.pack_segment_header(bytes(format.SALT_SIZE)))
        files.finish(folder, name, file.fileno(), format.Hint(entries, 32 + 4144 * chunks, bytes(format.SALT_SIZE)))
    return name, entries


def add_segment(index: ChunkIndex, name: str, entries: bytearray) -> None:
    """Adds the chunks one by one, and does the work of the node's background tasks in between."""
    for count, (chunk_id, offset, length) in enumerate(format.unpack_entries(entries), 1):
        index.add(chunk_id, Location(name, offset, length))
        if not count % 1000:
            index.mark_checked(index.position)
            while index.maintain():
                pass
    index.seal(name)


def fill(way: str, chunks: int, folder: str) -> dict[str, Any]:
    """Fills an index in this process and returns its figures."""
    resident_kib = counter("status", "VmRSS")
    written = counter("io", "wchar")
    begun = time.process_time()
    index = ChunkIndex(folder, persistent=True)
    for number, first in enumerate(range(0, chunks, PER_SEGMENT)):
        segment = write_segment(folder, number, min(PER_SEGMENT, chunks - first))
        if way == "add":
            add_segment(index, *segment)
    if way == "load":
        begun = time.process_time()
        index = ChunkIndex(folder, persistent=True)
    filled = time.process_time()
    written = counter("io", "wchar") - written - chunks * format.HINT_ENTRY
    del index  # as if the process had been killed
    index = ChunkIndex(folder, persistent=True)
    started = time.process_time()
    chance = random.Random(0)
    lookups = min(chunks, LOOKUPS)
    assert len(index) == chunks and all(index.get(chance.randbytes(32)) for _ in range(lookups))
    return {
        "way": way,
        "chunks": chunks,
        "mib": counter("status", "VmHWM") - resident_kib >> 10,
        "written_a_chunk": written // chunks,
        "cpu_s": round(filled - begun, 1),
        "start_s": round(started - filled, 3),
        "lookup_us": round((time.process_time() - started) / lookups * 1e6),
    }


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--chunks", type=int, nargs="*", default=[100_000, 1_000_000], help="index sizes")


def run(options: argparse.Namespace) -> None:
    found = []
    for chunks in options.chunks:
        for way in WAYS:
            done = subprocess.run([sys.executable, "-m", __name__, way, str(chunks)], capture_output=True, check=True)
            row = json.loads(done.stdout)
            found.append(row)
            print(row, file=sys.stderr)
    print(json.dumps(found))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        print(json.dumps(fill(sys.argv[1], int(sys.argv[2]), scratch)))
