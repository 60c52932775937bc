"""Compares this checkout with a released version, and with OpenSSH's sshd on a local disk and on a GlusterFS mount.

Each row is measured on its subjects in rounds of rotating order, and the figures are medians. Only the subjects of the
current table are running. The release runs on the same Python, always with default settings.

The client is OpenSSH's `sftp`, which logs in before timing starts and chooses its own cipher unless the row names one.
Every upload has unique content. A round transfers small files for about 1.5 s in each direction, or 128 MiB of large
files. Small files are uploaded with fsync. Large files are not, which benefits only the peers, because raftmft always
syncs. In the rows `journaled` and `relaxed`, that is the value of `audit.opens`, and `reads.mode` is `leased`. In the
rows `direct`, that is the value of `replication.transport`.

Each figure is followed by that of the release and of the peer, with the ratio of this checkout's figure to theirs:

  per s     files or MB per second
  CPU ms    CPU time of all server processes, per file or per MB; milliseconds per MB equal seconds per GB
  node ms   the same for the busiest node process, without its workers
  main %    the share of all node processes in the CPU time
  waiting   CPU usage of the subjects that were waiting for their turn, in percent of a core

The GlusterFS rows require root. As root, GlusterFS and lftp are installed if a selected row needs them.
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
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from bench.common import servers
from bench.common.servers import Server
from bench.raft.members import Handle, stop, three_members
from bench.transfer import workloads
from bench.transfer.workloads import Figure, Figures, Workload, large_files, small_files
from raftmft.bench.cpu import cpu_s
from tests.support.cluster.released import LATEST, VERSIONS

GCM = "aes128-gcm@openssh.com"
NODES = {"1 node": 1, "3 nodes": 3}
COLUMNS = {"per_s": "per s", "cpu_ms": "CPU ms", "node_cpu_ms": "node ms", "main_percent": "main %"}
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
    """The rows that are measured on one setup of raftmft and on its peer."""

    subject: str
    peer: str
    rows: Sequence[Row]
    has_release: bool = True

    def name_of(self, row: Row) -> str:
        """Returns the name that --only is matched against."""
        return f"{self.subject}, {self.peer}: {row.name}"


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
                partial(small_files, count=8, ways=["get"]),
                is_headline=True,
                settings=[("reads.mode", "leased"), ("audit.opens", "journaled")],
            ),
            Row(
                "relaxed x8",
                partial(small_files, count=8, ways=["get"]),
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
    Table("3 nodes", "sshd", [Row("lftp mirror", workloads.mirror)]),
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
    others: dict[str, Any] = {"sshd": servers.sshd, "gluster": servers.gluster, "3 members": _members, "floor": _folder}
    return others[name](folder)


@contextmanager
def configured(server: Server, settings: Sequence[tuple[str, str]]) -> Iterator[None]:
    """Sets cluster options for the duration of the block."""

    def apply(values: Sequence[tuple[str, str]]) -> None:
        for key, value in values:
            cluster.run("config", "set", key, value)
        cluster.settle()

    cluster = server.cluster
    assert cluster is not None
    previous = [(key, cluster.run("config", "get", key).stdout.decode().strip()) for key, _ in settings]
    apply(settings)
    yield
    apply(previous)


def measure(row: Row, subjects: dict[str, Any], rounds: int, scale: float) -> Iterator[dict[str, Any]]:
    """Yields the medians and the rounds of each operation of a row. The client's local files are kept in memory."""
    sides = list(subjects)
    waiting = list[float]()
    seen: dict[str, list[Figures]] = defaultdict(list)
    with ExitStack() as stack:
        if row.settings:
            stack.enter_context(configured(subjects["ours"], row.settings))
        one_round = {}
        for side, subject in subjects.items():
            local = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm")))
            one_round[side] = stack.enter_context(row.workload(subject, local, scale))
        for number in range(rounds):
            first = number % len(sides)
            for side in sides[first:] + sides[:first]:
                others = [
                    pid
                    for other, subject in subjects.items()
                    if other != side and isinstance(subject, Server)
                    for pid in subject.pids
                ]
                others_s = cpu_s(others)
                began = time.perf_counter()
                seen[side].append(one_round[side]())
                waiting.append((cpu_s(others) - others_s) / (time.perf_counter() - began))
    for what in seen["ours"][0]:
        each = {side: [figures[what] for figures in seen[side]] for side in sides}
        medians = {side: Figure(*map(statistics.median, zip(*each[side], strict=True)))._asdict() for side in sides}
        yield {"row": row.name, "what": what, **medians, "waiting_cores": statistics.mean(waiting), "each_round": each}


def print_header(table: Table) -> None:
    """Prints the names of the columns."""
    columns = "".join(f"{label:>11}{'release':>8}{'times':>6}{'peer':>8}{'times':>6}" for label in COLUMNS.values())
    print(f"\n{f'{table.subject} vs. {table.peer}':26}{columns}{'waiting':>9}", file=sys.stderr)


def print_result(result: dict[str, Any]) -> None:
    """Prints the medians and ratios of one operation. A figure that a subject does not have is shown as a dash."""
    line = f"{result['row']}: {result['what']}".ljust(26)
    for column in COLUMNS:
        ours = result["ours"][column]
        decimals = 2 if column.endswith("_ms") else 0
        line += f"{ours:11.{decimals}f}" if ours else f"{'-':>11}"
        for side in ("release", "theirs"):
            other = result[side][column] if side in result else 0
            line += f"{other:8.{decimals}f}{ours / other:6.2f}" if other else f"{'-':>8}{'-':>6}"
    print(f"{line}{result['waiting_cores']:9.0%}", file=sys.stderr)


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
    parser.add_argument("--rounds", type=int, default=5, help="number of rounds")
    parser.add_argument("--headline", action="store_true", help="run only the headline rows, in about eight minutes")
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
        help=f'the commit to compare with, or "" for none (default: version {VERSIONS[LATEST]})',
    )
    parser.add_argument(
        "--log",
        type=Path,
        default=Path(os.devnull),
        metavar="FILE",
        help="append each result to this file as a line of JSON, as soon as it is complete",
    )


def run_table(table: Table, rows: list[Row], options: argparse.Namespace) -> Iterator[dict[str, Any]]:
    """Starts the subjects of a table, and yields the results of these rows."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=options.dir))).absolute()
        subjects = {"ours": stack.enter_context(started(table.subject, folder / "ours"))}
        if table.has_release and options.release:
            subjects["release"] = stack.enter_context(started(table.subject, folder / "release", options.release))
        subjects["theirs"] = stack.enter_context(started(table.peer, folder / "peer"))
        for row in rows:
            for result in measure(row, subjects, options.rounds, options.scale):
                yield {"subject": table.subject, "peer": table.peer, **result}


def run(options: argparse.Namespace) -> None:
    def is_selected(table: Table, row: Row) -> bool:
        return (row.is_headline or not options.headline) and any(words in table.name_of(row) for words in options.only)

    selection = [(table, rows) for table in TABLES if (rows := [row for row in table.rows if is_selected(table, row)])]
    if not selection:
        print("No row matches the selection. The rows are:", *row_names(), sep="\n  ", file=sys.stderr)
        raise SystemExit(2)
    if any(table.peer == "gluster" for table, _ in selection):
        require("glusterd", package="glusterfs-server")
    if any(row.workload is workloads.mirror for _, rows in selection for row in rows):
        require("lftp", package="lftp")
    results = []
    with open(options.log, "a") as log:
        for table, rows in selection:
            print_header(table)
            for result in run_table(table, rows, options):
                results.append(result)
                print_result(result)
                print(json.dumps(result), file=log, flush=True)
    print(json.dumps({"rounds": options.rounds, "scale": options.scale, "release": options.release, "rows": results}))
