"""Measures how throughput grows with the number of hosts. Requires root, and takes about half an hour.

Each node has one worker, and runs in a cgroup of its own with the same CPU quota. The quota is small enough that the
largest cluster and its clients leave part of this machine idle. Each round starts a new cluster of every size, one at a
time and in rotating order. The release is measured at the smallest and the largest size, on the same Python.

Every size gets the same load, because more sessions alone would make batches larger and files cheaper. OpenSSH's `sftp`
transfers files of 4 KiB in 72 sessions, and of 16 MiB in 18. Every upload has unique content, and each download is a
random file among the uploaded ones. The site's mix is that of the benchmark `site`, with 72 visits at a time. Clients
connect to the nodes round robin, and the cluster routes them.

A row is marked as not saturated if no host has used 90% of its quota. The clients or this machine were then the limit.

The figures are medians. CPU time is in milliseconds per file, MB or visit, and in parentheses without the idle load,
which is measured for each process before the first session:

  per s     files, MB or visits per second
  gain      the ratio to the smallest cluster of the same version
  busiest   CPU time of the busiest host
  leader    CPU time of the leader's main process
  main      CPU time of all main processes
  workers   CPU time of all other processes of the nodes
  quota     how much of its quota the busiest host and the average host used
  machine   CPU usage of this machine, including the clients; near 100%, lower --cores

The JSON output also has the CPU time of each process in each round.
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
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from bench.cluster import scaling_plot
from bench.cluster.scaling_load import Load, Sessions, Workload, prepared_site, visiting
from bench.common import cgroups, processes, servers
from bench.common.sftp import MIB
from raftmft import __version__
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.released import LATEST, LATEST_VERSION

WORKLOADS = [
    Workload("small uploads", 72, 4096, is_upload=True),
    Workload("small downloads", 72, 4096),
    Workload("large uploads", 18, 16 * MIB, is_upload=True),
    Workload("large downloads", 18, 16 * MIB),
    Workload("site mix", 72),  # last, because its rules would apply to the others
]
MACHINE_SHARE = 0.54
"""The default share of this machine for the largest cluster. Clients that download need most of the rest."""
IDLE_S = 2.0
WARM_UP_S = 2.0
"""Timing starts after this time and one more file or visit for each session."""
MAX_WARM_UP_S = 10.0
"""How long the warm-up waits for those files or visits."""
MIX_FACTOR = 2
"""The mix is timed this many times as long, because its visits are few and unequal."""
SATURATED = 0.9
CPU_COLUMNS = ("busiest", "leader", "main", "workers")
MEDIANS = (
    "per_s",
    "busiest_quota",
    "mean_quota",
    "machine",
    *(f"{column}_{kind}" for column in CPU_COLUMNS for kind in ("ms", "net_ms")),
)

Cores = dict[str, dict[str, float]]
"""The cores that each node used, under the keys "main" and "workers"."""


@dataclass(frozen=True, slots=True)
class Usage:
    """The CPU usage during a measurement. `machine` is the busy share of all cores."""

    cores: Cores
    machine: float


def _idle_machine_s() -> float:
    idle, waiting_for_disk = Path("/proc/stat").read_text().split(maxsplit=6)[4:6]
    return (int(idle) + int(waiting_for_disk)) / os.sysconf("SC_CLK_TCK") / (os.cpu_count() or 1)


def usage_during(cluster: Cluster, seconds: float) -> Usage:
    """Measures the CPU usage of the nodes for this long."""
    families = {name: processes.family(cluster.pid(name)) for name in cluster.names}
    before_ms = {pid: processes.cpu_ms(pid) for family in families.values() for pid in family}
    began = time.monotonic()
    idle_s = _idle_machine_s()
    time.sleep(seconds)
    ended = time.monotonic()
    used = {pid: max(0.0, processes.cpu_ms(pid) - ms) / 1e3 / (ended - began) for pid, ms in before_ms.items()}
    cores = {
        name: {"main": used[main], "workers": sum(used[pid] for pid in others)}
        for name, (main, *others) in families.items()
    }
    return Usage(cores, 1 - (_idle_machine_s() - idle_s) / (ended - began))


def figures(per_s: float, busy: Usage, idle: Usage, leader: str, quota: float) -> dict[str, float]:
    """Returns the figures of one workload in one round, under the keys in MEDIANS."""

    def by_column(cores: Cores) -> dict[str, float]:
        return {
            "busiest": sum(cores[busiest].values()),
            "leader": cores[leader]["main"],
            **{kind: sum(host[kind] for host in cores.values()) for kind in ("main", "workers")},
        }

    hosts = {name: sum(host.values()) for name, host in busy.cores.items()}
    busiest = max(hosts, key=hosts.__getitem__)
    found = {
        "per_s": per_s,
        "busiest_quota": hosts[busiest] / quota,
        "mean_quota": statistics.mean(hosts.values()) / quota,
        "machine": busy.machine,
    }
    for column, cores in by_column(busy.cores).items():
        found[f"{column}_ms"] = 1e3 * cores / per_s if per_s else 0.0
        found[f"{column}_net_ms"] = 1e3 * (cores - by_column(idle.cores)[column]) / per_s if per_s else 0.0
    return found


def _has_final_voters(cluster: Cluster) -> bool:
    """All founders vote at first."""
    voting = cluster.status()["voting"]
    return not voting["limit"] or len(voting["voters"]) <= voting["limit"]


def _throttled(cluster: Cluster, cores: float) -> ExitStack:
    with ExitStack() as quotas:
        for name in cluster.names:
            quotas.enter_context(cgroups.cpu_quota(cluster.pid(name), cores))
        return quotas.pop_all()


def measure(
    cluster: Cluster,
    workload: Workload,
    running: AbstractContextManager[Load],
    idle: Usage,
    options: argparse.Namespace,
) -> dict[str, Any]:
    """Times one workload. The quotas end before it does, so that its last transfers finish quickly."""
    with _throttled(cluster, options.cores) as quotas, running as load:
        time.sleep(WARM_UP_S)
        load.await_progress(workload.sessions, MAX_WARM_UP_S)
        began = time.monotonic()
        busy = usage_during(cluster, options.seconds * (1 if workload.size else MIX_FACTOR))
        per_s = load.per_s(began, time.monotonic())
        quotas.close()
    for failure in sorted(set(load.failures)):
        print(f"warning: {failure}", file=sys.stderr)
    leader = cluster.leader()
    return {
        "workload": workload.name,
        "unit": workload.unit,
        "nodes": len(cluster.names),
        "sessions": workload.sessions,
        "failed_sessions": len(load.failures),
        "leader": leader,
        **figures(per_s, busy, idle, leader, options.cores),
        "cores": busy.cores,
        "idle_cores": idle.cores,
    }


def one_round(release: str, nodes: int, options: argparse.Namespace) -> Iterator[dict[str, Any]]:
    """Starts a cluster, and yields the result of each workload on it. The set-up runs without quotas."""
    workloads = [
        replace(workload, sessions=options.sessions or workload.sessions)
        for workload in WORKLOADS
        if workload.name.startswith(tuple(options.only))
    ]
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=options.dir))).absolute()
        cluster = stack.enter_context(
            servers.dev_cluster(
                folder / "cluster", nodes, release=release, workers=1, settings=() if release else options.set
            )
        )
        stack.callback(cluster.destroy)
        wait_for("the choice of voters", lambda: _has_final_voters(cluster))
        time.sleep(WARM_UP_S)
        idle = usage_during(cluster, IDLE_S)
        clients = stack.enter_context(ExitStack())
        sessions = Sessions(servers.server_of(cluster), clients)
        for workload in workloads:
            if workload.unit == "MB":
                with sessions.transferring(workload) as first_files:  # the members' workers connect to each other
                    first_files.await_progress(1, MAX_WARM_UP_S)
            if workload.size:
                running = sessions.transferring(workload)
            else:
                clients.close()
                running = visiting(stack.enter_context(prepared_site(cluster)), workload)
            yield {"version": version_of(release), **measure(cluster, workload, running, idle, options)}


def version_of(release: str) -> str:
    """Returns the name under which a commit's results are shown."""
    return {"": __version__, LATEST: LATEST_VERSION}.get(release, release)


def summarize(results: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Returns the medians of the rounds, by workload. The first round must begin with each version's smallest size."""
    names = ("workload", "unit", "version", "nodes", "sessions")
    grouped = defaultdict(list)
    for result in results:
        grouped[tuple(result[name] for name in names)].append(result)
    rows = []
    smallest = dict[tuple[str, str], float]()
    for key, rounds in grouped.items():
        row = dict(zip(names, key, strict=True))
        row |= {name: statistics.median(one[name] for one in rounds) for name in MEDIANS}
        base = smallest.setdefault((row["workload"], row["version"]), row["per_s"])
        rows.append(
            {
                **row,
                "gain": row["per_s"] / base if base else 0.0,
                "failed_sessions": sum(one["failed_sessions"] for one in rounds),
            }
        )
    return [row for workload in WORKLOADS for row in rows if row["workload"] == workload.name]


def print_header(title: str) -> None:
    """Prints the names of the columns."""
    print(
        f"\n{title:16}{'version':>9}{'nodes':>6}{'per s':>7}{'gain':>6}",
        *(f"{name:>13}" for name in CPU_COLUMNS),
        f"{'quota':>10} machine",
        file=sys.stderr,
    )


def print_row(row: dict[str, Any]) -> None:
    """Prints the figures of one round, or their medians."""
    gain = f"{row['gain']:.2f}" if "gain" in row else ""
    print(
        f"{row['workload']:16}{row['version']:>9}{row['nodes']:6}{row['per_s']:7.1f}{gain:>6}",
        *(f"{row[f'{name}_ms']:.2f} ({row[f'{name}_net_ms']:.2f})".rjust(13) for name in CPU_COLUMNS),
        f"{row['busiest_quota']:5.0%}{row['mean_quota']:5.0%}{row['machine']:8.0%}",
        "not saturated" if row["busiest_quota"] < SATURATED else "",
        f"{row['failed_sessions']} sessions failed" if row["failed_sessions"] else "",
        file=sys.stderr,
    )


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--dir", type=Path, help="directory for the data, on a disk with 10 GB free")
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 5, 9], help="sizes of the cluster (default: 3 5 9)")
    parser.add_argument("--rounds", type=int, default=3, help="number of rounds")
    parser.add_argument("--seconds", type=float, default=10.0, help="how long each workload is timed; the mix, twice")
    parser.add_argument("--cores", type=float, help="CPU quota per node (default: 0.12 for nine nodes on two cores)")
    parser.add_argument("--sessions", type=int, help="sessions in total (default: 72, and 18 for large files)")
    parser.add_argument(
        "--only", choices=["small", "large", "site"], nargs="+", default=[""], help="run only these workloads"
    )
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="an option for this checkout")
    parser.add_argument(
        "--release",
        default=LATEST,
        metavar="COMMIT",
        help=f'the commit to compare with, or "" for none (default: version {LATEST_VERSION})',
    )
    parser.add_argument("--plot", type=Path, metavar="FILE", help="draw the throughput in this SVG file")


def run(options: argparse.Namespace) -> None:
    cgroups.require()
    sizes = sorted(set(options.nodes))
    options.cores = options.cores or min(1.0, MACHINE_SHARE * len(os.sched_getaffinity(0)) / sizes[-1])
    if options.cores < cgroups.MIN_CORES:
        raise SystemExit(
            f"a quota of {options.cores:.2f} cores is below the minimum of {cgroups.MIN_CORES}; "
            "use fewer --nodes or more --cores"
        )
    subjects = [("", nodes) for nodes in sizes]
    subjects += [(options.release, nodes) for nodes in sorted({sizes[0], sizes[-1]}) if options.release]
    results = []
    for number in range(options.rounds):
        print_header(f"round {number + 1} of {options.rounds}")
        first = number % len(subjects)
        for release, nodes in subjects[first:] + subjects[:first]:
            for result in one_round(release, nodes, options):
                results.append(result)
                print_row(result)
    rows = summarize(results)
    print_header("medians")
    for row in rows:
        print_row(row)
    print(json.dumps({"cores_per_node": options.cores, "rows": rows, "each_round": results}))
    if options.plot:
        options.plot.write_text(scaling_plot.svg(rows))
