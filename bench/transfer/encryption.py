"""Measures the effect of encryption at rest on throughput and CPU time.

OpenSSH's client uploads random content and downloads it, with `content.encryption` alternately on and off. The figures
are medians of MB/s and of the CPU seconds per GB of all nodes. The first round is a warm-up and is not counted.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from pathlib import Path

from raftmft.bench.cpu import cpu_s
from tests.support.cluster.harness import Cluster

MIB = 1 << 20


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--dir", type=Path, help="directory for the data, on a real disk (default: the temporary directory)"
    )
    parser.add_argument("--nodes", type=int, default=3, help="number of nodes")
    parser.add_argument("--mib", type=int, default=192, help="size of the file")
    parser.add_argument("--rounds", type=int, default=6, help="number of rounds")


def run(options: argparse.Namespace) -> None:
    found: dict[str, list[tuple[float, float]]] = defaultdict(list)
    gb = options.mib * MIB / 1e9
    with tempfile.TemporaryDirectory(dir=options.dir) as name:
        source = Path(name) / "source"
        cluster = Cluster(Path(name) / "c", options.nodes)
        try:
            cluster.start()
            cluster.settle()
            for number in range(options.rounds):
                for mode in ("on", "off")[:: 1 if number % 2 else -1]:
                    cluster.run("config", "set", "content.encryption", mode)
                    source.write_bytes(os.urandom(options.mib * MIB))
                    for what, batch in (("up", f"put {source} file\n"), ("down", "get file /dev/null\n")):
                        cpu = sum(cpu_s([cluster.pid(n)]) for n in cluster.names)
                        began = time.monotonic()
                        cluster.sftp(cluster.names[0], batch, "-c", "aes128-gcm@openssh.com")
                        took = time.monotonic() - began
                        cpu = sum(cpu_s([cluster.pid(n)]) for n in cluster.names) - cpu
                        if number:
                            found[f"{what} {mode}"].append((gb * 1000 / took, cpu / gb))
                    cluster.sftp(cluster.names[0], "rm file\n")
        finally:
            cluster.stop()
    rows = {
        key: {
            "mb_s": round(statistics.median(speed for speed, _ in runs)),
            "cpu_s_per_gb": round(statistics.median(cpu for _, cpu in runs), 1),
        }
        for key, runs in found.items()
    }
    for key, row in rows.items():
        print(key, row, file=sys.stderr)
    print(json.dumps(rows))
