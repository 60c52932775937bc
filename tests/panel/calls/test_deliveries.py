"""The panel tells an administrator whether the partner got a file, and if not, why."""

import csv
import io
import re
from contextlib import ExitStack

import pytest
from playwright.sync_api import expect

from raftmft.core.audit.transfer_csv import PAGE_ROWS
from tests.support.browser.accessibility import faults_in_soak, too_wide
from tests.support.browser.steps import SHARED_TAB, begin, do, row, visit
from tests.support.cluster.rule_events import events
from tests.support.rules.recording_partner import recording_partner

pytestmark = SHARED_TAB
BACKLOG = 1100


@pytest.fixture
def add_partner(cluster, tmp_path):
    """Adds a partner NAME, with a connection of that name and the rule to-NAME, which pushes the directory NAME."""
    cluster.run("config", "set", "rules.allowed_hosts", "127.0.0.1")

    def add(name, *options):
        partner = servers.enter_context(recording_partner(tmp_path / name))
        cluster.run("connection", "add", name, *partner.arguments)
        push = ("--do", f"push connection={name}")
        cluster.run("rule", "add", f"to-{name}", "--on", "upload", "--path", f"/demo/{name}", *options, *push)
        return partner

    with ExitStack() as servers:
        yield add


@pytest.fixture
def upload(cluster, tmp_path):
    """Uploads small files to a directory of the user demo."""
    (source := tmp_path / "content").write_text("100")
    return lambda directory, *names: cluster.sftp(
        "n1", f"-mkdir {directory}\n" + "".join(f"put {source} {directory}/{name}\n" for name in names)
    )


def check_layout(page):
    assert not faults_in_soak(page)
    page.set_viewport_size({"width": 320, "height": 700})
    assert not too_wide(page)
    page.set_viewport_size({"width": 1280, "height": 800})


def exported(page):
    with page.expect_download() as download:
        page.get_by_role("link", name="Export CSV").click()
    return download.value.path().read_bytes()


def rows_of(table):
    return list(csv.DictReader(io.StringIO(table.decode("utf-8-sig"), newline="")))


def test_an_archived_file_waits_for_its_paused_partner(page, cluster, add_partner, upload):
    add_partner("paused")
    cluster.run("rule", "add", "archive", "--on", "upload", "--path", "/demo/paused", "--do", "copy to=/demo/archive/")
    cluster.run("connection", "pause", "paused")
    upload("paused", "monday.csv")
    upload("other", "monday.txt")
    events(cluster, "archive", "done")

    visit(page, "transfers?name=monday")
    expect(row(page, "monday.txt").locator(".delivery")).to_have_text("no rule matched")
    listed = row(page, "monday.csv")
    expect(listed.locator("[data-rule=archive] .badge")).to_have_text("done")
    expect(listed.locator("[data-rule=to-paused]")).to_contain_text(re.compile("waiting.*which is paused"))
    expect(listed.locator(".good")).to_have_count(0)
    check_layout(page)
    page.get_by_role("link", name="monday.csv").click()
    expect(page.locator("[data-rule=to-paused]")).to_contain_text(re.compile("waiting.*which is paused"))
    expect(page.locator("main .badge.good")).to_have_count(0)
    check_layout(page)

    cluster.run("connection", "resume", "paused")
    expect(page.locator(".deliveries .good")).to_have_text(["done", "done"])  # without a reload


def test_the_search_for_undelivered_files_finds_all_that_a_stopped_partner_lacks(page, cluster, add_partner, upload):
    partner = add_partner("stopped")
    upload("stopped", "0.csv")
    events(cluster, "to-stopped", "done")
    partner.is_down = True
    upload("stopped", "1.csv", "2.csv", "3.csv")
    undelivered = ["3.csv", "2.csv", "1.csv"]

    visit(page, "transfers")
    page.get_by_label("Connection").fill("stopped")
    page.get_by_label("Only undelivered").check()
    page.get_by_role("button", name="Search").click()
    expect(page.locator("td.file")).to_have_text(undelivered)
    assert page.url.endswith("#/transfers?connection=stopped&undelivered=true")
    expect(page.locator(".command")).to_contain_text("transfer list --connection stopped --undelivered")
    page.get_by_label("Only undelivered").uncheck()
    page.get_by_role("button", name="Search").click()
    expect(page.locator("td.file")).to_have_text([*undelivered, "0.csv"])

    for place in ("connection?name=stopped", "rule?name=to-stopped"):
        visit(page, place)
        check_layout(page)
        page.get_by_role("link", name="Show undelivered transfers").click()
        expect(page.locator("td.file")).to_have_text(undelivered)
    cluster.run("event", "drop", "--rule", "to-stopped", "--waiting", "--yes")


def test_a_file_stays_delivered_after_a_failed_resend(page, cluster, add_partner, upload):
    partner = add_partner("resent", "--attempts", "1")
    upload("resent", "invoice.xml")
    events(cluster, "to-resent", "done")
    (partner.root / "invoice.xml").write_text("another invoice")
    visit(page, "transfers?name=invoice.xml")
    page.get_by_role("link", name="invoice.xml").click()
    do(page, "Send again: invoice.xml")
    events(cluster, "to-resent", "done", "failed")

    visit(page, "transfers?rule=to-resent")
    expect(row(page, "invoice.xml").locator(".delivery .badge")).to_have_text("delivered, with a failed resend")
    check_layout(page)
    cluster.run("event", "drop", "--rule", "to-resent", "--yes")


def test_the_results_of_a_search_are_sent_again_after_one_preview(page, cluster, add_partner, upload):
    partner = add_partner("erp")
    upload("erp", "order-1.xml", "order-2.xml", "stock.xml")
    events(cluster, "to-erp", *["done"] * 3)
    partner.collect_all()
    visit(page, "transfers?name=order&connection=erp&range=24h")
    dialog = begin(page, "Send all again")
    expect(dialog.locator("#impact")).to_contain_text("2 files")
    expect(dialog.locator(".command")).to_contain_text("transfer resend --name '*order*' --connection erp --since")
    check_layout(page)
    dialog.locator(".primary").click()
    expect(dialog.locator(".result")).to_contain_text(re.compile(r"Files queued\s*2"))
    events(cluster, "to-erp", *["done"] * 5)
    assert [name for name, _ in partner.received] == ["order-1.xml", "order-2.xml"]


def test_a_transfer_is_found_by_the_name_that_the_partner_sees(page, cluster, add_partner, upload, gpg, tmp_path):
    (tmp_path / "public").write_bytes(gpg("-a --export"))
    partner = add_partner("payroll", "--results", "private", "--do", f"encrypt key=@{tmp_path}/public")
    upload("payroll", "pay.csv")
    events(cluster, "to-payroll", "done")
    assert [name for name, _ in partner.received] == ["pay.csv.pgp"]
    visit(page, "transfers?name=pay.csv.pgp")
    expect(page.locator("td.file a")).to_have_text(["pay.csv"])


def test_held_and_unknown_events_wait_for_a_decision(page, cluster, add_partner, upload):
    partner = add_partner("bank")
    partner.cut("renamed", lambda *names: not partner.collect(*names))
    upload("bank", "unsure.xml")
    events(cluster, "to-bank", "failed")
    cluster.run("connection", "pause", "bank")
    upload("bank", "first.xml", "second.xml", "wrong.xml")
    states = page.locator("td.state")

    visit(page, "rule?name=to-bank")
    do(page, "Disable: to-bank")
    visit(page, "events?rule=to-bank")
    expect(states).to_have_text(["held", "held", "held", "unknown"])
    expect(row(page, "first.xml")).to_contain_text("rule to-bank, which is disabled")
    expect(row(page, "first.xml").get_by_role("button")).to_have_text(["Drop"])

    cluster.run("rule", "set", "to-bank", "--enabled")
    for name in ("first.xml", "second.xml", "wrong.xml"):
        cluster.run("file", "remove", f"/demo/bank/{name}", "--reason", "check", "--yes")
    cluster.run("connection", "resume", "bank")
    unsure, first, _, wrong = events(cluster, "to-bank", *["failed"] * 4)
    page.get_by_role("button", name="Refresh").click()
    expect(row(page, "first.xml").get_by_role("button")).to_have_text(["Send", "Drop"])
    expect(row(page, "unsure.xml").get_by_role("button")).to_have_text(["The partner has it", "Send", "Drop"])
    check_layout(page)
    do(page, f"Drop: event {wrong['id']}")
    do(page, f"Send: event {first['id']}")
    visit(page, "rule?name=to-bank")
    page.locator("dl div", has_text="Held").get_by_role("link", name="2").click()
    expect(states).to_have_text(["held", "unknown"])
    begin(page, "Send all held").locator(".primary").click()
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("1 of 2 events not retried")
    page.keyboard.press("Escape")
    events(cluster, "to-bank", "failed", "done", "done")

    visit(page, "transfers?rule=to-bank&name=unsure")
    expect(page.locator("td.delivery .badge")).to_have_text("unknown")
    page.get_by_role("link", name="unsure.xml").click()
    do(page, f"The partner has it: event {unsure['id']}")
    expect(page.locator(".deliveries .badge")).to_have_text("done")
    assert [name for name, _ in partner.received] == ["unsure.xml", "first.xml", "second.xml"]


def test_a_long_queue_is_counted_and_exported_in_full_and_hides_no_other_partner(page, cluster, add_partner, upload):
    assert BACKLOG > PAGE_ROWS
    for name in ("busy", "quiet"):
        add_partner(name).refuses_logins = True
    upload("busy", *(f"{number}.csv" for number in range(BACKLOG - 1)), "a;=1+1")
    upload("quiet", "only.csv")

    visit(page, "overview")
    problems = page.get_by_role("list", name="Needs attention")
    expect(problems).to_contain_text(re.compile(r"busy is down \([^)]*\); 1,?100 events"))
    expect(problems).to_contain_text(re.compile(r"quiet is down \([^)]*\); 1 event"))
    waiting = page.locator("[data-part=waiting] li")
    expect(waiting).to_contain_text([re.compile("to-busy.*1,100 events"), re.compile("to-quiet.*1 event")])
    visit(page, "connection?name=busy")
    expect(page.locator("dl div", has_text="Waiting events").locator("dd")).to_have_text("1,100")

    page.get_by_role("link", name="Show undelivered transfers").click()
    table = exported(page)
    rows = rows_of(table)
    assert len({one["id"] for one in rows}) == len(rows) == BACKLOG
    assert (rows[0]["rules"], rows[0]["connections"]) == ("to-busy: waiting", "busy")
    assert "which is down" in rows[0]["causes"]
    assert rows[0]["location"] == "/demo/busy/a;'=1+1"
    command = ("transfer", "list", "--connection", "busy", "--undelivered", "-o", "csv")
    assert cluster.run(*command).stdout == table
    limited = cluster.run(*command, "--limit", "2")
    assert rows_of(limited.stdout) == rows[:2]
    assert f"--before {rows[1]['id']}" in limited.stderr.decode()
