"""Backup targets, their jobs and restores of files, managed in the browser."""

import json

import pytest
from playwright.sync_api import expect

from tests.support.browser.steps import FAST_STATUS, ONE_NODE, begin, do, row, visit

PASSPHRASE = "a long passphrase of ours"


def after_preview(dialog, expected):
    """Previews an action, checks the preview, carries the action out, and returns the text of its result."""
    dialog.get_by_role("button", name="Preview changes").click()
    expect(dialog.locator(".trial")).to_contain_text(expected)
    dialog.locator(".primary").click()
    result = dialog.locator(".result").inner_text()
    dialog.get_by_role("button", name="Close").click()
    return result


@ONE_NODE
@pytest.mark.timings(FAST_STATUS)
def test_a_target_is_added_used_and_removed(page, cluster, tmp_path):
    cluster.sftp("n1", f"put {__file__} report\n")
    (tmp_path / "nas").mkdir()
    visit(page, "backups")
    dialog = begin(
        page,
        "Add directory target",
        {
            "Name": "nas",
            "Location": str(tmp_path / "nas"),
            "Passphrase": PASSPHRASE,
            "Confirm passphrase": "mistyped",
            "Keep latest": "5",
        },
    )
    dialog.locator(".primary").click()
    expect(dialog.get_by_role("alert")).to_contain_text("do not match")
    assert not any((tmp_path / "nas").iterdir()) and PASSPHRASE not in dialog.inner_text()
    dialog.get_by_label("Confirm passphrase").fill(PASSPHRASE)
    dialog.locator(".primary").click()
    assert "with 1 file" in do(page, "Back up now: nas")
    expect(page.get_by_role("region", name="nas")).to_contain_text("every 30 days")
    do(page, "Edit: nas", {"Schedule": "30 2 29 2 *", "Keep daily": "7", "Verify all content every": "off"})
    (target,) = json.loads(cluster.run("backup", "target", "list", "-o", "json").stdout)["targets"]
    assert (target["schedule"], target["keep"]["last"], target["keep"]["daily"]) == ("30 2 29 2 *", 5, 7)
    assert target["verify_every_s"] == 0
    new = "another passphrase of ours"
    assert "now need the new passphrase" in do(
        page,
        "Change passphrase: nas",
        {"Current passphrase": PASSPHRASE, "New passphrase": new, "Confirm passphrase": new},
    )

    visit(page, "cluster")
    expect(page.locator("dl div", has_text="Last good backup").first).to_contain_text("seconds ago")
    page.get_by_role("link", name="nas").click()
    expect(row(page, "good")).to_contain_text(target["last_good"]["snapshot"])
    cluster.sftp("n1", "rm report\n")
    restore = begin(page, f"Restore to a point in time: {target['last_good']['snapshot']}", {"Path": "/demo/report"})
    assert "Create: 1" in after_preview(restore, "create /demo/report")
    cluster.sftp("n1", "ls report\n")
    prune = begin(page, "Prune: nas", {"Type nas to confirm": "nas"})
    assert "Deleted 0 snapshots" in after_preview(prune, "Would delete 0 snapshots")

    (tmp_path / "nas").rename(tmp_path / "unmounted")
    assert cluster.run("backup", "run", "nas", check=False).returncode == 1
    visit(page, "backups")
    expect(page.get_by_role("region", name="nas")).to_contain_text("The last backup of target nas failed")
    do(page, "Remove target: nas", {"Type nas to confirm": "nas"})
    expect(page.get_by_text("No backup target is configured.")).to_be_visible()
