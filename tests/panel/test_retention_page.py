"""A policy is set, and files are restored from the trash and from versions, in the panel."""

import re

from playwright.sync_api import expect

from tests.support.browser.steps import ONE_NODE, begin, do, row, visit


@ONE_NODE
def test_removed_and_overwritten_files_are_found_and_restored(page, cluster, ann, tmp_path):
    for path, body in (("folders", {"name": "inbox"}), ("folders/inbox/grants", {"user": "demo", "rights": "all"})):
        assert ann.ask("POST", f"/api/v1/{path}", body).status == 200
    visit(page, "retention")
    do(page, "Keep versions and trash", {"Path": "/demo", "Trash": "1d"})
    visit(page, "files")
    page.get_by_role("link", name="Trash: inbox").click()
    expect(page.get_by_text("The trash is empty")).to_be_visible()
    assert ann.ask("PUT", "/api/v1/config/trash.default_s", {"value": "0"}).status == 200
    page.get_by_role("button", name="Refresh").click()
    expect(page.get_by_text("Deleted files are not kept here")).to_be_visible()
    do(page, "Keep versions and trash: /:inbox", {"Trash": "1d", "Previous versions": "2"})
    expect(page.get_by_text("The trash is empty")).to_be_visible()

    for name in ("old", "new"):
        (tmp_path / name).write_text(name)
    cluster.sftp(
        "n1",
        f"lcd {tmp_path}\nput old missed\nrm missed\ncd inbox\nput old report\nput new report\n"
        "put old a\nput old b\nput old taken\nrm a\nrm b\nrm taken\nmkdir taken\n",
    )
    page.get_by_role("button", name="Refresh").click()
    page.get_by_label("Select all rows").check()
    dialog = begin(page, "Restore")
    dialog.locator(".primary").click()
    expect(dialog.get_by_role("status")).to_have_text("2 of 3 done, 1 failed.")
    expect(dialog.locator("li", has_text="failed")).to_contain_text("/:inbox/taken")
    dialog.get_by_role("button", name="Close").click()
    expect(page.locator("tbody tr:has(:checked) .path")).to_have_text(["/:inbox/taken"])

    page.get_by_role("link", name="Contents").click()
    row(page, "report").locator(".mtime").click()
    page.get_by_role("link", name="Previous versions").click()
    version = page.locator("td.version").inner_text()
    page.get_by_label(f"Select version {version}").check()
    do(page, "Restore")
    do(page, f"Restore: version {version}")
    visit(page, "retention?path=/demo")
    do(page, "Restore: /demo/missed")
    (got := tmp_path / "got").mkdir()
    cluster.sftp("n1", f"rm missed\nget inbox/[abr]* {got}\n")
    assert {one.name: one.read_text() for one in got.iterdir()} == dict.fromkeys(
        ("a", "b", "report", f"report.v{version}"), "old"
    )
    assert do(page, "Remove policy: /demo", {"Type /demo to confirm": "/demo"}) == "The change is in effect."

    assert ann.ask("PUT", "/api/v1/config/trash.default_s", {"value": "7d"}).status == 200
    cluster.sftp("n1", f"put {tmp_path}/old last\n")
    assert ann.ask("DELETE", "/api/v1/users/demo").status == 200
    assert ann.ask("POST", "/api/v1/users", {"name": "demo"}).status == 200
    visit(page, "files?path=/demo&view=trash")
    page.get_by_role("link", name="/demo:removed:").click()
    page.get_by_label(re.compile("^Select .*/last$")).check()
    do(page, "Restore", {"Restore to": "/demo"})
    assert b"last" in cluster.run("file", "list", "/demo").stdout

    visit(page, "retention")
    expect(page.get_by_text("Homes and folders without a policy: 1,")).to_be_visible()
    expect(page.get_by_text("Audit records and transfers are kept forever.")).to_be_visible()
    dialog = begin(page, "Set period", {"Delete after": "90d"})
    expect(dialog).to_contain_text("deleted permanently after 90 days")
    dialog.get_by_label("to confirm").fill(cluster.status()["cluster"])
    dialog.locator(".primary").click()
    expect(dialog.get_by_role("alert")).to_contain_text("two keepers")
