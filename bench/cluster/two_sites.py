"""Measures two sites with two members each and a witness, with a round trip of 10 ms and 1 Gbit/s between the sites.

The sites are network namespaces, so this needs root. Nodes have one worker, and the cluster routes the sessions.

`rate`: one OpenSSH client, and then four, upload large files at one site. Rounds with and without the delay alternate
on one cluster, and `ratio` compares their medians. Packets pass through the same forwarding thread in both.

`loss`: the other site of a new cluster dies, with or without the leader. Its packets vanish, so nobody gets a reset.
From then on, a new client starts an upload of 4 MiB every half second. `pause_s` is the time until the first
acknowledgment among three consecutive clients that succeed, or null if that takes over a minute.

The exit code is 1 if a ratio is below 0.8, or a pause is above 5 seconds.
"""

from __future__ import annotations

import argparse
import json
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

from bench.common.sftp import MIB, write_new
from tests.support.cluster.site_network import ROUND_TRIP_S, why_not
from tests.support.cluster.sites import LIMIT_S, SiteCluster, sites
from tests.support.cluster.upload_load import Session

PARTS = ("rate", "loss")
PROBE_BYTES = 4 * MIB
SETTLE_S = 2.0
"""Lets the members measure a new round trip."""
TARGET_RATIO = 0.8
TARGET_PAUSE_S = 5.0


@contextmanager
def new_cluster(parent: str | None, leader: str) -> Iterator[SiteCluster]:
    with (
        tempfile.TemporaryDirectory(prefix="raftmft-two-sites-", dir=parent) as folder,
        sites(Path(folder) / "c", "2+2+witness") as cluster,
    ):
        cluster.start()
        for name in ("a1", "a2", "b1", "b2"):  # opens the connections for content
            cluster.upload(name, [2 * PROBE_BYTES])
        cluster.make_leader(leader)
        cluster.wait_until_ok()
        yield cluster


def upload_rate(cluster: SiteCluster, clients: int, total_bytes: int) -> float:
    """Returns the MB/s of all clients together, without their logins."""
    files = [cluster.folder / f"large-{number}" for number in range(clients)]
    with ExitStack() as stack, ThreadPoolExecutor(clients) as threads:
        sessions = []
        for number, file in enumerate(files):
            write_new(file, total_bytes // clients)
            sessions.append(stack.enter_context(closing(Session(cluster, f"a{1 + number % 2}", LIMIT_S))))
            sessions[-1].run("pwd")
        began = time.monotonic()
        list(threads.map(Session.run, sessions, [f"put {file} {file.name}-{began}" for file in files]))
        return total_bytes / 1e6 / (time.monotonic() - began)


def measure_rates(options: argparse.Namespace) -> Iterator[dict[str, Any]]:
    with new_cluster(options.dir, "a1") as cluster:
        for clients in (1, 4):
            near: list[float] = []
            delayed: list[float] = []
            for round_trip_s, rates in [(0.0, near), (ROUND_TRIP_S, delayed)] * options.rounds:
                cluster.network.set_round_trip(round_trip_s)
                time.sleep(SETTLE_S)
                rates.append(round(upload_rate(cluster, clients, options.mib * MIB), 1))
                cluster.settle()
            ratio = statistics.median(delayed) / statistics.median(near)
            yield {"clients": clients, "near_mb_s": near, "delayed_mb_s": delayed, "ratio": round(ratio, 2)}


def measure_losses(options: argparse.Namespace) -> Iterator[dict[str, Any]]:
    for leader in ("a1", "b1"):
        with new_cluster(options.dir, leader) as cluster:
            loses_leader = cluster.leader() in cluster.members_at("b")
            began = time.monotonic()
            cluster.lose_site("b")
            try:
                pause_s = round(cluster.wait_for_uploads(["a1"], PROBE_BYTES) - began, 1)
            except AssertionError as error:
                print(error, file=sys.stderr)
                pause_s = None
            yield {"loses_leader": loses_leader, "pause_s": pause_s}


def meets_target(row: dict[str, Any]) -> bool:
    if "ratio" in row:
        return row["ratio"] >= TARGET_RATIO
    return row["pause_s"] is not None and row["pause_s"] <= TARGET_PAUSE_S


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS, help="the parts to run")
    parser.add_argument("--rounds", type=int, default=9, help="how often each rate is measured")
    parser.add_argument("--mib", type=int, default=128, help="how much all clients together upload in a round")
    parser.add_argument(
        "--dir", default=None, help="directory for the data, on a real disk (default: the temporary directory)"
    )


def run(options: argparse.Namespace) -> None:
    if why_not():
        raise SystemExit(f"this benchmark {why_not()}")
    rows = []
    for part in options.only:
        for row in measure_rates(options) if part == "rate" else measure_losses(options):
            rows.append(row)
            print(f"{part}:", ", ".join(f"{key} {value}" for key, value in row.items()), file=sys.stderr)
    print(json.dumps({"rows": rows}))
    if not all(map(meets_target, rows)):
        raise SystemExit(1)
