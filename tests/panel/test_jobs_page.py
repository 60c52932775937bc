"""A pull job is added, tried, run, edited and removed in the panel."""

import pytest
from playwright.sync_api import expect

from tests.support.browser.accessibility import faults_in_soak, too_wide
from tests.support.browser.steps import FAST_STATUS, ONE_NODE, begin, do, picture, row, visit

MARKUP = "<img src=x onerror=alert(1)>.xml"


@ONE_NODE
@pytest.mark.timings(FAST_STATUS)
def test_a_job_is_tried_and_run_and_its_page_follows_the_run(page, ann, cluster, sftp_partner):
    for name in ("statement-2027-03-01.xml", MARKUP, "notes.txt"):
        sftp_partner.put(f"out/{name}", b"x" * 48_000, mtime=1_700_000_000)
    cluster.run("config", "set", "rules.allowed_hosts", sftp_partner.address)
    cluster.run("connection", "add", "bank", *sftp_partner.arguments)
    visit(page, "jobs")
    saved = do(
        page,
        "Add job",
        {
            "Name": "statements",
            "Connection": "bank",
            "Remote directory": "out",
            "File names": "*.xml",
            "Store as user": "demo",
            "Target directory": "/bank",
            "Unchanged for": "0s",
            "Exclude": "archive\n.*",
        },
    )
    assert saved == "It runs only on request."

    visit(page, "job?name=statements")
    expect(page.locator("main")).to_contain_text("archive, .*")
    dialog = begin(page, "Dry run: statements")
    dialog.locator(".primary").click()
    expect(dialog).to_contain_text("Would take 2 files, 1 ignored.")
    expect(dialog).to_contain_text(MARKUP)
    page.keyboard.press("Escape")
    assert ann.ask("POST", "/api/v1/jobs/statements/run").status == 200
    expect(row(page, "took 2 files")).to_contain_text("done")  # without a reload
    page.locator(".notice").get_by_role("button", name="Refresh").click()
    expect(row(page, MARKUP)).to_contain_text("taken")
    assert not faults_in_soak(page)
    page.set_viewport_size({"width": 320, "height": 700})
    assert not too_wide(page)
    page.set_viewport_size({"width": 1280, "height": 800})

    page.get_by_role("link", name=f"out/{MARKUP}").click()
    expect(page.get_by_role("list", name="Timeline")).to_contain_text(f"Fetched from out/{MARKUP}")
    transfer_id = page.url.partition("id=")[2]
    listed = cluster.run("job", "files", "statements", f"out/{MARKUP}").stdout.decode()
    assert f"see raftmft transfer show {transfer_id}" in listed
    page.go_back()

    do(page, f"Forget: out/{MARKUP}")
    expect(row(page, MARKUP)).to_have_count(0)
    assert "Its next run is at" in do(page, "Edit: statements", {"Schedule": "0 6 1 1 *"})
    picture(page, "job")
    do(page, "Edit: statements", {"Marker file": "READY"})
    cluster.run("job", "run", "statements")
    sftp_partner.remove(f"out/{MARKUP}")
    assert cluster.run("job", "run", "statements", check=False).returncode == 1
    expect(page.get_by_role("alert")).to_contain_text("1 file left the partner's server")
    page.get_by_role("link", name="Show lost files").click()
    expect(row(page, MARKUP)).to_contain_text("lost")
    do(page, "Acknowledge: statements")
    expect(page.get_by_role("alert")).to_have_count(0)

    do(page, "Edit: statements", {"Remote directory": "missing"})
    do(page, "Run now: statements")
    expect(page.get_by_role("alert")).to_contain_text("The last run failed")
    do(page, "Disable: statements")
    job = ann.ask("GET", "/api/v1/jobs/statements").json
    assert (job["state"], job["names"], job["stable_for_s"]) == ("disabled", "*.xml", 0)
    do(page, "Remove: statements", {"Type statements to confirm": "statements"})
    expect(page.get_by_text("No jobs")).to_be_visible()
