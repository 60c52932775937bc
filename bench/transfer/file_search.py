"""Measures a search for a file name among 100,000 names, compared with `find -iname` on the same tree.

One node has the files twice: in one folder, and spread over folders of ten files, with 100 folders in each folder
above them. The words match every name, only the last name, or none. "api" is the time until GET /api/search has
returned the first result, or the end. "page" is the time from Enter in Chromium until that is on screen. `find` reads
the page cache, and also stops at the first result, which can come earlier because it does not sort the names.

The delays are those of another connection's requests for a file's attributes, which the node has to answer: without a
search, and while the user runs as many searches at a time as are allowed.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from statistics import median

from playwright.sync_api import Page

from raftmft.node.services.https.search import MAX_SEARCHES_PER_USER
from tests.support.browser.client_steps import client_tab, sign_in
from tests.support.browser.people import chromium
from tests.support.clients.https import Session, demo_login
from tests.support.cluster.harness import Cluster
from tests.support.cluster.populate import populate_paths

LAYOUTS: dict[str, Callable[[int], str]] = {
    "flat": lambda number: f"flat/Invoice-{number:08}.pdf",
    "spread": lambda number: f"spread/{number // 1000:05}/{number // 10:07}/Invoice-{number:08}.pdf",
}
ABSENT = "absent"
MEASURE = """async (word) => {
  const find = (selector) => document.querySelector(selector);
  find("[type=search]").value = word;
  find("[type=search]").dispatchEvent(new Event("input"));
  await new Promise(requestAnimationFrame);
  const began = performance.now();
  find("form.find").requestSubmit();
  while (find("h1").textContent !== "Search results" || !find("table.results, .empty")) {
    await new Promise(requestAnimationFrame);
  }
  await new Promise(requestAnimationFrame);
  return performance.now() - began;
}"""


def timed_ms(work: Callable[[], object]) -> float:
    began = time.perf_counter()
    work()
    return 1000 * (time.perf_counter() - began)


def search_by_api(session: Session, layout: str, word: str) -> None:
    page = {"entries": [], "next": ""}
    while not page["entries"] and page["next"] is not None:
        response = session.get("/api/search", params={"path": f"/{layout}", "q": word, "after": page["next"]})
        response.raise_for_status()
        page = response.json()
    assert bool(page["entries"]) == (word != ABSENT)


def search_by_find(tree: Path, word: str) -> None:
    subprocess.run(["find", tree, "-iname", f"*{word}*", "-print", "-quit"], check=True, capture_output=True)


def search_by_page_ms(page: Page, layout: str, word: str) -> float:
    page.goto("about:blank")
    page.goto(f"/#/files/{layout}")
    page.get_by_role("status").filter(has_text="items").filter(has_not_text="loading").wait_for()
    return page.evaluate(MEASURE, word)


def delays_ms(cluster: Cluster, searches: int, seconds: float) -> list[float]:
    """Returns the time of each request of one connection, while others search."""
    stop = threading.Event()
    delays = []

    def keep_searching() -> None:
        with Session(cluster) as session:
            while not stop.is_set():
                search_by_api(session, "spread", ABSENT)

    with Session(cluster) as session, ThreadPoolExecutor(MAX_SEARCHES_PER_USER) as pool:
        session.get("/files/first?stat")
        searchers = [pool.submit(keep_searching) for _ in range(searches)]
        end = time.monotonic() + seconds
        try:
            while time.monotonic() < end:
                delays.append(timed_ms(lambda: session.get("/files/first?stat").raise_for_status()))
        finally:
            stop.set()
        for searcher in searchers:
            searcher.result()
    return delays


def fill(cluster: Cluster, tree: Path, files: int) -> None:
    """Creates the same names in the cluster and below `tree`."""
    paths = [path_of(number) for path_of in LAYOUTS.values() for number in range(files)]
    for path in paths:
        (tree / path).parent.mkdir(parents=True, exist_ok=True)
        (tree / path).touch()
    cluster.start().wait_upgraded()
    Session(cluster).put("/files/first", data=b"first").raise_for_status()
    cluster.stop()
    populate_paths(cluster, paths, 1)
    cluster.start()


def measure(cluster: Cluster, tree: Path, options: argparse.Namespace) -> dict[str, float]:
    words = {"every name": "invoice", "last name": f"invoice-{options.files - 1:08}", "no name": ABSENT}
    rounds = range(options.rounds)
    rows = {}
    with Session(cluster) as session, chromium() as browser, client_tab(browser, cluster.https_url()) as page:
        sign_in(page, *demo_login(cluster))
        session.get("/files/first?stat").raise_for_status()
        for layout in LAYOUTS:
            for name, word in words.items():
                by_api = partial(search_by_api, session, layout, word)
                by_find = partial(search_by_find, tree / layout, word)
                rows[f"{layout}, {name}, api, ms"] = median(timed_ms(by_api) for _ in rounds)
                rows[f"{layout}, {name}, page, ms"] = median(search_by_page_ms(page, layout, word) for _ in rounds)
                rows[f"{layout}, {name}, find, ms"] = median(timed_ms(by_find) for _ in rounds)
    for searches in (0, MAX_SEARCHES_PER_USER):
        delays = delays_ms(cluster, searches, options.seconds)
        rows[f"delay with {searches} searches, median, ms"] = median(delays)
        rows[f"delay with {searches} searches, longest, ms"] = max(delays)
    return rows


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--dir", type=Path, help="directory for the data")
    parser.add_argument("--files", type=int, default=100_000, help="number of files in each layout, at least 11")
    parser.add_argument("--rounds", type=int, default=3, help="number of rounds")
    parser.add_argument("--seconds", type=float, default=5.0, help="duration of each measurement of delays")


def run(options: argparse.Namespace) -> None:
    with tempfile.TemporaryDirectory(dir=options.dir) as folder:
        cluster = Cluster(Path(folder, "c"), 1)
        tree = Path(folder, "tree")
        try:
            fill(cluster, tree, options.files)
            rows = {name: round(value, 1) for name, value in measure(cluster, tree, options).items()}
        finally:
            cluster.stop()
    for name, value in rows.items():
        print(f"{name:40}{value:9.1f}", file=sys.stderr)
    print(json.dumps(rows))
