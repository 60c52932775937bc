"""The call "That file went to the wrong partner"."""

import json
from datetime import UTC, datetime

import pytest
from playwright.sync_api import expect

from tests.support.browser.accessibility import faults, faults_in_soak
from tests.support.browser.inputs import Inputs
from tests.support.browser.steps import SHARED_TAB, begin, client, visit
from tests.support.cluster.harness import wait_for

pytestmark = SHARED_TAB


@pytest.fixture
def local(tmp_path):
    (tmp_path / "local").write_text("salaries")
    return tmp_path / "local"


def previews(cluster, *paths):
    return json.loads(cluster.run("file", "remove", *paths, "--dry-run", "-o", "json").stdout)


def test_a_file_is_moved_to_the_right_partner(page, cluster, local, tmp_path):
    cluster.run("user", "add", "globex", "--key", f"{cluster.about['users'][0]['key']}.pub")
    cluster.sftp("n1", f"put {local} payroll.csv\nget payroll.csv {tmp_path}/leaked\n")
    wait_for("the download", lambda: previews(cluster, "/demo/payroll.csv")[0]["downloads"])
    inputs = Inputs(page)
    dialog = page.get_by_role("dialog")
    inputs.search("payroll.csv")
    expect(move := page.get_by_role("button", name="Move: payroll.csv", exact=True)).to_be_visible()
    assert faults_in_soak(page) == []
    inputs.click(move)
    inputs.fill(dialog.get_by_role("combobox", name="Destination"), "/globex/out/")
    inputs.fill(dialog.get_by_label("Reason"), "wrong partner")
    expect(dialog).to_contain_text("Already downloaded by demo")
    assert faults(page) == []
    inputs.click(dialog.get_by_role("button", name="Move", exact=True))
    expect(page.get_by_text("Completed: Move")).to_be_visible()
    visit(page, "transfers?kind=upload")
    page.get_by_role("link", name="payroll.csv").click()
    expect(page.get_by_role("button", name="Move: /globex/out/payroll.csv", exact=True)).to_be_visible()
    expect(page.get_by_text("to /globex/out/payroll.csv by admin:ann: wrong partner")).to_be_visible()
    assert cluster.sftp("n1", f"get payroll.csv {tmp_path}/again\n", check=False).returncode
    cluster.sftp("n1", f"get out/payroll.csv {tmp_path}/right\n", user="globex")
    assert (tmp_path / "right").read_text() == "salaries"


def test_a_removal_needs_a_current_preview_and_ends_a_running_download(page, cluster, local, tmp_path):
    cluster.sftp("n1", f"put {local} big.bin\n")
    visit(page, "file?path=/demo/big.bin")
    dialog = begin(page, "Remove: big.bin")
    expect(dialog).to_contain_text("1 file (8 B)")
    local.write_bytes(bytes(20 << 20))
    cluster.sftp("n1", f"put {local} big.bin\n")
    dialog.locator(".primary").click()
    expect(dialog.get_by_role("alert")).to_contain_text("changed since the preview")
    page.keyboard.press("Escape")
    with client(cluster, "-l", "400", "-R", "1", batch=f"get big.bin {tmp_path}/part\n") as download:
        wait_for("the download", (tmp_path / "part").exists)
        dialog = begin(page, "Remove: big.bin")
        expect(dialog).to_contain_text("Being downloaded now by demo")
        dialog.locator(".primary").click()
        assert download.wait() != 0
    expect(page.get_by_text("Hidden from users by admin:ann")).to_be_visible()
    assert faults(page) == []


def test_a_selection_is_moved_and_only_an_explicit_restore_brings_removed_files_back(page, cluster, local):
    cluster.sftp("n1", f"mkdir out\nmkdir out/d\nput {local} out/a\nput {local} out/d/b\n")
    visit(page, "files?path=/demo/out")
    page.locator("thead").get_by_role("checkbox").check()
    dialog = begin(page, "Move", {"Destination": "/demo/new/"})
    expect(dialog).to_contain_text("to /demo/new/d")
    with page.expect_request("**/file/move") as request:
        dialog.locator(".primary").click()
    assert request.value.post_data_json["fingerprint"]
    expect(dialog).to_have_count(0)
    assert b"there is no" in cluster.run("file", "remove", "/demo/new/a", "/demo/new/missing", check=False).stderr
    before = datetime.now(UTC).isoformat()
    cluster.run("file", "remove", "/demo/new/a", "/demo/new/d", "/demo/new/d/b", "--recursive")
    plan = cluster.run("file", "restore", "/demo/new", "--all", "--as-of", before, "--dry-run", "-o", "json")
    assert b"this leaves out 2 entries" in plan.stdout
    assert b"skips 2 files" in cluster.run("file", "restore", "/demo/new", "--all").stderr
    assert b"add --version" in cluster.run("file", "restore", "/demo/new/a", check=False).stderr
    assert cluster.sftp("n1", "ls new/a\n", check=False).returncode
    cluster.run("file", "restore", "/demo/new", "--all", "--removed")
    cluster.sftp("n1", "ls new/a\nls new/d/b\n")


def test_a_directory_and_a_trash_entry_are_erased(page, cluster, local, tmp_path):
    cluster.sftp("n1", f"mkdir 4711\nput {local} 4711/a\nput {local} 4711/a\nget 4711/a {tmp_path}/got\n")
    cluster.sftp("n1", f"put {local} copy\nrm copy\n")
    wait_for("the download", lambda: previews(cluster, "/demo/4711/a")[0]["downloads"])
    visit(page, "files?path=/demo")
    dialog = begin(page, "Erase: 4711")
    for part in ("Erases 1 former version", "/demo/copy (version", "Already downloaded by demo", "audit log"):
        expect(dialog).to_contain_text(part)
    dialog.get_by_label("Reason").fill("request 17")
    assert faults(page) == []
    dialog.get_by_role("button", name="Erase permanently").click()
    expect(dialog).to_contain_text("/demo/4711 is erased.")
    page.keyboard.press("Escape")
    visit(page, "files?path=/demo&view=trash")
    dialog = begin(page, "Erase: /demo/copy", {"Reason": "request 17"})
    dialog.get_by_role("button", name="Erase permanently").click()
    expect(dialog).to_contain_text("of /demo/copy is erased.")
