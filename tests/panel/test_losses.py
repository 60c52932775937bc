"""The panel stays true while members die, its own node too."""

import json
import os
import re
import signal
import time

import pytest
from playwright.sync_api import expect

from tests.e2e.harness import wait_for
from tests.panel.people import Person
from tests.panel.steps import FAST_STATUS, begin, do, picture, row, visit

SILENT_MS = 7000
"""As in raftmft/web/live.js."""


def samples(person, node):
    with person.asking("GET", "/panel/events", node=node) as stream:
        return json.loads(stream.readline().removeprefix(b"data: "))["samples"]


@pytest.mark.timings(FAST_STATUS)
def test_its_node_dies_then_the_majority_and_both_come_back(stranger, cluster):
    page, ann = stranger, Person(cluster, "ann").enrolled()
    ann.sit_down(page)
    page.clock.install()
    cluster.sftp("n1", f"put {__file__}\n")
    visit(page, "cluster")
    expect(page.get_by_text("It goes on serving if 1 member fails.")).to_be_visible()
    expect(page.get_by_role("figure", name="Sessions")).to_have_text(re.compile("n10n20n30"))

    os.kill(cluster.pid("n1"), signal.SIGSTOP)  # as a cut cable: no connection ends
    try:
        page.clock.fast_forward(SILENT_MS)
        expect(page.get_by_role("alert")).to_contain_text(re.compile(r"No news from this node since .* \+05:30"))
        expect(page.get_by_text("All is well")).to_have_count(0)
    finally:
        cluster.kill("n1")
    killed_s = time.time()
    page.get_by_role("link", name="Go on at n2").click()
    expect(page.get_by_text("n1 does not answer. Start its node")).to_be_visible()
    expect(page.get_by_text("It stops serving if one more member fails.")).to_be_visible()
    expect(row(page, "n1")).to_contain_text("dead")
    page.set_viewport_size({"width": 1280, "height": 590})
    picture(page, "degraded")

    cluster.kill("n3")
    expect(page.get_by_role("heading", name="No majority")).to_be_visible()
    expect(page.get_by_text("n2 does not reach n1 and n3")).to_be_visible()
    page.get_by_role("link", name="Users").click()
    expect(page.get_by_role("alert")).to_contain_text("no quorum")
    cluster.restart("n1", "n3")
    expect(row(page, "demo")).to_be_visible()  # by itself
    cluster.settle()
    wait_for("the time before its start", lambda: any(second < killed_s for second, _ in samples(ann, "n1")))

    cluster.kill("n2")
    expect(page.locator("#verdict")).to_have_text("no contact")
    dialog = begin(page, "Add a user", {"Name": "late"})
    dialog.locator(".primary").click()
    expect(dialog.get_by_role("alert")).to_contain_text("Look whether it was done")
    page.keyboard.press("Escape")
    cluster.restart("n2")
    cluster.settle()
    expect(page.locator("#verdict")).to_have_text("ok")

    visit(page, "member?name=n3")
    do(page, "Remove member: n3", {"Type n3 to confirm": "n3"})
    expect(page.locator("td.name")).to_have_text(["n1", "n2"])
