"""Measures the throughput and CPU time of storing a file on three nodes, without SSH.

Three real nodes run on loopback. The first stores new chunks of 1 MiB as a worker would (hash, append, fdatasync every
16 MiB) and publishes the file. Rounds alternate between chain and fan-out replication, and the figures are medians.
MB/s counts until the file is published, as a client would see it. CPU time is the sum of all three nodes until the last
copy is stored. The same run also measures:

  idle      the CPU time that the nodes use without any work
  bare      the CPU time per GB minus the idle share, which is significant on a slow disk
  pipeline  three processes that only hash, append, sync and forward the same amount of data over TLS
"""

from __future__ import annotations

import argparse
import json
import shutil
import statistics
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from bench.cluster import minimal_pipeline
from bench.common.priority import set_nice
from bench.common.scripted_node import Handle
from raftmft.bench.cpu import cpu_s
from tests.support.cluster.harness import Cluster, wait_for

WAYS = ("chain", "fan-out")


def ingest(nodes: list[Handle], mib: int, *, chained: bool) -> dict[str, Any]:
    """Stores one file. Returns MB/s, each node's CPU seconds per GB, and the number of copies left to the repairer."""
    for node in nodes:
        node.ask("forget_pages")
    left = settled(nodes[0])
    before = [cpu_s([node.process.pid]) for node in nodes]
    begun = time.monotonic()
    took = nodes[0].ask("ingest", mib=mib, chained=chained)
    after = settled(nodes[0])
    lasted = time.monotonic() - begun
    gigabytes = mib * (1 << 20) / 1e9
    return {
        "mb_per_s": gigabytes * 1e3 / took,
        "s_per_gb": lasted / gigabytes,
        "cpu": [(cpu_s([node.process.pid]) - was) / gigabytes for node, was in zip(nodes, before, strict=True)],
        "left_to_repair": after.get("left_to_repair", 0) - left.get("left_to_repair", 0),
    }


def idle(nodes: list[Handle], seconds: float) -> float:
    """Returns the total CPU seconds per second of idle nodes, which are polled as often as in `settled`."""
    before = sum(cpu_s([node.process.pid]) for node in nodes)
    begun = time.monotonic()
    while time.monotonic() - begun < seconds:
        nodes[0].ask("replicated")
        time.sleep(0.1)
    return (sum(cpu_s([node.process.pid]) for node in nodes) - before) / (time.monotonic() - begun)


def settled(node: Handle) -> dict[str, int]:
    """Waits until no copy is in progress, and returns the node's replication counters."""
    counts: list[dict[str, int]] = []

    def still() -> bool:
        counts.append(node.ask("replicated"))
        time.sleep(0.1)
        return len(counts) > 1 and counts[-1] == counts[-2]

    wait_for("copies to end", still, 60)
    return counts[-1]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--mib", type=int, default=512, help="size of each file")
    parser.add_argument("--rounds", type=int, default=5, help="number of rounds")
    parser.add_argument("--idle-s", type=float, default=10.0, help="how long the idle nodes are measured")
    parser.add_argument("--dir", help="directory for the data, on a real disk (default: the temporary directory)")
    parser.add_argument(
        "--nice", type=int, default=0, help="nice value of all processes; a negative value requires root"
    )


def run(options: argparse.Namespace) -> None:
    if options.nice:
        set_nice(options.nice)
    folder = Path(tempfile.mkdtemp(prefix="raftmft-bench-", dir=options.dir))
    nodes: list[Handle] = []
    rows: dict[str, list[dict[str, Any]]] = {way: [] for way in WAYS}
    least: list[tuple[float, list[float]]] = []
    try:
        cluster = Cluster(folder / "c")
        try:
            cluster.start()
            cluster.wait_ready()
        finally:
            cluster.stop()
        nodes += [Handle(cluster.folder / name) for name in cluster.names]
        for node in nodes:
            wait_for("a node that serves", lambda node=node: node.ask("look")["ready"], 60)  # type: ignore[misc]
        for node in nodes:
            node.ask("numb")
        for way in WAYS:  # warm-up: the first file opens connections and allocates memory
            ingest(nodes, min(64, options.mib), chained=way == "chain")
        for number in range(options.rounds):
            for way in WAYS if number % 2 else WAYS[::-1]:
                rows[way].append(ingest(nodes, options.mib, chained=way == "chain"))
            least.append(minimal_pipeline.measure(folder, options.mib))
        idly = idle(nodes, options.idle_s)
        counts = [node.ask("replicated") for node in nodes]
    finally:
        for node in nodes:
            node.end()
        shutil.rmtree(folder, ignore_errors=True)
    result: dict[str, Any] = {}
    print(f"{'':10}{'MB/s':>8}{'CPU s/GB':>10}{'bare':>8}   by node", file=sys.stderr)
    for way, done in rows.items():
        cpu = [round(statistics.median(row["cpu"][n] for row in done), 2) for n in range(3)]
        result[way] = {
            "mb_per_s": round(statistics.median(row["mb_per_s"] for row in done), 1),
            "cpu_by_node": cpu,
            "cpu_s_per_gb": round(statistics.median(sum(row["cpu"]) for row in done), 2),
            "bare_cpu_s_per_gb": round(statistics.median(sum(row["cpu"]) - idly * row["s_per_gb"] for row in done), 2),
            "left_to_repair": sum(row["left_to_repair"] for row in done),
        }
        print(
            f"{way:10}{result[way]['mb_per_s']:>8}{result[way]['cpu_s_per_gb']:>10}"
            f"{result[way]['bare_cpu_s_per_gb']:>8}   {cpu}",
            file=sys.stderr,
        )
    cpu = [round(statistics.median(row[1][n] for row in least), 2) for n in range(3)]
    total = round(statistics.median(sum(row[1]) for row in least), 2)
    result["pipeline"] = {
        "mb_per_s": round(statistics.median(row[0] for row in least), 1),
        "cpu_s_per_gb": total,
        "cpu_by_node": cpu,
    }
    result["chain_of_pipeline"] = round(result["chain"]["cpu_s_per_gb"] / total, 2)
    print(f"{'pipeline':10}{result['pipeline']['mb_per_s']:>8}{total:>10}{'':8}   {cpu}", file=sys.stderr)
    print(f"idle: {idly:.3f} CPU s a second, all three together", file=sys.stderr)
    print(json.dumps({**result, "idle_cpu_s_per_s": round(idly, 3), "counts": counts}))
