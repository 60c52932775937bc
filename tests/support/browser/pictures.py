"""Fills a cluster with example data and traffic for the pictures in the manual and the README.

The tests call these functions only if RAFTMFT_PICTURES is set.
"""

import subprocess

from playwright.sync_api import Page

from tests.support.browser.people import Person
from tests.support.browser.steps import picture, samples, visit
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.suite.forked import RAFTMFT

CHART_S = 120
"""The shortest time span of the charts (LEAST_S in raftmft/web/charts.js). This much traffic fills their width."""
SESSIONS = 9
PARTNERS = {
    "folders": {"orders": {"quota_bytes": 50 << 30}, "price-lists": {}},
    "groups": {
        "suppliers": {
            "max_sessions": 20,
            "upload_rate": 50 << 20,
            "grants": [{"folder": "orders", "rights": "drop-box"}, {"folder": "price-lists", "rights": "read-only"}],
        }
    },
    "users": {"acme": {"groups": ["suppliers"], "quota_bytes": 10 << 30, "networks": "192.0.2.0/24"}},
}


def picture_busy_cluster(page: Page, cluster: Cluster, admin: Person) -> None:
    """Takes the picture of the Cluster page while a benchmark is running and the cluster is healthy."""

    def charts_are_full() -> bool:
        busy = [
            second
            for second, members in samples(admin, "n1")
            if sum(sessions for *_, sessions in members.values()) >= SESSIONS
        ]
        return bool(busy) and busy[-1] - busy[0] >= CHART_S

    def shows_healthy() -> bool:
        return page.locator(".verdict[data-is=ok]:not(:has(li))").is_visible()

    def take_while_healthy() -> bool:
        if not shows_healthy():
            return False
        picture(page, "cluster")
        return shows_healthy()

    cluster.unpin()
    visit(page, "cluster")
    command = [
        *RAFTMFT,
        "bench",
        "--data-dir",
        cluster.node("n1")["data_dir"],
        "--sessions",
        str(SESSIONS),
        "--sizes",
        "4k:60,1m:40",
        "--duration",
        f"{CHART_S + 40}s",
    ]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL):
        wait_for("enough traffic for the charts", charts_are_full, 2 * CHART_S)
        wait_for("a picture of the healthy cluster", take_while_healthy)


def picture_user(page: Page, admin: Person) -> None:
    """Takes the picture of a user who has rights and limits from a group."""
    answer = admin.ask("POST", "/api/v1/apply", {"document": PARTNERS})
    assert answer.status == 200, answer.body
    visit(page, "user?name=acme")
    picture(page, "user")


def picture_transfers(page: Page) -> None:
    """Takes the picture of the front page."""
    visit(page, "transfers")
    picture(page, "transfers")


def picture_timeline(page: Page, cluster: Cluster, download: str) -> None:
    """Takes the picture of the open timeline, after the sftp command `download` has added a step to it."""

    def shows_download() -> bool:
        page.get_by_role("button", name="Refresh").click()
        return page.locator("[data-step=downloaded]").is_visible()

    cluster.sftp("n1", download)
    wait_for("the download", shows_download)
    page.reload()  # removes the message of the last action
    page.locator("[data-step=downloaded]").wait_for()
    page.locator("#verdict a").wait_for()
    picture(page, "timeline")
