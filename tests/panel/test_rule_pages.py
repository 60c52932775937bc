"""Rules and events in the panel."""

import re

from playwright.sync_api import expect

from tests.support.browser.accessibility import faults, faults_in_soak
from tests.support.browser.steps import SHARED_TAB, do, row, visit
from tests.support.cluster.harness import wait_for


@SHARED_TAB
def test_a_failed_event_is_seen_and_dropped(page, cluster):
    cluster.run(
        "rule", "add", "r", "--on", "upload", "--names", "*ruled", "--do", "copy to=/:nowhere/", "--attempts", "1"
    )
    cluster.sftp("n1", f"put {__file__} '<b>ruled'\n")
    wait_for("it to fail", lambda: b"nowhere" in cluster.run("event", "list", "--failed").stdout)
    cluster.sftp("n1", "rm '<b>ruled'\n")
    visit(page, "rules")
    page.get_by_role("link", name="r", exact=True).click()
    expect(page.locator(".action-card")).to_contain_text(re.compile("Copy the file.*the source file.*/:nowhere/"))
    assert not faults_in_soak(page)
    visit(page, "events?state=failed")
    expect(row(page, "<b>ruled")).to_contain_text("no folder nowhere")
    do(page, "Drop all failed", {"Rule": "r"})


@SHARED_TAB
def test_an_open_batch_lists_its_files_and_is_closed_by_hand(page, cluster):
    cluster.run(
        "rule", "add", "batch", "--on", "upload", "--names", "*.pay", "--batch-marker", "*.done", "--do", "delete"
    )
    cluster.run("user", "add", "payer", "--key", cluster.about["users"][0]["key"] + ".pub")
    cluster.run("folder", "add", "pay")
    for user, name in (("demo", "a.pay"), ("payer", "b.pay")):
        cluster.run("folder", "grant", "pay", "--user", user, "--rights", "all")
        cluster.sftp("n1", f"put {__file__} pay/{name}\n", user=user)
    visit(page, "events?rule=batch")
    page.get_by_role("link", name="batch of 2 files in /:pay").click()
    expect(row(page, "/:pay/b.pay")).to_contain_text("payer")
    expect(page.get_by_text("demo, payer")).to_be_visible()
    assert not faults(page)
    page.get_by_role("button", name="Close batch").click()
    page.get_by_role("dialog").get_by_role("button", name="Close batch").click()
    expect(page.get_by_role("heading", name="batch of 2 files in /:pay done")).to_be_visible()
    expect(page.get_by_role("group", name="Files").get_by_role("link")).to_have_text(["/:pay/a.pay", "/:pay/b.pay"])


@SHARED_TAB
def test_the_period_of_downloaded_files_is_edited_and_ends_without_a_policy(page, cluster, tmp_path):
    cluster.switch_off_trash()
    cluster.run("rule", "add", "collected", "--on", "download", "--do", "delete", "--restorable", "off")
    visit(page, "rule?name=collected")
    page.get_by_role("link", name="Edit").click()
    expect(field := page.get_by_label("Restorable after a download")).to_have_value("off")
    field.fill("1s")
    page.get_by_role("button", name="Save rule").click()
    expect(page.get_by_role("heading", name="Conditions")).to_be_visible()
    cluster.sftp("n1", f"put {__file__} a.txt\nget a.txt {tmp_path}\n")
    wait_for(
        "the purge",
        lambda: [one["outcome"].split()[0] for one in cluster.audit("--kind", "retention")] == ["kept", "purged"],
    )
