"""Compares this checkout with a released version, and with OpenSSH's sshd on a local disk and on a GlusterFS mount.

Each row starts its own subjects, and measures them in many short rounds after one round of warm-up. This checkout and
the release do the same work directly after each other, and swap places in every round. The release runs on the same
Python, always with default settings.

The figures are medians. A ratio is this checkout's figure divided by the other's in the same round, as the geometric
mean of all rounds and with its 95% confidence interval. Rounds continue until the intervals of the rate and the CPU
time are within 5% of the ratio to the release, or to the peer if there is no release. A row that reaches --max-seconds
first says so. The intervals do not cover what stays constant during a row, such as a process's memory layout. To see
how much that is on your machine, compare a commit with itself: `--release HEAD`.

The client is OpenSSH's `sftp`, which logs in before timing starts and chooses its own cipher unless the row names one.
Every upload has unique content. A round transfers 160 small files in each direction, or 64 MiB of large
files. Small files are uploaded with fsync. Large files are not, which benefits only the peers, because raftmft always
syncs. In the rows `journaled` and `relaxed`, that is the value of `audit.opens`, and `reads.mode` is `leased`. In the
rows `direct`, that is the value of `replication.transport`. In a round of lftp or rclone, the client logs in and
uploads 200 small files in 20 directories. A round of `apply` adds 200 partners, each with one item of every kind.

These are the figures. CPU time is counted until the servers are quiet again, and includes their idle load:

  per s     files or MB per second
  CPU ms    CPU time of all server processes, per file or per MB; milliseconds per MB equal seconds per GB
  node ms   the same for the busiest node process, without its workers
  main %    the share of all node processes in the CPU time
  entries   Raft log entries per file
  waiting   CPU usage of a subject during the turns of the others, in percent of a core: idle load and deferred work

The GlusterFS rows require root. As root, GlusterFS, lftp and rclone are installed if a selected row needs them.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Any

from bench.common import servers
from bench.common.processes import total_cpu_s
from bench.common.ratios import Ratio, order_of, paired_ratio
from bench.common.servers import Server
from bench.raft.members import Handle, stop, three_members
from bench.transfer import compare_plot, workloads
from bench.transfer.workloads import Figure, Round, Workload, large_files, small_files
from tests.support.cluster.released import LATEST, LATEST_VERSION

GCM = "aes128-gcm@openssh.com"
NODES = {"1 node": 1, "3 nodes": 3}
COLUMNS = {
    "per_s": "per s",
    "cpu_ms": "CPU ms",
    "node_cpu_ms": "node ms",
    "main_percent": "main %",
    "entries": "entries",
}
MIN_ROUNDS = 10
WITHIN_PERCENT = 5
DIRECT = [("replication.transport", "direct")]


@dataclass(frozen=True, slots=True)
class Row:
    """A workload. `settings` are cluster options for this checkout. --headline selects the rows with `is_headline`."""

    name: str
    workload: Workload
    is_headline: bool = False
    settings: Sequence[tuple[str, str]] = ()


@dataclass(frozen=True, slots=True)
class Table:
    """The rows that are measured on one setup of raftmft and on its peer, if it has one."""

    subject: str
    peer: str
    rows: Sequence[Row]
    has_release: bool = True

    def name_of(self, row: Row) -> str:
        """Returns the name that --only is matched against."""
        return f"{self.subject}, {self.peer}: {row.name}" if self.peer else f"{self.subject}: {row.name}"


TABLES = [
    Table(
        "3 nodes",
        "gluster",
        [
            Row("idle", workloads.idle),
            Row("4 KiB x1", partial(small_files, count=1), is_headline=True),
            Row("4 KiB x8", partial(small_files, count=8), is_headline=True),
            Row(
                "journaled x8",
                partial(small_files, count=8, uploads=False),
                is_headline=True,
                settings=[("reads.mode", "leased"), ("audit.opens", "journaled")],
            ),
            Row(
                "relaxed x8",
                partial(small_files, count=8, uploads=False),
                settings=[("reads.mode", "leased"), ("audit.opens", "relaxed")],
            ),
            Row("large x1", partial(large_files, count=1), is_headline=True),
            Row("large x8", partial(large_files, count=8), is_headline=True),
            Row("direct x1", partial(large_files, count=1), settings=DIRECT),
            Row("direct x8", partial(large_files, count=8), settings=DIRECT),
        ],
    ),
    Table(
        "1 node",
        "sshd",
        [
            Row("4 KiB x8", partial(small_files, count=8), is_headline=True),
            Row("ls", workloads.listing),
            Row("first 4 KiB", workloads.first_bytes),
            Row("large x1", partial(large_files, count=1), is_headline=True),
            Row("GCM x1", partial(large_files, count=1, cipher=GCM), is_headline=True),
            Row("GCM x8", partial(large_files, count=8, cipher=GCM)),
        ],
    ),
    Table("3 nodes", "sshd", [Row("lftp mirror", workloads.mirror), Row("rclone sync", workloads.sync)]),
    Table("3 nodes", "", [Row("apply", workloads.apply)]),
    Table("program", "", [Row("import", workloads.imports)]),
    Table("3 members", "floor", [Row("one at a time", workloads.commits)], has_release=False),
]


@contextmanager
def _members(folder: Path) -> Iterator[list[Handle]]:
    folder.mkdir()
    members = three_members(folder)
    try:
        yield members
    finally:
        stop(members)


@contextmanager
def _folder(folder: Path) -> Iterator[Path]:
    folder.mkdir()
    yield folder


def started(name: str, folder: Path, release: str = "") -> AbstractContextManager[Any]:
    """Returns the context in which the subject with this name runs."""
    if name in NODES:
        return servers.raftmft(folder, NODES[name], release)
    if name == "program":
        return nullcontext(servers.install(folder, release))
    others: dict[str, Any] = {"sshd": servers.sshd, "gluster": servers.gluster, "3 members": _members, "floor": _folder}
    return others[name](folder)


class Rounds:
    """The figures of a row so far. The keys of the arguments are "ours", then "release" and "theirs" if present."""

    def __init__(self, subjects: dict[str, Any], steps: dict[str, Round]) -> None:
        self._servers = {side: subject for side, subject in subjects.items() if isinstance(subject, Server)}
        self._steps = steps
        self._sides = list(steps)
        self._figures: dict[str, dict[str, list[Figure]]] = defaultdict(lambda: defaultdict(list))
        self._waiting_cpu_s: dict[str, float] = defaultdict(float)
        self._waiting_s: dict[str, float] = defaultdict(float)
        self.count = 0

    def run_one(self) -> None:
        """Runs each step on all subjects before the next step, so that the figures of a ratio are close in time."""
        for side, server in self._servers.items():
            if servers.restore_leader(server):
                print(f"warning: the leader of {side!r} changed before round {self.count + 1}", file=sys.stderr)
        for number in range(len(self._steps["ours"])):
            for side in order_of(self._sides, self.count):
                with self._others_waiting(side):
                    figures = self._steps[side][number]()
                for what, figure in figures.items():
                    self._figures[what][side].append(figure)
        self.count += 1

    @contextmanager
    def _others_waiting(self, side: str) -> Iterator[None]:
        before_s = {other: total_cpu_s(server.pids) for other, server in self._servers.items() if other != side}
        began = time.perf_counter()
        yield
        for other, used_s in before_s.items():
            self._waiting_cpu_s[other] += total_cpu_s(self._servers[other].pids) - used_s
            self._waiting_s[other] += time.perf_counter() - began

    def _ratios(self, what: str, side: str) -> dict[str, Ratio]:
        ours, theirs = (zip(*self._figures[what][one], strict=True) for one in ("ours", side))
        ratios = zip(Figure._fields, map(paired_ratio, ours, theirs, strict=True), strict=True)
        return {column: ratio for column, ratio in ratios if ratio}

    def _is_precise(self, what: str) -> bool:
        ratios = self._ratios(what, self._sides[1]) if len(self._sides) > 1 else {}
        return all(ratios[column].is_within(WITHIN_PERCENT) for column in ("per_s", "cpu_ms") if column in ratios)

    def are_enough(self, wanted: int | None, deadline: float) -> bool:
        """Returns whether the row can end. Unless a number is wanted, it is even, so both orders weigh the same."""
        if wanted:
            return self.count >= wanted
        if self.count < MIN_ROUNDS or self.count % 2:
            return False
        return time.monotonic() >= deadline or all(map(self._is_precise, self._figures))

    def results(self) -> Iterator[dict[str, Any]]:
        """Yields the medians, the ratios and the rounds of each operation."""
        waiting = {side: self._waiting_cpu_s[side] / seconds for side, seconds in self._waiting_s.items()}
        for what, each in self._figures.items():
            medians = {side: Figure(*map(statistics.median, zip(*each[side], strict=True))) for side in each}
            yield {
                "what": what,
                **{side: median._asdict() for side, median in medians.items()},
                "ratios": {side: self._ratios(what, side) for side in self._sides[1:]},
                "rounds": self.count,
                "is_precise": self._is_precise(what),
                "waiting": waiting,
                "waiting_cores": sum(waiting.values()) * (len(self._sides) - 1) / len(self._sides),
                "each_round": each,
            }


def measure(row: Row, subjects: dict[str, Any], options: argparse.Namespace) -> Iterator[dict[str, Any]]:
    """Returns the results of a row. The client's local files are kept in memory."""
    for key, value in row.settings:
        subjects["ours"].cluster.run("config", "set", key, value)
        subjects["ours"].cluster.settle()
    with ExitStack() as stack:
        steps = {}
        for side, subject in subjects.items():
            local = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm")))
            steps[side] = stack.enter_context(row.workload(subject, local, options.scale))
        Rounds(subjects, steps).run_one()  # the warm-up
        rounds = Rounds(subjects, steps)
        deadline = time.monotonic() + options.max_seconds
        while not rounds.are_enough(options.rounds, deadline):
            rounds.run_one()
    return rounds.results()


def print_header(table: Table) -> None:
    """Prints the names of the columns."""
    others = "".join(f"{name:>10}  {'ratio (95% interval)':24}" for name in ("release", table.peer) if name)
    print(f"\n{table.subject:12}{'ours':>10}{others}".rstrip(), file=sys.stderr)


def print_result(result: dict[str, Any]) -> None:
    """Prints the medians and ratios of one operation. A figure that a subject does not have is shown as a dash."""
    remark = "" if result["is_precise"] else f", NOT within {WITHIN_PERCENT}%"
    if result["waiting"]:
        remark += "; waiting: " + ", ".join(f"{side} {cores:.0%}" for side, cores in sorted(result["waiting"].items()))
    print(f"{result['row']}: {result['what']} ({result['rounds']} rounds{remark})", file=sys.stderr)
    for column, label in COLUMNS.items():
        line = f"  {label:10}{result['ours'][column]:10.2f}"
        for side in ("release", "theirs"):
            ratio = result["ratios"].get(side, {}).get(column)
            line += f"{result[side][column]:10.2f}  {ratio!s:24}" if ratio else f"{'-':>10}{'':26}"
        if result["ours"][column]:
            print(line.rstrip(), file=sys.stderr)


def row_names() -> list[str]:
    """Returns the names of all rows, with a mark on the headline rows."""
    return [table.name_of(row) + " *" * row.is_headline for table in TABLES for row in table.rows]


def require(program: str, package: str) -> None:
    """Installs the Debian package if the program is missing. Without root, exits and names the package instead."""
    if shutil.which(program, path=f"{os.environ['PATH']}:/usr/sbin"):
        return
    if os.getuid() != 0:
        raise SystemExit(f"{program} is missing: install {package}, or select other rows with --only")
    print(f"installing: {package}", file=sys.stderr)
    for arguments in (["update"], ["install", "-y", "--no-install-recommends", package]):
        subprocess.run(
            ["apt-get", "-qq", *arguments],
            env={**os.environ, "DEBIAN_FRONTEND": "noninteractive"},
            stdout=subprocess.DEVNULL,
            check=True,
        )


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.epilog = "\n  ".join(["rows (x8 means eight concurrent sessions; * marks the headline rows):", *row_names()])
    parser.add_argument("--dir", type=Path, help="directory for the data, on a real disk with 30 GB free")
    parser.add_argument("--rounds", type=int, help="run exactly this many rounds, whatever the intervals are")
    parser.add_argument(
        "--max-seconds",
        type=float,
        help=f"end a row's rounds after this time, but not before round {MIN_ROUNDS} (default: 60, or 600 with --only)",
    )
    parser.add_argument("--no-peer", action="store_true", help="compare only with the release")
    parser.add_argument("--headline", action="store_true", help="run only the headline rows, in about ten minutes")
    parser.add_argument(
        "--only",
        nargs="+",
        default=[""],
        metavar="WORDS",
        help='run only rows that contain one of these, such as "sshd: ls"',
    )
    parser.add_argument("--scale", type=float, default=1.0, help="multiplier for the number and size of files")
    parser.add_argument(
        "--release",
        default=LATEST,
        metavar="COMMIT",
        help=f'the commit to compare with, or "" for none (default: version {LATEST_VERSION})',
    )
    parser.add_argument(
        "--log",
        type=Path,
        default=Path(os.devnull),
        metavar="FILE",
        help="append each result to this file as a line of JSON, as soon as it is complete",
    )
    parser.add_argument("--plot", type=Path, metavar="FILE", help="draw the headline rows in this SVG file")


def run_row(table: Table, row: Row, options: argparse.Namespace) -> Iterator[dict[str, Any]]:
    """Yields the results of a row. It gets new subjects, because an earlier row's load would cause relayed sessions."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=options.dir))).absolute()
        subjects = {"ours": stack.enter_context(started(table.subject, folder / "ours"))}
        if table.has_release and options.release:
            subjects["release"] = stack.enter_context(started(table.subject, folder / "release", options.release))
        if table.peer and not options.no_peer:
            subjects["theirs"] = stack.enter_context(started(table.peer, folder / "peer"))
        for result in measure(row, subjects, options):
            yield {"subject": table.subject, "peer": table.peer, "row": row.name, **result}


def run(options: argparse.Namespace) -> None:
    def is_selected(table: Table, row: Row) -> bool:
        return (row.is_headline or not options.headline) and any(words in table.name_of(row) for words in options.only)

    if options.max_seconds is None:
        options.max_seconds = 60 if options.only == [""] else 600
    selection = [(table, rows) for table in TABLES if (rows := [row for row in table.rows if is_selected(table, row)])]
    if not selection:
        print("No row matches the selection. The rows are:", *row_names(), sep="\n  ", file=sys.stderr)
        raise SystemExit(2)
    if not options.no_peer and any(table.peer == "gluster" for table, _ in selection):
        require("glusterd", package="glusterfs-server")
    for workload, client in ((workloads.mirror, "lftp"), (workloads.sync, "rclone")):
        if any(row.workload is workload for _, rows in selection for row in rows):
            require(client, package=client)
    results = []
    with open(options.log, "a") as log:
        for table, rows in selection:
            print_header(table)
            for result in chain.from_iterable(run_row(table, row, options) for row in rows):
                results.append(result)
                print_result(result)
                print(json.dumps(result), file=log, flush=True)
    if options.plot:
        options.plot.write_text(compare_plot.svg(results))
    rounds = max(result["rounds"] for result in results)
    print(json.dumps({"rounds": rounds, "scale": options.scale, "release": options.release, "rows": results}))
