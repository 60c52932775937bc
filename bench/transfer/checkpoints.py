"""Measures the index data, Raft entry size, memory and CPU time that the checkpoints of a very large upload need.

The benchmark runs only the slot table, without a node or file content. Every chunk is distinct, a checkpoint is taken
every --every chunks, and the manifest is built at the end.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import resource
import sys
import time
from typing import Any

from raftmft.core.manifest import CHUNK_SIZE, ID_SIZE, Manifest
from raftmft.files.read.content import Content
from raftmft.files.write.slots import UNCHANGED, SlotTable

MIB = 1 << 20


async def measure(gib: int, every: int) -> dict[str, Any]:
    """Returns the figures for one file of `gib` GiB."""
    chunks = gib * 1024
    stored = 0
    most = 0
    nothing: Any = None

    async def store_index(content: bytes) -> bytes:
        nonlocal stored
        stored += len(content)
        return content[:ID_SIZE]

    table = SlotTable(Content(nothing, Manifest(0)))
    began = time.process_time()
    for slot in range(chunks):
        table.set(slot, (slot + 1).to_bytes(ID_SIZE, "big"), CHUNK_SIZE)
        if (slot + 1) % every == 0:
            table.lowest_change = UNCHANGED
            made = await table.checkpoint((slot + 1) * CHUNK_SIZE, store_index, b"")
            most = max(most, len(made.ids))
    for_checkpoints = stored
    published = await table.manifest(chunks * CHUNK_SIZE, b"", store_index)
    data = chunks * CHUNK_SIZE
    return {
        "gib": gib,
        "checkpoint_index_mib": round(for_checkpoints / MIB, 1),
        "percent": round(100 * for_checkpoints / data, 3),
        "most_ids_bytes": most,
        "published_ids_bytes": len(published.ids),
        "cpu_s": round(time.process_time() - began, 2),
        "peak_mib": round(resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024, 1),
    }


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--gib", type=int, nargs="+", default=[1, 32, 100, 1024], help="file sizes")
    parser.add_argument("--every", type=int, default=8, help="chunks between checkpoints")


def run(options: argparse.Namespace) -> None:
    rows = [asyncio.run(measure(gib, options.every)) for gib in sorted(options.gib)]
    print(
        f"{'GiB':>6}{'index MiB':>11}{'%':>8}{'ids, most':>11}{'published':>11}{'CPU s':>8}{'peak MiB':>10}",
        file=sys.stderr,
    )
    for row in rows:
        print(
            f"{row['gib']:>6}{row['checkpoint_index_mib']:>11}{row['percent']:>8}"
            f"{row['most_ids_bytes']:>11}{row['published_ids_bytes']:>11}{row['cpu_s']:>8}{row['peak_mib']:>10}",
            file=sys.stderr,
        )
    print(json.dumps({"every": options.every, "rows": rows}))
