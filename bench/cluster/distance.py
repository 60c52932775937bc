"""Measures how a distant member affects the clients of the near ones, beside the latest release.

Each case starts a three-node cluster with default settings, whose members talk through a proxy. Four OpenSSH clients
connect to one near member, and the cluster may route them anywhere. They run each workload twice: while all members
are near, and 15 seconds after the third has moved 100 ms away (`far`) or onto a line of 10 Mbit/s (`slow`). That member
is a follower, or the leader at first.

The workloads are uploads of 4 KiB and of 8 MiB, downloads of 1 MiB, and logins. Each begins with a warm-up in other
sessions, because a slow line is noticed only when it is used. `ratio` compares the two rates of all clients, and
`slowest` those of the slowest client. `distant` counts the sessions that the third member served.

One case takes about a minute for each version. The exit code is 1 if a ratio of this checkout is below 0.8.
"""

from __future__ import annotations

import argparse
import json
import secrets
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

from bench.common.servers import Server, distant_cluster, server_of
from bench.common.sftp import MIB, Sftp, write_new
from raftmft.cli.common.client import Client
from tests.support.cluster.released import LATEST, LATEST_VERSION

CASES = ("far-follower", "far-leader", "slow-follower", "slow-leader")
WORKLOADS = ("small-uploads", "large-uploads", "downloads", "logins")
UPLOAD_BYTES = {"small-uploads": 4096, "inline-uploads": 60_000, "large-uploads": 8 * MIB}
ROUND_TRIP_S = 0.1
LINE_BYTES_PER_S = 10e6 / 8
CLIENTS = 4
SETTLE_S = 15.0
TARGET_RATIO = 0.8
CHECKOUT = "checkout"


def client_rate(server: Server, local: Path, workload: str, seconds: float) -> float:
    """Returns the operations per second of one client in a new session, or 0.0 if one fails."""
    name = secrets.token_hex(6)
    count = 0
    with closing(Sftp(server, 0, local)) as session:
        try:
            session.run(["pwd"])
            began = time.monotonic()
            while time.monotonic() - began < seconds:
                if workload in UPLOAD_BYTES:
                    write_new(local / name, UPLOAD_BYTES[workload])
                    session.run([f"put {name} {name}-{count}"])
                elif workload == "downloads":
                    session.run([f"get download {name}"])
                else:
                    with closing(Sftp(server, 0, local)) as other:
                        other.run(["pwd"])
                count += 1
        except SystemExit as failure:
            print(failure, file=sys.stderr)
            return 0.0
        return count / (time.monotonic() - began)


def rates(server: Server, local: Path, workload: str, seconds: float, third: str) -> tuple[list[float], int]:
    """Returns the rate of each client, and the number of sessions on the member `third` at half-time."""
    assert server.cluster is not None
    with ThreadPoolExecutor(CLIENTS) as threads:
        clients = [threads.submit(client_rate, server, local, workload, seconds) for _ in range(CLIENTS)]
        time.sleep(seconds / 2)
        members = Client(str(server.cluster.folder / third), None).get("/api/v1/status")["members"]
        return [client.result() for client in clients], sum(one["sessions"] for one in members if one["name"] == third)


def measure(folder: Path, case: str, release: str, options: argparse.Namespace) -> Iterator[dict[str, Any]]:
    """Runs one case on a new cluster, and yields a row for each workload."""
    kind, role = case.split("-")
    with distant_cluster(folder / "dev", 3, release=release) as (cluster, lines):
        leader = cluster.leader()
        entry, follower = (name for name in cluster.names if name != leader)
        third = leader if role == "leader" else follower
        server = replace(server_of(cluster), ports=[int(cluster.node(entry)["sftp"].rsplit(":", 1)[1])])
        write_new(folder / "download", MIB)
        cluster.sftp(entry, f"put {folder}/download\n")
        near = {}
        for workload in options.workloads:
            rates(server, folder, workload, 0.5, third)
            near[workload], _ = rates(server, folder, workload, options.seconds, third)
        if kind == "far":
            lines.set_round_trip(ROUND_TRIP_S, third)
        else:
            lines.set_rate(LINE_BYTES_PER_S, third)
        rates(server, folder, options.workloads[0], SETTLE_S, third)
        for workload in options.workloads:
            rates(server, folder, workload, options.seconds if workload == "large-uploads" else 0.5, third)
            found, sessions = rates(server, folder, workload, options.seconds, third)
            if not min(before := near[workload]):
                raise SystemExit(f"{workload} failed while all members were near")
            yield {
                "version": LATEST_VERSION if release else CHECKOUT,
                "case": case,
                "workload": workload,
                "near_per_s": round(sum(before), 1),
                "per_s": round(sum(found), 1),
                "ratio": round(sum(found) / sum(before), 2),
                "slowest": round(min(found) / min(before), 2),
                "distant_sessions": sessions,
                "leader": "distant" if cluster.leader() == third else "near",
            }


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--only", nargs="+", choices=CASES, default=CASES, help="the cases to run")
    parser.add_argument(
        "--workloads",
        nargs="+",
        choices=[*WORKLOADS, "inline-uploads"],
        default=WORKLOADS,
        help="the workloads, in order; inline-uploads have 60 KB, and fill the Raft log",
    )
    parser.add_argument("--seconds", type=float, default=3, help="how long each rate is measured")
    parser.add_argument("--no-release", action="store_true", help=f"omit version {LATEST_VERSION}")
    parser.add_argument(
        "--dir", default=None, help="directory for the data, on a real disk (default: the temporary directory)"
    )


def run(options: argparse.Namespace) -> None:
    rows = []
    line = "{:10}{:15}{:15}{:>9}{:>9}{:>7}{:>9}{:>9}{:>9}".format
    print(
        line("version", "case", "workload", "near, /s", "then, /s", "ratio", "slowest", "distant", "leader"),
        file=sys.stderr,
    )
    for case in options.only:
        for release in [""] if options.no_release else ["", LATEST]:
            with tempfile.TemporaryDirectory(prefix="raftmft-distance-", dir=options.dir) as folder:
                for row in measure(Path(folder), case, release, options):
                    rows.append(row)
                    print(line(*row.values()), file=sys.stderr)
    print(json.dumps({"rows": rows}))
    if any(row["ratio"] < TARGET_RATIO for row in rows if row["version"] == CHECKOUT):
        raise SystemExit(1)
