"""What does it cost a member to find the chunks that nobody needs any more?

    python -m bench.sweep [--chunks 1000000] [--a-file 8]

A state that names so many chunks, `a-file` of them in each file, and an index that holds them and one in a hundred
beside. Times are of one pass, in seconds of CPU for each million chunks: `mark_s` to read what the state names,
`look_s` to compare the index with it. `marks_mb` is what the pass takes in memory, `found` the part of the garbage that
one pass finds. Prints JSON.
"""

from __future__ import annotations

import argparse
import json
import random
import sys
import tempfile
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from raftmft.core.machine import database
from raftmft.core.manifest import CHUNK_SIZE
from raftmft.node.chunks import cpu_throttle
from raftmft.node.chunks.marks import Marks
from raftmft.node.chunks.sweep import Sweeper
from raftmft.store import format
from raftmft.store.table import ChunkTable

PER_SEGMENT = 4000
GARBAGE = 100


def fill(path: str, chunks: int, a_file: int) -> ChunkTable:
    """The state at `path` and the index."""
    chance, table = random.Random(1), ChunkTable()
    db = database.open_state(path)
    db.execute("BEGIN")
    for file in range(chunks // a_file):
        db.execute("INSERT INTO inodes VALUES (?,1,420,1000,1000,0,0,0,?,0,?,'',?,1,x'')",
                   (file + 1, a_file * CHUNK_SIZE, chance.randbytes(32 * a_file), file + 1))
    db.execute("COMMIT")
    db.close()
    chance, others = random.Random(1), random.Random(2)
    for number, first in enumerate(range(0, chunks, PER_SEGMENT)):
        ids = chance.randbytes(32 * min(PER_SEGMENT, chunks - first)) + others.randbytes(32 * PER_SEGMENT // GARBAGE)
        table.load(format.segment_name("w", number), b"".join(
            format.pack_entry(ids[at : at + 32], 32 + 48 * at, 1 << 20) for at in range(0, len(ids), 32)))
    return table


def measure(chunks: int, a_file: int, folder: str) -> dict[str, Any]:
    """One pass."""
    cpu_throttle.WORK_SHARE = 1.0
    path = str(Path(folder) / "state.db")
    table = fill(path, chunks, a_file)
    sweeper: Any = SimpleNamespace(
        _state=SimpleNamespace(machine=SimpleNamespace(path=path)), _storage=SimpleNamespace(index=table), _turn=0)
    marks, began = Marks(len(table)), time.process_time()
    Sweeper._mark_contents(sweeper, marks)
    marked = time.process_time()
    found = Sweeper._unmarked(sweeper, marks)
    looked = time.process_time()
    return {"chunks": chunks, "a_file": a_file, "mark_s": round((marked - began) / chunks * 1e6, 2),
            "look_s": round((looked - marked) / chunks * 1e6, 2), "marks_mb": round(marks.size / 1e6, 1),
            "found": round(len(found) / (len(table) - chunks), 2)}


def main() -> int:
    """Prints what was measured."""
    parser = argparse.ArgumentParser(description="What finding the chunks that nobody needs costs a member.")
    parser.add_argument("--chunks", type=int, default=1_000_000)
    parser.add_argument("--a-file", type=int, default=8, help="chunks of each file")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        print(json.dumps(measure(options.chunks, options.a_file, folder)))
    return 0


if __name__ == "__main__":
    sys.exit(main())
