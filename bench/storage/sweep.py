"""Measures the CPU time that a member needs to find unreferenced chunks.

The state refers to --chunks chunks, and the index contains these plus 1% garbage. The results of one pass are:

  mark_s    CPU seconds per million chunks to read the references from the state
  look_s    CPU seconds per million chunks to compare the index with them
  marks_mb  the memory that the pass uses
  found     the fraction of the garbage that the pass finds
"""

from __future__ import annotations

import argparse
import json
import random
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
    """Creates the state at `path` and returns the matching index."""
    chance = random.Random(1)
    table = ChunkTable()
    db = database.open_state(path)
    db.execute("BEGIN")
    for file in range(chunks // a_file):
        db.execute(
            "INSERT INTO inodes VALUES (?,1,420,1000,1000,0,0,0,?,0,?,'',?,1,x'')",
            (file + 1, a_file * CHUNK_SIZE, chance.randbytes(32 * a_file), file + 1),
        )
    db.execute("COMMIT")
    db.close()
    chance = random.Random(1)
    others = random.Random(2)
    for number, first in enumerate(range(0, chunks, PER_SEGMENT)):
        ids = chance.randbytes(32 * min(PER_SEGMENT, chunks - first)) + others.randbytes(32 * PER_SEGMENT // GARBAGE)
        table.load(
            format.segment_name("w", number),
            b"".join(format.pack_entry(ids[at : at + 32], 32 + 48 * at, 1 << 20) for at in range(0, len(ids), 32)),
        )
    return table


def measure(chunks: int, a_file: int, folder: str) -> dict[str, Any]:
    """Runs one pass and returns its figures."""
    cpu_throttle.WORK_SHARE = 1.0
    path = str(Path(folder) / "state.db")
    table = fill(path, chunks, a_file)
    sweeper: Any = SimpleNamespace(
        _state=SimpleNamespace(machine=SimpleNamespace(path=path)), _storage=SimpleNamespace(index=table), _turn=0
    )
    marks = Marks(len(table))
    began = time.process_time()
    Sweeper._mark_contents(sweeper, marks)
    marked = time.process_time()
    found = Sweeper._unmarked(sweeper, marks)
    looked = time.process_time()
    return {
        "chunks": chunks,
        "a_file": a_file,
        "mark_s": round((marked - began) / chunks * 1e6, 2),
        "look_s": round((looked - marked) / chunks * 1e6, 2),
        "marks_mb": round(marks.size / 1e6, 1),
        "found": round(len(found) / (len(table) - chunks), 2),
    }


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--chunks", type=int, default=1_000_000, help="referenced chunks")
    parser.add_argument("--a-file", type=int, default=8, help="chunks per file")


def run(options: argparse.Namespace) -> None:
    with tempfile.TemporaryDirectory() as folder:
        print(json.dumps(measure(options.chunks, options.a_file, folder)))
