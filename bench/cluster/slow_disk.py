"""Measures how a member with a slow or hung disk affects the clients of the other members.

The benchmark starts a three-node cluster with default settings. Four OpenSSH clients upload files of 4 KiB, 70 KB and
1.1 MB through the two healthy members, and log in again after every 50 files. The cluster may route any session to the
third member, so a client also logs in again if an upload takes more than 4 seconds. Then each sync of that member takes
3 seconds, or hangs.

The clients are served again when the last pause of more than 2 seconds has ended for all of them. Their rate is
measured from 10 seconds after the start of the fault. Then the member is killed, and the rate of the same clients is
measured again. This takes about four minutes for all cases, and needs a C compiler.

The exit code is 1 if clients are not served again within 10 seconds, or get less than 80% of the second rate.
"""

from __future__ import annotations

import argparse
import itertools
import json
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from tests.support.cluster import host_faults
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.upload_load import Upload, UploadLoad

CASES = ("slow-leader", "slow-follower", "hung-leader", "hung-follower")
DELAYS_S = {"slow": 3.0, "hung": host_faults.FOREVER_S}
SIZES = (4096, 70_000) * 5 + (1_100_000,)
CLIENTS = 4
PAUSE_S = 2.0
TARGET_S = 10.0
TARGET_RATIO = 0.8


def served_again_s(uploads: Sequence[Upload], fault: float, end: float) -> float | None:
    """Returns the time from the fault to the end of the last pause, or None if a client still waits at `end`."""
    latest = fault
    for client in range(CLIENTS):
        times = [fault, *(one.ended for one in uploads if one.client == client and fault < one.ended < end), end]
        latest = max([latest, *(after for before, after in itertools.pairwise(times) if after - before > PAUSE_S)])
    return None if latest == end else round(latest - fault, 1)


def rate(load: UploadLoad, seconds: float) -> float:
    """Returns the files per second during the next seconds."""
    before = len(load.acknowledged)
    began = time.monotonic()
    time.sleep(seconds)
    return round((len(load.acknowledged) - before) / (time.monotonic() - began), 1)


def wait_for_clients(load: UploadLoad) -> None:
    """Waits until each client has completed a new upload."""
    since = time.monotonic()
    wait_for("uploads", lambda: len({one.client for one in load.acknowledged if one.began > since}) == CLIENTS)


def measure(cluster: Cluster, case: str, seconds: float) -> dict[str, Any]:
    """Runs one case on a new cluster."""
    kind, role = case.split("-")
    leader = cluster.leader()
    faulty = next(name for name in cluster.names if (name == leader) == (role == "leader"))
    others = [name for name in cluster.names if name != faulty]
    load = UploadLoad(cluster, SIZES, timeout_s=4, files_per_session=50)
    with load.running(others * (CLIENTS // 2)):
        wait_for_clients(load)
        fault = time.monotonic()
        host_faults.HostFaults(cluster.folder / faulty).slow_syncs(DELAYS_S[kind])
        time.sleep(TARGET_S)
        with_fault = rate(load, seconds)
        served_s = served_again_s(load.acknowledged, fault, time.monotonic())
        failures = len(load.failures)
        cluster.kill(faulty)
        cluster.settle(*others, copies=False)
        wait_for_clients(load)
        stopped = rate(load, seconds)
    return {
        "case": case,
        "served_again_s": served_s,
        "per_s": with_fault,
        "stopped_per_s": stopped,
        "ratio": round(with_fault / stopped, 2),
        "failed_sessions": failures,
    }


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--only", nargs="+", choices=CASES, default=CASES, help="the cases to run")
    parser.add_argument("--seconds", type=float, default=15, help="how long each rate is measured")
    parser.add_argument(
        "--dir", default=None, help="directory for the data, on a real disk (default: the temporary directory)"
    )


def run(options: argparse.Namespace) -> None:
    rows = []
    line = "{:14}{!s:>16}{:>9}{:>18}{:>7}{:>17}".format
    print(line("case", "served again, s", "files/s", "stopped, files/s", "ratio", "failed sessions"), file=sys.stderr)
    for case in options.only:
        with host_faults.preloaded(), tempfile.TemporaryDirectory(prefix="raftmft-slow-", dir=options.dir) as folder:
            cluster = Cluster(Path(folder, "dev"))
            try:
                rows.append(measure(cluster.start(), case, options.seconds))
            finally:
                cluster.destroy()
        print(line(*("never" if value is None else value for value in rows[-1].values())), file=sys.stderr)
    print(json.dumps({"rows": rows}))
    if any(
        row["served_again_s"] is None or row["served_again_s"] > TARGET_S or row["ratio"] < TARGET_RATIO for row in rows
    ):
        raise SystemExit(1)
