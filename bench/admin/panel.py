"""Measures the response times of the control panel and /metrics with a large state, and the CPU cost of an open panel.

While a single node is stopped, the benchmark writes a million files, 10,000 users, 10,000 sessions and ten million
audit records into its state. The sessions have no clients, and the added records are not hash-chained. A page's time
runs from navigation until its first rows appear, in Chromium with an empty cache.
"""

from __future__ import annotations

import argparse
import json
import sqlite3
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from statistics import median

from playwright.sync_api import Browser

from bench.raft import snapshots
from raftmft.bench.cpu import cpu_s
from tests.support.browser.people import Person, chromium
from tests.support.cluster.harness import Cluster, wait_for

PLACES = (
    "cluster",
    "users",
    "users?text=-7",
    "sessions",
    "sessions?text=-7",
    "files?path=/demo/folder-000000",
    "audit",
    "audit?user=partner-7",
)
NUMBERS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < :count)"


def fill(state: Path, files: int) -> tuple[int, int]:
    """Calls `snapshots.fill`, then adds users, sessions and audit records in proportion to the files."""
    index, placement = snapshots.fill(state, files)
    given = {"index": index, "users": files // 100, "records": 9 * files}
    with closing(sqlite3.connect(state)) as db, db:
        db.execute("PRAGMA journal_mode=OFF")
        for table, count, values in (
            ("users", "users", "next_uid + i, 'partner-' || i, 0, NULL, 0, 0, 0, 1, 1, 0, 0, 0"),
            ("sessions", "users", ":index + i, 'n2', 1, next_uid + i, '192.0.2.1:' || i, 'publickey', time_ms"),
            (
                "audit",
                "records",
                ":index + i, 0, time_ms, 'publish', 'partner-' || (i % :users), '/in/file-' || i, "
                "NULL, 'n1', '192.0.2.1:50000', 5, 4096, hex(audit_head), 'ok', audit_head",
            ),
        ):
            db.execute(f"{NUMBERS} INSERT INTO {table} SELECT {values} FROM clock, n", {**given, "count": given[count]})
        db.execute(
            "UPDATE clock SET applied = applied + :records, audit_count = audit_count + :records, "
            "next_uid = next_uid + :users + 1",
            given,
        )
    return index + given["records"], placement


def took_ms(work: Callable[[], object]) -> float:
    """Returns the wall-clock time of the work."""
    began = time.perf_counter()
    work()
    return 1e3 * (time.perf_counter() - began)


def page_ms(browser: Browser, person: Person, place: str, wanted: str = ".table td") -> float:
    """Returns the time until the element `wanted` appears, measured by the page's own clock."""
    with browser.new_context() as context:
        person.sit_down(page := context.new_page())
        page.goto(f"{person.cluster.node('n1')['admin']}/#/{place}", wait_until="commit")
        return float(
            page.evaluate(
                """async (wanted) => {
          while (!document.querySelector(wanted)) await new Promise(requestAnimationFrame);
          return performance.now(); }""",
                wanted,
            )
        )


def figures(cluster: Cluster, browser: Browser, rounds: int, span_s: float) -> Iterator[tuple[str, float]]:
    """Yields the name and median of each measurement."""

    def percent(address: str) -> float:
        page.goto(address)
        time.sleep(span_s / 10)
        before = cpu_s([cluster.pid("n1")])
        time.sleep(span_s)
        return 100 * (cpu_s([cluster.pid("n1")]) - before) / span_s

    person = Person(cluster).enrolled()
    person.sit_down(page := browser.new_page())
    wait_for("the node's look at all files after its start", lambda: percent("about:blank") < 20, 1800)
    yield "a scrape, ms", median(took_ms(partial(person.ask, "GET", "/metrics")) for _ in range(10 * rounds))
    for place in PLACES:
        yield f"{place}, ms", median(page_ms(browser, person, place) for _ in range(rounds))
    yield "a search through all records, ms", page_ms(browser, person, "audit?text=nowhere", ".empty:not([aria-busy])")
    closed, opened = zip(
        *((percent("about:blank"), percent(cluster.node("n1")["admin"])) for _ in range(rounds)), strict=True
    )
    yield "% of a core without a panel", median(closed)
    yield "% of a core with an open one", median(opened)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--dir", type=Path, help="directory for the data, on a disk with 6 GB free")
    parser.add_argument("--scale", type=float, default=1.0, help="multiplier for the size of the state")
    parser.add_argument("--rounds", type=int, default=5, help="number of rounds")


def run(options: argparse.Namespace) -> None:
    rows = {}
    with tempfile.TemporaryDirectory(dir=options.dir) as folder:
        snapshots.make(Path(folder), int(1e6 * options.scale), 1, fill)
        cluster = Cluster(Path(folder, "c"), 1)
        try:
            with chromium() as browser:
                for name, value in figures(cluster.start(), browser, options.rounds, 10 * min(1, options.scale)):
                    rows[name] = round(value, 1)
                    print(f"{name:40}{value:9.1f}", file=sys.stderr)
        finally:
            cluster.stop()
    print(json.dumps(rows))
