"""Measures how long the web client takes to show a folder of 10,000 files.

The files are uploaded to one node through the file API. Chromium is signed in, and the times are those of the page's
own clock, until the frame after the one that has the first rows and the count of all names. "open" follows a link to
the folder, "load" starts the whole page at the folder's address, and "sort" and "filter" work on the loaded names.
"""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median

from playwright.sync_api import Page

from tests.support.browser.client_steps import client_tab, sign_in
from tests.support.browser.people import chromium
from tests.support.clients.https import Session, demo_login
from tests.support.cluster.harness import Cluster

UPLOADERS = 8
MEASURE = """async ([step, count]) => {
  const find = (selector) => document.querySelector(selector);
  const rows = () => Number(find("table.files")?.ariaRowCount) - 1;
  const [start, isShown] = {
    load: [() => {}, () => rows() === count],
    open: [() => find("a.entry").click(), () => rows() === count],
    sort: [() => find("th.size button").click(), () => find("th.size[aria-sort]")],
    filter: [() => {
      find("[type=search]").value = "-00000";
      find("[type=search]").dispatchEvent(new Event("input"));
    }, () => rows() < count],
  }[step];
  const began = step === "load" ? 0 : performance.now();
  start();
  while (!isShown()) await new Promise(requestAnimationFrame);
  await new Promise(requestAnimationFrame);
  return performance.now() - began;
}"""


def fill(cluster: Cluster, count: int) -> None:
    """Uploads small files, whose sizes are in another order than their names, into /many."""

    def upload(first: int) -> None:
        with Session(cluster) as session:
            for number in range(first, count, UPLOADERS):
                session.put(f"/files/many/invoice-{number:06}.csv", data=bytes(number * 7 % 100)).raise_for_status()

    Session(cluster).post("/files/many?action=mkdir").raise_for_status()
    with ThreadPoolExecutor(UPLOADERS) as pool:
        list(pool.map(upload, range(UPLOADERS)))


def one_round(page: Page, count: int) -> dict[str, float]:
    """Returns the milliseconds of each step."""
    page.goto("about:blank")
    page.goto("/")
    page.get_by_role("link", name="many").wait_for()
    times = {step: page.evaluate(MEASURE, [step, count]) for step in ("open", "sort", "filter")}
    page.reload(wait_until="commit")
    return {**times, "load": page.evaluate(MEASURE, ["load", count])}


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--dir", type=Path, help="directory for the data")
    parser.add_argument("--files", type=int, default=10_000, help="number of files in the folder, at least 11")
    parser.add_argument("--rounds", type=int, default=5, help="number of rounds")


def run(options: argparse.Namespace) -> None:
    with tempfile.TemporaryDirectory(dir=options.dir) as folder:
        cluster = Cluster(Path(folder, "c"), 1)
        try:
            cluster.start().wait_upgraded()
            fill(cluster, options.files)
            with chromium() as browser, client_tab(browser, cluster.https_url()) as page:
                sign_in(page, *demo_login(cluster))
                rounds = [one_round(page, options.files) for _ in range(options.rounds)]
        finally:
            cluster.stop()
    rows = {f"{step}, ms": round(median(times[step] for times in rounds), 1) for step in rounds[0]}
    for name, value in rows.items():
        print(f"{name:20}{value:9.1f}", file=sys.stderr)
    print(json.dumps(rows))
