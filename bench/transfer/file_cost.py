"""Counts what a 4 KiB file, or a MiB of a large file, costs a cluster, in figures that depend little on the machine.

OpenSSH's `sftp` uploads files with unique content to a new dev cluster, downloads them and deletes them. The first
session uses a follower. Logins are not counted. Work that the cluster defers until shortly after a transfer is counted,
and what the idle cluster spends in the same time is subtracted. All figures are per file, or per MiB with --mib:

  calls     calls of Python functions in all threads; resuming a generator or a coroutine counts as a call
  C calls   calls from Python to functions that are written in C
  all calls the sum of both, which cProfile reports as "function calls"
  messages  sends on sockets, including a worker's replies to the client
  sleeps    voluntary context switches of all threads
  CPU ms    CPU time of all threads
  entries   Raft log entries
  barriers  read barriers, of which concurrent ones share a round of messages
  requests  requests between a worker and its node

Sleeps, CPU time and entries are measured in a first pass. Calls and messages are counted in a second pass, under a
profiler that the benchmark injects. Concurrent sessions share batches, so their figures depend on timing.
"""

from __future__ import annotations

import argparse
import filecmp
import json
import os
import re
import signal
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

from bench.common import processes, servers
from bench.common.sftp import MIB, Sftp, relayed, run_together, sessions, write_new
from tests.support.cluster.harness import Cluster, wait_for

CALL_COUNTER = Path(servers.__file__).with_name("call_counter")
SIZE = 4096
WARM_UP_FILES = 16
DEFERRED_S = {"put": 2.5, "get": 1.0, "rm": 1.0}
"""How long deferred work is awaited. The repairer checks new files after 2 s, and reads are recorded within 0.5 s."""
COLUMNS = {
    "calls": "calls",
    "c_calls": "C calls",
    "all_calls": "all calls",
    "messages": "messages",
    "sleeps": "sleeps",
    "cpu_ms": "CPU ms",
}
_COUNTED = {
    "barriers": r"raftmft/node/(?:runtime/)?epoch\.py:\d+ Epoch\.read_then",
    "requests": r"raftmft/wire/link\.py:\d+ request",
}
_SOCKET_SEND = re.compile(r"<method 'send\w*' of '_socket\.socket' objects>")
_PATH_PREFIX = re.compile(r"^/.*/(site-packages/|python3\.\d+/|(?=raftmft/))")

Counts = dict[tuple[str, str, str], float]
"""Maps (process, column, function) to a count. The function is "" for what the kernel counts."""


@dataclass(frozen=True, slots=True)
class Process:
    """A process of the cluster. Its `kind` is "leader", "follower", "worker" or "helper"."""

    pid: int
    name: str
    kind: str


def processes_of(cluster: Cluster) -> list[Process]:
    """Returns the nodes' processes and their descendants."""
    found = []
    leader = cluster.leader()
    for node in cluster.names:
        pid, *children = processes.family(cluster.pid(node))
        kind = "leader" if node == leader else "follower"
        found.append(Process(pid, f"{node} {kind}", kind))
        for number, child in enumerate(children, 1):
            kind = "worker" if "--link-fd" in processes.command_line(child) else "helper"
            found.append(Process(child, f"{node} {kind} {number}", kind))
    return found


def kernel_counts(running: list[Process]) -> Counts:
    """Returns the sleeps and the CPU time so far."""
    return {
        (process.name, column, ""): read(process.pid)
        for process in running
        for column, read in (("sleeps", processes.sleeps), ("cpu_ms", processes.cpu_ms))
    }


def call_counts(running: list[Process], reports: Path) -> Counts:
    """Returns the calls and messages so far. The first use starts the profilers."""
    counted = [process for process in running if (reports / f"{process.pid}.ready").exists()]
    for process in counted:
        os.kill(process.pid, signal.SIGUSR2)
    counts: Counts = defaultdict(float)
    for process in counted:
        path = reports / f"{process.pid}.json"
        wait_for(f"the counts of {process.name}", path.exists)
        report = json.loads(path.read_text())
        path.unlink()
        for column, functions in (("calls", report["python"]), ("c_calls", report["c"])):
            for function, count in functions.items():
                counts[process.name, column, _PATH_PREFIX.sub("", function)] += count
        counts[process.name, "all_calls", ""] = sum(report["python"].values()) + sum(report["c"].values())
        messages = sum(count for function, count in report["c"].items() if _SOCKET_SEND.fullmatch(function))
        if process.kind == "worker":  # uvloop sends with write(2), in C code that the profiler does not see
            messages += processes.main_thread_writes(process.pid)
        counts[process.name, "messages", ""] = messages
    return counts


def counted_during(work: Callable[[], object], read: Callable[[], Counts]) -> tuple[Counts, float]:
    """Returns how much each count grew during the work, and the seconds that passed."""
    before = read()
    began = time.monotonic()
    work()
    elapsed_s = time.monotonic() - began
    return {key: count - before.get(key, 0) for key, count in read().items()}, elapsed_s


class Transfers:
    """Uploads, downloads and deletes sets of new files in open sessions."""

    def __init__(self, opened: list[Sftp], local: Path, put: str, mib: int) -> None:
        self._mib = mib
        self._opened = opened
        self._local = local
        self._commands = {"put": put + " {0}", "get": "get {0} {0}.back", "rm": "rm {0}"}
        self._names: list[list[str]] = []
        self._sets = 0

    def prepare(self, files: int) -> int:
        """Creates about this many local files, and returns their number, or their MiB if they are large."""
        self._sets += 1
        each = max(1, files // len(self._opened))
        self._names = [
            [f"{self._sets}-{session}-{number}" for number in range(each)] for session in range(len(self._opened))
        ]
        for name in sum(self._names, []):
            write_new(self._local / name, self._mib * MIB or SIZE)
        return each * len(self._opened) * (self._mib or 1)

    def run(self, way: str) -> None:
        """Transfers the files, and waits for the work that the cluster defers."""
        run_together(self._opened, [[self._commands[way].format(name) for name in own] for own in self._names])
        time.sleep(DEFERRED_S[way])

    def verify(self) -> None:
        """Exits unless every download equals its upload."""
        if not all(
            filecmp.cmp(self._local / name, self._local / f"{name}.back", shallow=False)
            for name in sum(self._names, [])
        ):
            raise SystemExit("a downloaded file differs from the uploaded one")


def one_pass(
    cluster: Cluster, transfers: Transfers, options: argparse.Namespace, read: Callable[[], Counts]
) -> dict[str, Counts]:
    """Returns the counts per file or MiB of "put", "get" and "rm", and the counts per second of "idle"."""

    def commit_index() -> int:
        return int(cluster.status(leader)["commit_index"])

    leader = cluster.leader()
    units = transfers.prepare(options.files or (2 if options.mib else 200))
    idle, idle_s = counted_during(partial(time.sleep, options.idle_s), read)
    found = {"idle": {key: count / idle_s for key, count in idle.items()}}
    for way in DEFERRED_S:
        first_index = commit_index()
        counts, elapsed_s = counted_during(partial(transfers.run, way), read)
        found[way] = {key: (count - found["idle"].get(key, 0) * elapsed_s) / units for key, count in counts.items()}
        found[way]["", "entries", ""] = (commit_index() - first_index) / units
    transfers.verify()
    return found


def sums(counts: Counts, process: str | None = None) -> dict[str, float]:
    """Returns the sum of each column, for one process or for all."""
    return {
        column: round(
            sum(
                count
                for (name, its_column, _), count in counts.items()
                if its_column == column and process in (None, name)
            ),
            2,
        )
        for column in COLUMNS
    }


def print_table(title: str, rows: dict[str, dict[str, float]]) -> None:
    """Prints one line for each row."""
    print(f"\n{title}\n{'':18}" + "".join(f"{label:>10}" for label in COLUMNS.values()), file=sys.stderr)
    for name, row in rows.items():
        cells = (f"{row[column]:z10.{0 if 'calls' in column else 2}f}" for column in COLUMNS)
        print(f"{name:18}{''.join(cells)}", file=sys.stderr)


def print_profile(counts: Counts, running: list[Process], length: int) -> None:
    """Prints the modules and functions with the most calls per file, summed over the processes of each kind."""
    kinds = {process.name: process.kind for process in running}
    lists: dict[tuple[str, str], Counter[str]] = defaultdict(Counter)
    for (name, column, function), count in counts.items():
        if column == "calls":
            lists[kinds[name], "modules"].update({function.partition(":")[0]: count})
        if function:
            lists[kinds[name], "Python functions" if column == "calls" else "C functions"].update({function: count})
    for (kind, what), calls in sorted(lists.items()):
        print(f"\n  {what} of all {kind} processes", file=sys.stderr)
        for function, count in calls.most_common(length):
            print(f"  {count:z9.1f}  {function}", file=sys.stderr)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--dir", type=Path, help="directory for the data")
    parser.add_argument("--nodes", type=int, default=3, help="number of nodes")
    parser.add_argument("--sessions", type=int, default=1, help="number of concurrent sessions")
    parser.add_argument("--files", type=int, help="number of files in each pass (default: 200, or 2 with --mib)")
    parser.add_argument("--mib", type=int, default=0, help="transfer files of this size, and count per MiB")
    parser.add_argument("--idle-s", type=float, default=2, help="how long the idle cluster is measured in each pass")
    parser.add_argument(
        "--set",
        action="append",
        default=[],
        metavar="KEY=VALUE",
        dest="settings",
        help="set a cluster option; may be repeated",
    )
    parser.add_argument("--fsync", action="store_true", help="upload with `put -f`")
    parser.add_argument("--release", default="", metavar="COMMIT", help="measure this commit instead of the checkout")
    parser.add_argument(
        "--profile",
        type=int,
        default=0,
        metavar="N",
        help="print the N modules and functions with the most calls, for each kind of process",
    )


def measure(cluster: Cluster, reports: Path, options: argparse.Namespace) -> dict[str, Any]:
    """Runs both passes, prints the tables and returns the result document."""
    server = servers.server_of(cluster)
    with (
        tempfile.TemporaryDirectory(dir="/dev/shm") as local,
        sessions(server, options.sessions, Path(local)) as opened,
    ):
        transfers = Transfers(opened, Path(local), "put -f" if options.fsync else "put", options.mib)
        transfers.prepare(1 if options.mib else WARM_UP_FILES)
        for way in DEFERRED_S:
            transfers.run(way)
        running = processes_of(cluster)
        relayed_sessions = relayed(server)
        leader = cluster.leader()
        timed = one_pass(cluster, transfers, options, partial(kernel_counts, running))
        profiled = one_pass(cluster, transfers, options, partial(call_counts, running, reports))
    if cluster.leader() != leader:
        print("warning: the leader changed during the measurement", file=sys.stderr)
    idle = profiled["idle"] | timed["idle"]
    each_idle = {process.name: sums(idle, process.name) for process in running}
    print_table("idle, per second", {**each_idle, "total": sums(idle)})
    rows = []
    for way in DEFERRED_S:
        counts = profiled[way] | timed[way]
        each = {process.name: sums(counts, process.name) for process in running}
        unit = f"MiB of {way}" if options.mib else way
        entries = counts["", "entries", ""]
        waits = {
            name: round(sum(count for key, count in counts.items() if re.fullmatch(function, key[2])), 2)
            for name, function in _COUNTED.items()
        }
        print_table(
            f"per {unit}: {entries:.2f} Raft entries, {waits['barriers']:z.2f} barriers, "
            f"{waits['requests']:z.2f} requests, {relayed_sessions} of {options.sessions} sessions relayed",
            {**each, "total": sums(counts)},
        )
        if options.profile:
            print_profile(counts, running, options.profile)
        rows.append({"way": way, "entries": entries, **waits, **sums(counts), "processes": each})
    return {
        "nodes": options.nodes,
        "sessions": options.sessions,
        "relayed": relayed_sessions,
        "rows": rows,
        "idle": {**sums(idle), "processes": each_idle},
    }


def run(options: argparse.Namespace) -> None:
    with tempfile.TemporaryDirectory(dir=options.dir) as folder:
        (reports := Path(folder, "calls").absolute()).mkdir()
        with (
            patch.dict(os.environ, BENCH_CALLS_DIR=str(reports)),
            servers.dev_cluster(
                reports.with_name("cluster"),
                options.nodes,
                release=options.release,
                settings=options.settings,
                search_path=[CALL_COUNTER],
            ) as cluster,
        ):
            print(json.dumps(measure(cluster, reports, options)))
