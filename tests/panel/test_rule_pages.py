"""Rules and events in the panel."""

import re

from playwright.sync_api import expect

from tests.support.browser.accessibility import faults
from tests.support.browser.steps import ONE_NODE, do, row, visit
from tests.support.cluster.harness import wait_for


@ONE_NODE
def test_a_failed_event_is_seen_and_dropped(page, cluster):
    cluster.run("rule", "add", "r", "--on", "upload", "--do", "copy to=/:nowhere/", "--attempts", "1")
    cluster.sftp("n1", f"put {__file__} '<b>ruled'\nrm '<b>ruled'\n")
    wait_for("it to fail", lambda: b"nowhere" in cluster.run("event", "list", "--failed").stdout)
    visit(page, "rules")
    page.get_by_role("link", name="r", exact=True).click()
    expect(page.locator(".action-card")).to_contain_text(re.compile("Copy the file.*the source file.*/:nowhere/"))
    assert not faults(page)
    visit(page, "events?state=failed")
    expect(row(page, "<b>ruled")).to_contain_text("no folder nowhere")
    do(page, "Drop all failed", {"Rule": "r"})
