"""Measures the short visits of a site's partners, compared with a release and with OpenSSH's sshd.

Each partner has its own account and source address, and half of them use passwords. A visit connects, logs in, does
one thing and leaves: a poll lists the home, a put uploads a file (and renames it, with SFTP and FTPS), and a get lists,
downloads and deletes into the trash. The rule moves the file and calls a webhook. The parts are:

  kinds  Each kind of visit alone, with files of 4 KiB. Rows marked "first" have passwords that no node has seen, and
         the others passwords that were used recently. `of_key` compares the CPU time with that of a poll by key.
  mix    70% polls, 22% puts and 8% gets; 80% by SSH, and 10% each by FTPS and HTTPS. 60% of the files have 4 KiB,
         30% 100 KB, 8% 1 MB and 2% 10 MB. Each password has been used once before, and so on only one member.
  slow   One upload at 50 KB/s, and ten at once. `per_member` is the bytes that a member writes for each byte uploaded.
  rush   All partners poll a new server at the same moment, beside three uploads and three downloads. A client that is
         neither served nor denied retries once, after 5 to 15 seconds.

In `kinds` and `mix`, visits arrive at random with the average --rate, and latency counts from when a visit was due.
Figures are per visit, and sums over all members, except `entries` and the audit columns, which count one copy. CPU
times exclude the idle load; `node_cpu_ms` is the part of the main processes, and `client_ms` that of the generator.
`audit_bytes` is compressed as in a pack, so it is too high for a few visits. Terminating the pooled HTTPS sessions
after each row stands in for their logouts, which adds an entry and an admin request to each. `written_kb` counts pages
that become dirty, and each measurement begins with clean ones. Counting syncs needs a C compiler.

sshd needs root, and gets its accounts in a private mount namespace. It stores one copy, syncs nothing and has no rules
or trash. In `mix` and `rush`, it serves the visits of FTPS and HTTPS by SFTP.

For a short trial: --partners 20 --visits 2 --mix-visits 20 --slow-kb 100
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import json
import math
import resource
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from bench.tenants import site_extremes, site_servers
from bench.tenants.site_mix import (
    MIX,
    PASSWORD_POLL,
    PUT,
    Kind,
    Outcomes,
    Partner,
    Visit,
    make_partners,
    mix,
    partners_for,
    warm_up,
)
from bench.tenants.site_servers import Subject, commit_index, recorded_since
from tests.support.cluster.released import LATEST, LATEST_VERSION

PARTS = ["kinds", "mix", "slow", "rush"]
SUBJECTS = ["checkout", "release", "sshd"]
COSTS = (
    "cpu_ms",
    "of_key",
    "node_cpu_ms",
    "entries",
    "syncs",
    "written_kb",
    "audit_records",
    "audit_bytes",
    "log_bytes",
    "p50_ms",
    "p99_ms",
    "client_ms",
    "failed",
)
COLUMNS = {
    "kinds": COSTS,
    "mix": COSTS,
    "slow": ("per_member", "cpu_ms", "entries", "syncs"),
    "rush": ("at_once", "retried", "denied", "unserved", "transfers_cut", "seconds", "p50_ms", "p99_ms", "cpu_ms"),
}
IDLE_S = 3.0
AFTERMATH_S = 0.3
REGULARS = 3
MIX_ROUNDS = 3
Row = dict[str, Any]


@dataclass
class Meter:
    """Adds up what the visits of one row cost a subject. `idle` is its CPU time per second without clients."""

    subject: Subject
    idle: dict[str, float]
    outcomes: Outcomes = field(default_factory=Outcomes)
    totals: Counter[str] = field(default_factory=Counter)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Measures the block, and the logouts and rules that follow it."""
        cluster = self.subject.site.cluster
        self.subject.write_back()
        index = commit_index(cluster) if cluster else 0
        before = self.subject.counters()
        began = time.monotonic()
        client_began = time.process_time()
        yield
        self.totals["client_ms"] += 1000 * (time.process_time() - client_began)
        time.sleep(AFTERMATH_S)
        self.subject.site.finish()
        for key, value in self.subject.counters().items():
            self.totals[key] += value - before[key] - self.idle.get(key, 0) * (time.monotonic() - began)
        if cluster:
            self.totals.update(recorded_since(cluster, index))

    def visit(self, visits: Sequence[Visit], per_s: float) -> None:
        """Makes and measures visits."""
        with self.running():
            asyncio.run(self.outcomes.at_rate(self.subject.site, visits, per_s))

    def row(self, name: str, visits: int) -> Row:
        """Returns the figures per visit."""
        latencies = sorted(1000 * (ended - began) for began, ended in self.outcomes.spans)
        return {
            "name": name,
            "subject": self.subject.name,
            "visits": visits,
            **{key: total / visits for key, total in self.totals.items()},
            **{f"p{rank}_ms": latencies[math.ceil(len(latencies) * rank / 100) - 1] for rank in (50, 99) if latencies},
            "failed": self.outcomes.errors.total(),
            "errors": dict(self.outcomes.errors.most_common(5)),
        }


class Comparison:
    """Gives running subjects the same load in turn."""

    def __init__(self, subjects: list[Subject], options: argparse.Namespace) -> None:
        self._subjects = subjects
        self._options = options
        self._partners = subjects[0].site.partners
        # Starts the processes and loads the modules that each kind of visit needs.
        self._warm_up(
            [
                Visit(kind, partners_for(kind, self._partners)[0], next_node=node)
                for kind in MIX
                for node in range(options.nodes)
            ]
        )
        time.sleep(IDLE_S)
        before = {subject.name: subject.counters() for subject in subjects}
        time.sleep(IDLE_S)
        self.idle = {
            subject.name: {
                key: (value - before[subject.name][key]) / IDLE_S
                for key, value in subject.counters().items()
                if "cpu" in key
            }
            for subject in subjects
        }

    def _warm_up(self, visits: list[Visit]) -> None:
        for subject in self._subjects:
            warm_up(subject.site, [visit for visit in visits if subject.site.cluster or visit.kind.action != "poll"])

    def _meters(self) -> list[Meter]:
        return [Meter(subject, self.idle[subject.name]) for subject in self._subjects]

    def _visits_by_kind(self, regulars: Sequence[Partner], new: Iterator[Partner]) -> Iterator[tuple[str, list[Visit]]]:
        count = self._options.visits
        for kind in MIX:
            if (kind.action, kind.credential) == ("poll", "password"):
                yield f"{kind}, first", [Visit(kind, next(new)) for _ in range(count)]
            group = regulars if kind.credential == "password" else partners_for(kind, self._partners)
            accounts = itertools.cycle(group)
            # From the same address, HTTPS would reuse the session of the previous visit.
            yield str(kind), [Visit(kind, replace(next(accounts), source=one.source)) for one in self._partners[:count]]

    def kinds(self) -> Iterator[Row]:
        """Measures each kind of visit."""
        with_password = partners_for(PASSWORD_POLL, self._partners)
        self._warm_up(
            [
                Visit(PASSWORD_POLL, partner, next_node=node)
                for node in range(4 * self._options.nodes)
                for partner in with_password[:REGULARS]
            ]
        )
        cpu_ms: dict[tuple[str, Kind], float] = {}
        for name, visits in self._visits_by_kind(with_password[:REGULARS], iter(with_password[REGULARS:])):
            kind = visits[0].kind
            for meter in self._meters():
                subject = meter.subject
                if subject.site.cluster or (kind.protocol in subject.site.ports and "rule" not in kind.action):
                    meter.visit(visits, self._options.rate)
                    row = meter.row(name, len(visits))
                    if kind.credential == "key":
                        cpu_ms[subject.name, kind] = row["cpu_ms"]
                    elif by_key := cpu_ms.get((subject.name, replace(kind, credential="key"))):
                        row["of_key"] = row["cpu_ms"] / by_key
                    yield row

    def mix(self) -> Iterator[Row]:
        """Measures the mix, in alternating rounds."""
        visits = list(itertools.islice(mix(self._partners), self._options.mix_visits))
        with_password = {visit.partner.name: visit.partner for visit in visits if visit.kind.credential == "password"}
        self._warm_up(
            [Visit(PASSWORD_POLL, partner) for partner in with_password.values()]
            + [Visit(PUT, partner) for partner in partners_for(PUT, self._partners)[-MIX[PUT] :]]
        )
        meters = self._meters()
        per_round = math.ceil(len(visits) / MIX_ROUNDS)
        for start in range(0, len(visits), per_round):
            for meter in meters:
                meter.visit(visits[start : start + per_round], self._options.rate)
        for meter in meters:
            yield meter.row("mix", len(visits))

    def slow(self) -> Iterator[Row]:
        """Measures slow uploads. They mostly wait, so all subjects get them at the same time."""

        async def upload(count: int) -> None:
            await asyncio.gather(
                *(
                    site_extremes.slow_uploads(subject.site, count, 1000 * self._options.slow_kb)
                    for subject in self._subjects
                )
            )

        for count in (1, 10):
            with ExitStack() as stack:
                for meter in (meters := self._meters()):
                    stack.enter_context(meter.running())
                asyncio.run(upload(count))
            for meter in meters:
                row = meter.row(f"{count} at 50 KB/s", count)
                yield row | {"per_member": row["written_kb"] / self._options.slow_kb / len(meter.subject.pids)}


@contextmanager
def _started(subject: str, partners: Sequence[Partner], options: argparse.Namespace) -> Iterator[Subject]:
    with tempfile.TemporaryDirectory(prefix="raftmft-bench-", dir=options.dir) as temporary:
        (folder := Path(temporary, subject).absolute()).mkdir()
        if subject == "sshd":
            server = site_servers.sshd(folder, partners)
        else:
            release = options.release if subject == "release" else ""
            server = site_servers.raftmft(
                LATEST_VERSION if release == LATEST else release or subject,
                folder,
                partners,
                release=release,
                nodes=options.nodes,
                round_trip_s=options.round_trip_ms / 1000,
            )
        with server as running:
            yield running


def _rushes(subjects: list[str], partners: Sequence[Partner], options: argparse.Namespace) -> Iterator[Row]:
    """A new server has no remembered passwords. The CPU time of these rows includes the idle load and the transfers."""
    for name in subjects:
        with _started(name, partners, options) as subject:
            meter, before = Meter(subject, {}), subject.counters()
            results = asyncio.run(site_extremes.rush(subject.site, meter.outcomes))
            meter.totals["cpu_ms"] = subject.counters()["cpu_ms"] - before["cpu_ms"]
            yield meter.row(f"{len(partners)} logins", len(partners)) | results


def _printed(part: str, rows: Iterable[Row]) -> Iterator[Row]:
    def line(name: str, subject: str, cells: Iterable[object]) -> None:
        padded = (f"{cell:>{max(7, len(key) + 1)}}" for key, cell in zip(COLUMNS[part], cells, strict=True))
        print(f"{name:34}{subject:9}{''.join(padded)}", file=sys.stderr)

    line(f"--- {part}", "", COLUMNS[part])
    for exact in rows:
        row = {
            key: round(value, 2 if value < 100 else None) if isinstance(value, float) else value
            for key, value in exact.items()
        }
        line(row["name"], row["subject"], (row.get(key, "-") for key in COLUMNS[part]))
        for error, count in row["errors"].items():
            print(f"  {count} times {error}", file=sys.stderr)
        yield {"part": part, **row}


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--only", choices=PARTS, nargs="+", default=PARTS, help="parts to run")
    parser.add_argument("--subjects", choices=SUBJECTS, nargs="+", default=SUBJECTS, help="servers to measure")
    parser.add_argument("--release", default=LATEST, help=f"the commit to compare with (default: {LATEST_VERSION})")
    parser.add_argument("--partners", type=int, default=1000, help="number of partners (default: 1000)")
    parser.add_argument("--nodes", type=int, default=3, help="number of nodes (default: 3)")
    parser.add_argument("--round-trip-ms", type=float, default=0, help="round trip between the members (default: 0)")
    parser.add_argument("--rate", type=float, default=15, help="visits per second (default: 15)")
    parser.add_argument("--visits", type=int, default=30, help="visits of each kind (default: 30)")
    parser.add_argument("--mix-visits", type=int, default=500, help="visits of the mix (default: 500)")
    parser.add_argument("--slow-kb", type=int, default=1000, help="size of a slow upload (default: 1000)")
    parser.add_argument("--dir", help="directory for the data, on a real disk (default: the temporary directory)")


def run(options: argparse.Namespace) -> None:
    if min(options.rate, options.visits, options.mix_visits, options.slow_kb, options.nodes) <= 0:
        raise SystemExit("--rate, --visits, --mix-visits, --slow-kb and --nodes must be positive")
    if options.partners < (needed := 2 * (REGULARS + 3 * options.visits) if "kinds" in options.only else 2):
        raise SystemExit(f"these parts and --visits need more accounts; give --partners {needed} or more")
    subjects = [
        name for name in SUBJECTS if name in options.subjects and (name != "sshd" or site_servers.can_run_sshd())
    ]
    if set(subjects) != set(options.subjects):
        print("sshd is omitted: it must be installed, and needs root and mount namespaces", file=sys.stderr)
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    partners = make_partners(options.partners)
    rows = []
    idle = {}
    if subjects and set(options.only) != {"rush"}:
        with ExitStack() as stack:
            running = [stack.enter_context(_started(name, partners, options)) for name in subjects]
            comparison = Comparison(running, options)
            idle = comparison.idle
            for part, measure in {"kinds": comparison.kinds, "mix": comparison.mix, "slow": comparison.slow}.items():
                if part in options.only:
                    rows += _printed(part, measure())
    if "rush" in options.only:
        rows += _printed("rush", _rushes(subjects, partners, options))
    print(
        json.dumps(
            {
                "partners": options.partners,
                "nodes": options.nodes,
                "round_trip_ms": options.round_trip_ms,
                "idle_per_s": idle,
                "rows": rows,
            }
        )
    )
