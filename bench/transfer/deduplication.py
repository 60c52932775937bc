"""Measures what deduplication within a home saves, and what it costs an upload of new content.

OpenSSH's client uploads to three real nodes on loopback. Each round uploads four files through the same node:

  new      random content
  same     the content of `new` again
  changed  the same content, with one chunk in 20 modified
  zeros    one chunk repeated

The figures are medians of the time, the CPU time of all nodes and workers, and the bytes that they wrote, including
journals.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import sys
import tempfile
import time
from pathlib import Path

from tests.support.cluster.harness import Cluster, wait_for

MIB = 1 << 20
TICKS = os.sysconf("SC_CLK_TCK")
SETTLE_S = 1.0
"""The last copies are written after the client has finished, so the benchmark waits this long before it counts."""


def cpu_s(cluster: Cluster) -> float:
    """Returns the total CPU seconds of all nodes and their workers."""
    nodes = {cluster.pid(name) for name in cluster.names}
    total = 0
    for path in Path("/proc").glob("[0-9]*/stat"):
        try:
            fields = path.read_text().rpartition(")")[2].split()
        except OSError:
            continue
        if int(path.parent.name) in nodes or int(fields[1]) in nodes:
            total += int(fields[11]) + int(fields[12])
    return total / TICKS


def written(cluster: Cluster) -> int:
    """Returns the total bytes that all nodes and their workers have written."""
    nodes = {cluster.pid(name) for name in cluster.names}
    total = 0
    for path in Path("/proc").glob("[0-9]*/stat"):
        try:
            parent = int(path.read_text().rpartition(")")[2].split()[1])
            if int(path.parent.name) in nodes or parent in nodes:
                line = next(line for line in (path.parent / "io").read_text().splitlines() if line.startswith("wchar"))
                total += int(line.split()[1])
        except OSError:
            continue
    return total


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--mb", type=int, default=256, help="size of each file in MiB")
    parser.add_argument("--rounds", type=int, default=3, help="number of rounds")
    parser.add_argument(
        "--dir", type=Path, help="directory for the data, on a real disk (default: the temporary directory)"
    )


def run(options: argparse.Namespace) -> None:
    with tempfile.TemporaryDirectory(dir=options.dir) as folder:
        rows = measure(Path(folder), options.mb, options.rounds)
    for row in rows:
        print(row, file=sys.stderr)
    print(json.dumps({"mb": options.mb, "rounds": options.rounds, "rows": rows}))


def measure(folder: Path, size_mb: int, rounds: int) -> list[dict[str, object]]:
    """Returns one row for each kind of file."""
    cluster = Cluster(folder / "c")
    found = dict[str, list[tuple[float, float, float]]]()
    source = folder / "source"
    try:
        cluster.start()
        for number in range(rounds):
            new = bytearray(os.urandom(size_mb * MIB))
            for kind in ("new", "same", "changed", "zeros"):
                if kind == "changed":
                    for at in range(0, len(new), 20 * MIB):
                        new[at] ^= 1
                source.write_bytes(bytes(len(new)) if kind == "zeros" else new)
                before, cpu, started = written(cluster), cpu_s(cluster), time.monotonic()
                cluster.sftp(cluster.names[0], f"put {source} {kind}{number}\n", timeout_s=600)
                took = time.monotonic() - started
                if kind == "new":
                    wait_for("three copies", lambda least=before + 3 * len(new): written(cluster) >= least)
                time.sleep(SETTLE_S)
                found.setdefault(kind, []).append((took, cpu_s(cluster) - cpu, (written(cluster) - before) / MIB))
    finally:
        cluster.stop()
    return [
        {
            "kind": kind,
            "seconds": round(statistics.median(row[0] for row in rows), 2),
            "cpu_s": round(statistics.median(row[1] for row in rows), 2),
            "written_mb": round(statistics.median(row[2] for row in rows), 1),
        }
        for kind, rows in found.items()
    ]
