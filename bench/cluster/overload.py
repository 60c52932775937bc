"""Counts the changes of leader and of health in a cluster that is overloaded but has no fault.

The benchmark starts a cluster with default settings. Many OpenSSH clients overwrite files of 4 KiB, 70 KB and 2.2 MB
through all members without a pause. Once a second, each member is asked for its status. A change of health is counted
for each member that reports it. The term also reveals elections between two samples. The result includes how idle the
processors were, which shows whether there were enough clients.

The exit code is 1 if the leader, the term or any member's health has changed.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path
from typing import Any

from tests.support.cluster.harness import Cluster
from tests.support.cluster.upload_load import UploadLoad

SIZES = (4096, 70_000) * 15 + (2_200_000,)
SAMPLE_EVERY_S = 1.0


class Changes:
    """Compares each member's status with its previous one."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._previous = {name: cluster.status(name) for name in cluster.names}
        self.leaders = {status["term"]: status["leader"] for status in self._previous.values()}
        self.health_changes = 0
        self.verdicts = Counter[str]()

    def sample(self) -> None:
        """Asks every member, and prints the changes of health."""
        for name, previous in self._previous.items():
            status = self._cluster.status(name)
            self.verdicts[status.get("verdict", "no answer")] += 1
            if not status:
                continue
            self.leaders[status["term"]] = status["leader"] or self.leaders.get(status["term"])
            for before, now in zip(previous["members"], status["members"], strict=True):
                if before["health"] != now["health"]:
                    self.health_changes += 1
                    print(
                        f"{time.strftime('%T')} {name} sees {now['name']} as {now['health']} {now['health_reason']}",
                        file=sys.stderr,
                    )
            self._previous[name] = status


def idle_s() -> float:
    """Returns how long the average processor has been idle since the machine started."""
    return float(Path("/proc/uptime").read_text().split()[1]) / (os.cpu_count() or 1)


def measure(cluster: Cluster, clients: int, minutes: float) -> dict[str, Any]:
    """Runs the load and returns the counts."""
    cluster.settle()
    changes = Changes(cluster)
    load = UploadLoad(cluster, SIZES, timeout_s=60, files_per_session=200, overwrites=True)
    began = time.monotonic()
    idle_before_s = idle_s()
    with load.running(cluster.names * clients):
        while (elapsed_s := time.monotonic() - began) < 60 * minutes:
            time.sleep(SAMPLE_EVERY_S)
            changes.sample()
        idle = (idle_s() - idle_before_s) / elapsed_s
    leaders = [leader for _, leader in sorted(changes.leaders.items()) if leader]
    return {
        "minutes": minutes,
        "leader_changes": sum(a != b for a, b in zip(leaders, leaders[1:], strict=False)),
        "term_changes": max(changes.leaders) - min(changes.leaders),
        "health_changes": changes.health_changes,
        "verdicts": dict(changes.verdicts),
        "per_s": round(len(load.acknowledged) / elapsed_s, 1),
        "upload_p50_s": round(statistics.median(one.ended - one.began for one in load.acknowledged), 2),
        "failed_sessions": len(load.failures),
        "idle_percent": round(100 * idle),
    }


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--minutes", type=float, default=10, help="how long the overload lasts")
    parser.add_argument("--nodes", type=int, default=3, help="number of members")
    parser.add_argument("--clients", type=int, default=24, help="clients per member")
    parser.add_argument(
        "--dir", default=None, help="directory for the data, on a real disk (default: the temporary directory)"
    )


def run(options: argparse.Namespace) -> None:
    with tempfile.TemporaryDirectory(prefix="raftmft-overload-", dir=options.dir) as folder:
        cluster = Cluster(Path(folder, "dev"), options.nodes)
        try:
            result = measure(cluster.start(), options.clients, options.minutes)
        finally:
            cluster.destroy()
    print(*(f"{name:16}{value}" for name, value in result.items()), sep="\n", file=sys.stderr)
    print(json.dumps(result))
    if result["term_changes"] or result["health_changes"]:
        raise SystemExit(1)
