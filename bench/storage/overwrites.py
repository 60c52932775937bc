"""Measures the disk usage of a cluster without a trash whose files are overwritten continuously.

A client overwrites the files in turn at a constant rate. Once every file has been written twice, the benchmark samples
the largest disk usage of any member every five seconds, as a multiple of the total file size. `most` and `median`
summarize the samples. After the client stops, `wait_s` is the time until the ratio is at most 1.25, and `quiet` is the
ratio at that point.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import tempfile
import threading
import time
from pathlib import Path

from tests.support.cluster.harness import Cluster, wait_for

MIB = 1 << 20
LOOK_EVERY_S = 5.0
QUIET = 1.25


def taken(cluster: Cluster) -> list[int]:
    """Returns the bytes that each member's chunks occupy on disk."""

    def size(name: str) -> int:
        total = 0
        for entry in os.scandir(cluster.folder / name / "chunks"):
            try:
                total += entry.stat().st_blocks * 512
            except FileNotFoundError:
                continue  # the segment has just been reclaimed
        return total

    return [size(name) for name in cluster.names]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--dir", type=Path, help="directory for the data, on a real disk (default: the temporary directory)"
    )
    parser.add_argument("--files", type=int, default=16, help="number of files")
    parser.add_argument("--mib", type=int, default=16, help="size of each file")
    parser.add_argument("--rate", type=float, default=20.0, help="MiB per second")
    parser.add_argument("--seconds", type=float, default=180.0, help="duration of each measurement")


def run(options: argparse.Namespace) -> None:
    live = options.files * options.mib * MIB
    over = threading.Event()
    with tempfile.TemporaryDirectory(dir=options.dir) as name:
        source = Path(name) / "source"
        cluster = Cluster(Path(name) / "c")
        written = 0

        def overwrite() -> None:
            nonlocal written
            began = time.monotonic()
            while not over.is_set():
                source.write_bytes(os.urandom(options.mib * MIB))
                cluster.sftp(cluster.names[0], f"put {source} file{written % options.files}\n")
                written += 1
                over.wait(max(0.0, began + written * options.mib / options.rate - time.monotonic()))

        try:
            cluster.start()
            cluster.switch_off_trash()
            cluster.settle()
            client = threading.Thread(target=overwrite)
            ratios = list[float]()
            began = time.monotonic()
            client.start()
            while time.monotonic() < began + options.seconds:
                time.sleep(LOOK_EVERY_S)
                if written > 2 * options.files:
                    ratios.append(max(taken(cluster)) / live)
                    print(round(time.monotonic() - began), round(ratios[-1], 2), file=sys.stderr)
            over.set()
            client.join()
            rate = written * options.mib / (time.monotonic() - began)
            began = time.monotonic()
            wait_for("quiet", lambda: max(taken(cluster)) <= QUIET * live, 600)
            found = {
                "mib_s": round(rate, 1),
                "most": round(max(ratios), 2),
                "median": round(sorted(ratios)[len(ratios) // 2], 2),
                "quiet": round(max(taken(cluster)) / live, 2),
                "wait_s": round(time.monotonic() - began),
            }
        finally:
            over.set()
            cluster.stop()
    print(json.dumps(found))
