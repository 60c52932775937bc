"""The daily work in the panel: finding out what happened to a file, and fixing what needs attention."""

import re
import socket
import threading
import zipfile
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from playwright.sync_api import expect

from raftmft.features.transfers.timeline import MAX_LOCATIONS
from tests.support.browser.accessibility import faults_in_soak
from tests.support.browser.pictures import picture_timeline, picture_transfers
from tests.support.browser.steps import FAST_STATUS, MAKES_PICTURES, ONE_NODE, SHARED_TAB, do, row, visit
from tests.support.cluster.harness import wait_for
from tests.support.cluster.rule_events import events

PHONE = {"width": 320, "height": 700}
DESKTOP = {"width": 1280, "height": 800}


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response(self.server.status)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


@pytest.fixture
def receiver(cluster):
    """The receiver of the rule erp, which fails until its `status` is changed. The rule scan has no scanner."""
    with ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as server, socket.socket() as scanner:
        server.status = 503
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        scanner.bind(("127.0.0.1", 0))  # it never listens
        erp, icap = (f"127.0.0.1:{one.getsockname()[1]}" for one in (server.socket, scanner))
        cluster.run("config", "set", "rules.allowed_hosts", f"{erp},{icap}")
        cluster.run(
            "rule",
            "add",
            "erp",
            "--on",
            "upload",
            "--names",
            "orders-*",
            "--attempts",
            "1",
            "--do",
            f"webhook url=http://{erp}/orders",
            "--do",
            "move to=done/",
        )
        cluster.run(
            "rule",
            "add",
            "scan",
            "--on",
            "inspect",
            "--names",
            "*.doc",
            "--hold",
            "--do",
            f"icap url=icap://{icap}/scan",
        )
        yield server
        server.shutdown()


def check_layout(page, *state_badges):
    """Asserts that a phone shows these badges without scrolling sideways. A soak also runs axe-core."""
    assert not faults_in_soak(page)
    page.set_viewport_size(PHONE)
    assert page.evaluate("document.documentElement.scrollWidth") <= PHONE["width"], page.url
    for badge in state_badges:
        box = badge.bounding_box()
        assert 0 <= box["x"] and box["x"] + box["width"] <= PHONE["width"], page.url
    page.set_viewport_size(DESKTOP)


def open_from_front_page(page, link):
    page.locator("#verdict a").click()
    page.get_by_role("link", name=link).click()


@ONE_NODE
@pytest.mark.timings(FAST_STATUS)
def test_the_panel_shows_a_refused_upload_a_failed_delivery_and_a_missed_file(page, cluster, receiver, tmp_path):
    page.goto("/")
    expect(page.get_by_role("heading", name="The cluster is healthy")).to_be_visible()
    expect(page.get_by_text("No files were transferred")).to_be_visible()

    cluster.run("user", "set", "demo", "--names", "!*.exe")
    cluster.run("expect", "add", "invoices", "--user", "demo", "--names", "invoice-*", "--collect-within", "1s")
    names = (
        "invoice-0131.pdf",
        "orders-29.csv",
        "orders-30.csv",
        "orders-31.csv",
        "orders-32.csv",
        "contract.doc",
        "setup.exe",
    )
    cluster.sftp("n1", "".join(f"-put {__file__} {name}\n" for name in names))
    wait_for("the record of the refusal", lambda: cluster.audit("--kind", "upload_failed"))
    problems = page.get_by_role("list", name="Needs attention").get_by_role("listitem")
    expect(problems).to_contain_text(["invoices", "1 file is stuck in inspection", "4 events of rule erp failed"])
    expect(page.locator("#verdict")).to_have_text("3 problems")
    visit(page, "cluster")
    expect(page.locator(".verdict h2")).to_contain_text("3 other problems need attention")
    if MAKES_PICTURES:
        picture_transfers(page)

    # Why was the upload refused?
    visit(page, "user?name=demo")
    page.get_by_role("main").get_by_role("link", name="Transfers").click()
    expect(row(page, "orders-31.csv").locator(".delivery .badge")).to_have_text("failed")
    expect(row(page, "setup.exe")).to_contain_text("name not allowed")
    check_layout(
        page, row(page, "setup.exe").locator(".result .badge"), row(page, "orders-31.csv").locator(".delivery .badge")
    )
    page.get_by_label("File name").fill("SETUP")
    page.get_by_label("Result").select_option("failed")
    page.get_by_label("Time range").select_option("24h")
    page.get_by_role("button", name="Search").click()
    expect(page.locator("td.file")).to_have_text(["setup.exe"])
    row(page, "setup.exe").locator(".reason").click()
    expect(page.get_by_text("The upload failed: name not allowed")).to_be_visible()

    # A failed delivery is retried from its timeline, from a selection, and with all others of its rule.
    receiver.status = 200
    open_from_front_page(page, "Show failed events")
    check_layout(page, row(page, "orders-31.csv").locator(".state .badge"))
    row(page, "orders-31.csv").locator(".error").click()
    expect(page.get_by_role("list", name="Attempts")).to_contain_text("503")
    check_layout(page)
    page.get_by_role("link", name="Show the file's timeline").click()
    timeline = page.get_by_role("list", name="Timeline").get_by_role("listitem")
    expect(timeline).to_contain_text(["by demo from 127.0.0.1", "503"])
    check_layout(page)
    do(page, timeline.last.get_by_role("button").get_attribute("aria-label"))
    expect(timeline).to_contain_text(["Uploaded", "503", "200", "Moved from /demo/orders-31.csv"])
    expect(timeline.get_by_role("button")).to_have_count(0)
    if MAKES_PICTURES:
        picture_timeline(page, cluster, f"get done/orders-31.csv {tmp_path}\n")
    page.get_by_role("link", name="/demo/done/orders-31.csv").click()
    page.locator(".links").get_by_role("link", name="Transfers").click()
    expect(page.locator("td.delivery .badge").last).to_have_text("done")

    open_from_front_page(page, "Show failed events")
    row(page, "orders-29.csv").get_by_role("checkbox").check()
    page.locator(".selection").get_by_role("button", name="Drop").click()
    page.locator("dialog .primary").click()
    expect(page.locator("td.what")).to_have_text(["upload /demo/orders-32.csv", "upload /demo/orders-30.csv"])
    do(page, "Retry all failed")
    expect(page.get_by_text("No matches")).to_be_visible()
    visit(page, "transfers?name=orders-29")
    page.get_by_role("link", name="orders-29.csv").click()
    expect(page.get_by_text("The event was dropped")).to_be_visible()
    expect(timeline.get_by_role("button")).to_have_count(0)

    # A pending file is released.
    open_from_front_page(page, "Show pending files")
    check_layout(page, row(page, "contract.doc").locator("[data-is=stuck]"))
    page.get_by_role("link", name="/demo/contract.doc").click()
    expect(page.get_by_role("heading", name="contract.doc")).to_be_visible()
    assert not faults_in_soak(page)
    do(page, "Release: /demo/contract.doc")
    page.get_by_role("link", name="Show the file's timeline").click()
    expect(timeline).to_contain_text([re.compile("Waiting for inspection"), "released"])

    # The missed file is on the front page until it is dismissed.
    expect(page.locator("#verdict")).to_have_text("1 problem")
    open_from_front_page(page, "Show missed files")
    expect(row(page, "invoice-0131.pdf").locator("[data-is=open]")).to_be_visible()
    do(page, "Dismiss: 1")
    expect(page.locator("#verdict")).to_have_text("ok")


@SHARED_TAB
def test_an_entry_of_a_nested_archive_leads_to_its_upload(page, cluster, tmp_path):
    with zipfile.ZipFile(tmp_path / "inner.zip", "w") as archive:
        for number in range(MAX_LOCATIONS + 1):
            archive.writestr(f"invoice-{number}.csv", "text")
    with zipfile.ZipFile(tmp_path / "outer.zip", "w") as archive:
        archive.write(tmp_path / "inner.zip", "inner.zip")
    for name in ("outer", "inner"):
        cluster.run("rule", "add", name, "--on", "upload", "--names", f"{name}.zip", "--do", f"unzip to=/demo/{name}/")
    cluster.sftp("n1", f"put {tmp_path}/outer.zip\n")
    wait_for(
        "the last entry",
        lambda: "outer.zip" in str(cluster.run("transfer", "list", "--name", f"invoice-{MAX_LOCATIONS}.csv").stdout),
    )

    visit(page, "transfers?name=invoice-47")
    expect(row(page, "outer.zip")).to_contain_text("became /demo/inner/invoice-47.csv")
    check_layout(page)
    page.get_by_role("link", name="outer.zip").click()
    expect(page.get_by_text("Unpacked to")).to_contain_text(["/demo/inner/invoice-47.csv"])
    expect(page.get_by_text("Unpacked to")).to_have_count(1)
    page.get_by_role("link", name="Show all files").click()
    expect(page.get_by_text("Unpacked to")).to_have_count(MAX_LOCATIONS + 2)


@SHARED_TAB
def test_a_double_click_sends_a_transfer_again_once(page, cluster, receiver, tmp_path):
    receiver.status = 200
    (tmp_path / "orders-1.csv").write_text("1")
    cluster.sftp("n1", f"put {tmp_path}/orders-1.csv\n")
    events(cluster, "erp", "done")
    visit(page, "transfers")
    page.get_by_role("link", name="orders-1.csv").click()
    page.get_by_role("button", name="Send again").click()
    page.get_by_label("even if a correction").check()
    expect(page.locator("#impact")).to_contain_text("Action 2: move to /demo/done/")
    page.locator("dialog .primary").dblclick()
    expect(page.locator("[data-step=action]")).to_have_count(4)
    expect(page.locator("[data-step=resent]")).to_contain_text("regardless of corrections")
    events(cluster, "erp", "done", "done")


@ONE_NODE
@pytest.mark.timings(FAST_STATUS | {"core.recalls.unrenamed.RECONNECT_MS": 1})
def test_the_panel_leads_to_the_command_that_delivers_a_file_with_a_temporary_name(page, cluster):
    cluster.run("rule", "add", "take", "--on", "upload", "--names", "*.csv", "--do", "move to=done/")
    cluster.sftp("n1", f"put {__file__} orders.csv.part\nput {__file__} scratch.tmp\n")
    page.goto("/")
    expect(page.locator("[data-kind=unrenamed-files]")).to_contain_text("/demo/orders.csv.part is not delivered")
    page.get_by_role("link", name="Show the upload").click()
    row(page, "orders.csv.part").get_by_role("link", name="orders.csv.part").click()
    command = "raftmft file move /demo/orders.csv.part /demo/orders.csv"
    expect(page.locator("[data-step=unrenamed]")).to_contain_text(command)
    assert f"Next: {command}" in cluster.run("status").stdout.decode()

    cluster.run(*command.split()[1:], "--yes")
    wait_for("the delivery", lambda: b'"delivery": "done"' in cluster.run("transfer", "list", "-o", "json").stdout)
    assert b"orders.csv" in cluster.run("file", "list", "/demo/done").stdout
    assert cluster.attention() == [[]]
