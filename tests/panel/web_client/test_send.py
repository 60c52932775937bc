"""Sending and requesting files in a browser, as a user whose root is a shared folder."""

import re
import threading
from base64 import b64encode
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from playwright.sync_api import expect

from tests.support.browser.client_steps import (
    act,
    button,
    check_accessibility,
    choose,
    client_tab,
    confirm,
    downloaded,
    drop,
    names,
    sign_in,
    upload_rows,
    zip_content,
)
from tests.support.clients.https import Session, demo_login
from tests.support.cluster.harness import wait_for
from tests.support.mailbox import Mailbox

LONG = "Quarterly_statement_" * 5 + "100% #1.txt"
LAWYER = "a.lawyer.with.a.very.long.address@chambers-of-a-long-name.example.org"


@pytest.fixture(scope="module")
def mailbox():
    with Mailbox() as mailbox:
        yield mailbox


class RefusingScanner(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        self.send_error(406)


@pytest.fixture(scope="module")
def scanner():
    with HTTPServer(("127.0.0.1", 0), RefusingScanner) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


@pytest.fixture(scope="module")
def node(module_clusters, mailbox, scanner):
    node = module_clusters(1)
    mailbox.set_up(node)
    node.run("config", "set", "https.public_url", node.https_url())
    node.run("user", "set", "demo", "--names", "!refused*")
    node.run("user", "add", "partner", "--password-stdin", input=b"sesame\n")
    node.run("rule", "add", "scan", "--on", "inspect", "--names", "*.bad", "--hold", "--do", f"http url={scanner}")
    node.run("retention", "set", "/demo", "--trash", "30d")
    node.run("folder", "add", "prices")
    for user in ("demo", "partner"):
        node.run("folder", "grant", "prices", "--user", user, "--at", "/", "--rights", "all")
    return node


@pytest.fixture(scope="module")
def api(node):
    with Session(node) as session:
        yield session


@pytest.fixture(scope="module")
def tab(browser, node):
    with client_tab(browser, node.https_url()) as page:
        sign_in(page, *demo_login(node))
        yield page


def write(directory, *paths):
    for path in paths:
        (directory / path).parent.mkdir(parents=True, exist_ok=True)
        (directory / path).write_text(path)


def send_to(page, addresses):
    page.get_by_label("To", exact=True).fill(addresses)
    button(page, "Send").click()


def drafts(api):
    return api.get("/api/drafts").json()["drafts"]


def check_page(page, name):
    assert "raftmft-sendings" not in page.url + page.locator("body").inner_text()
    check_accessibility(page, name, "phone")


def test_sending_returns_to_the_form_after_each_failure_and_omits_removed_files(tab, api, mailbox, tmp_path):
    write(
        tmp_path,
        "removed.txt",
        f"picked/{LONG}",
        "picked/refused.txt",
        "picked/virus.bad",
        "other/picked/sub/dropped.txt",
    )
    recipients = tab.get_by_label("To", exact=True)
    files = tab.locator(".chosen li")
    tab.goto("/#/send")
    choose(tab, tmp_path / "picked", label="Choose folder")
    expect(files).to_have_count(1)
    drop(tab, tmp_path / "other/picked")
    expect(files).to_have_count(2)
    drop(tab, tmp_path / "picked", tmp_path / "removed.txt")
    expect(files.locator("bdi")).to_have_text(["picked", "picked (2)", "removed.txt"])
    recipients.fill("first@example..org")
    recipients.press("Enter")
    expect(recipients).to_have_value("first@example..org, ")
    button(tab, "Send").click()
    expect(tab.get_by_role("alert")).to_contain_text("first@example..org")
    assert not drafts(api)

    recipients.clear()
    tab.context.grant_permissions(["clipboard-read", "clipboard-write"])
    tab.evaluate("navigator.clipboard.writeText('One <first@example.org>\\r\\nTwo <second@example.org>')")
    recipients.press("ControlOrMeta+V")
    button(tab, "Send").click()
    expect(upload_rows(tab, "done")).to_have_count(4)
    expect(tab.locator(":focus")).to_contain_text("Nothing has been sent, because an upload has failed")
    button(tab, "Cancel and go back").click()
    expect(tab.locator(":focus")).to_contain_text("Nothing was sent")
    expect(files.filter(has_text="is not allowed")).to_contain_text("picked/refused.txt")
    check_page(tab, "form")

    (draft,) = drafts(api)  # an upload whose cancellation was lost
    api.post(
        "/uploads",
        headers={
            "Tus-Resumable": "1.0.0",
            "Upload-Length": "9",
            "Upload-Metadata": b"path " + b64encode(f"{draft['path']}/lost".encode()),
        },
    ).raise_for_status()
    for name in ("picked/refused.txt", "removed.txt"):
        button(tab, f"Remove {name}").click()
    button(tab, "Send").click()
    expect(files.filter(has_text="The server has removed this file")).to_contain_text("virus.bad")
    button(tab, "Remove picked/virus.bad").click()
    button(tab, "Send").click()
    archive = api.get(mailbox.next_to("second@example.org").url.removeprefix(api.url) + "/zip?dir=/").content
    assert set(zip_content(archive)) == {f"picked/{LONG}", "picked (2)/sub/dropped.txt"}
    tab.get_by_role("link", name="picked", exact=True).click()
    expect(names(tab)).to_have_text([LONG])
    check_page(tab, "sent folder")


def test_a_sending_is_corrected_extended_deleted_and_found_in_the_history(browser, tab, api, mailbox, tmp_path):
    write(tmp_path, LONG)
    mailbox.replies["typo@example.org"] = "550 5.1.1 unknown"
    main = tab.locator("main")
    rows = tab.get_by_role("table", name="Recipients").locator("tbody tr")
    tab.goto("/#/send")
    choose(tab, tmp_path / LONG, label="Choose files")
    tab.get_by_label("To", exact=True).fill(f"{LAWYER}, typo@example.org")
    tab.get_by_text("Expiry and protection").click()
    tab.get_by_label("Valid for").select_option("3d")
    tab.get_by_label("Maximum downloads per recipient").fill("1")
    expect(main).to_contain_text("deleted after 3 days")
    button(tab, "Send").click()
    expect(rows).to_contain_text(["Accepted by the mail server", "Not delivered"])
    url = "/api" + tab.url.partition("#")[2]
    sent = api.get(url).json()
    expect(rows.last).to_contain_text(sent["recipients"][1]["mail_problem"], ignore_case=True)
    deletion = main.get_by_text("The files will be deleted on").locator("time")
    expect(deletion).to_have_attribute("datetime", sent["expires"])
    check_page(tab, "sending")

    send_to(act(tab, "typo@example.org", "Correct address"), "right@example.org")
    expect(rows.filter(has_text="typo@")).to_contain_text("Withdrawn")
    button(tab, "Add recipients").click()
    send_to(tab, "added@example.org")
    act(tab, LAWYER, "Resend")
    confirm(tab, "Resend")
    *_, resent = map(mailbox.next_to, ("right@example.org", "added@example.org", LAWYER, LAWYER))
    button(tab, "Extend").click()
    confirm(tab, "Extend")
    assert (extended := api.get(url).json()["expires"]) > sent["expires"]
    expect(deletion).to_have_attribute("datetime", extended)
    with client_tab(browser, api.url) as visitor:
        visitor.goto(resent.url)
        expect(visitor.get_by_text("You can download each file once")).to_be_visible()
        expect(visitor.get_by_role("heading")).to_have_text("Shared files")
        assert downloaded(visitor, names(visitor).click) == LONG.encode()
        wait_for("the record of the download", lambda: api.get(url).json()["uses"])
        visitor.reload()
        expect(visitor.get_by_text("You have no downloads left")).to_contain_text(LONG)
        act(visitor, LONG, "Download")
        expect(visitor.get_by_role("alert")).to_contain_text("Ask the sender")
        check_page(visitor, "visitor")

    button(tab, "Delete files now").click()
    expect(tab.get_by_role("dialog")).to_contain_text("in the trash for 30 days. To get them back, ask your admin")
    confirm(tab, "Delete")
    expect(main).to_contain_text("The files were deleted.")
    tab.goto("/#/links/history?q=nobody")
    expect(main).to_contain_text("No link matches")
    tab.get_by_role("searchbox").fill("right@")
    button(tab, "Search").click()
    expect(main).to_contain_text(LONG)
    check_page(tab, "history")
    tab.get_by_role("link", name=LONG).click()
    expect(tab.get_by_role("table", name="Sent files")).to_contain_text(LONG)
    expect(tab.get_by_role("table", name="Downloads")).to_contain_text(LAWYER)
    expect(rows.filter(has_text=LAWYER)).to_contain_text("1 file")


def test_received_files_are_private_and_outlive_their_request(tab, api, mailbox):
    tab.goto("/#/send/request")
    send_to(tab, "client@example.org")
    link = mailbox.next_to("client@example.org").url.removeprefix(api.url)
    for name in ("keep.txt", "spam.txt"):
        api.put(f"{link}/files/{name}", data=b"reply", headers={"X-Uploader-Name": "Zoe"}).raise_for_status()
    assert not api.get("/api/search?q=keep").json()["entries"]
    button(tab, "Revoke link").click()
    confirm(tab, "Revoke")
    tab.goto("/#/links")
    tab.get_by_role("table", name="Ended links that still have files").get_by_role("link", name="Request").click()
    assert downloaded(tab, names(tab).first.click) == b"reply"
    check_page(tab, "request")
    expect(act(tab, "keep.txt", "Move").get_by_role("status")).to_contain_text("read by partner")
    confirm(tab, "Move here")
    assert api.get("/files/keep.txt").content == b"reply"
    act(tab, "spam.txt", "Delete")
    expect(tab.get_by_role("dialog")).to_contain_text("To get it back, ask your administrator.")
    confirm(tab, "Delete")
    expect(names(tab)).to_have_count(0)


def test_the_readers_of_a_folder_are_shown_before_files_are_requested_into_it(tab, api):
    api.post("/files/in%20100%25?action=mkdir").raise_for_status()
    readers = api.get("/api/link-readers?href=/files/").json()["text"]
    tab.goto("/#/files")
    tab.reload()
    expect(act(tab, "in 100%", "Request files")).to_contain_text(readers, ignore_case=True)
    tab.goto("/#/send/request")
    button(tab, "Receive in a folder").click()
    button(tab, "in 100%").click()
    confirm(tab, "Use this folder")
    expect(tab.locator("form")).to_contain_text(readers, ignore_case=True)
    send_to(tab, "supplier@example.org")
    expect(tab.get_by_role("link", name="/in 100%")).to_be_visible()


def test_a_discarded_draft_is_uploaded_again_and_a_lost_answer_sends_nothing_twice(tab, api, tmp_path):
    def is_sending(request):
        return request.url.endswith("/api/links")

    def lose_answer(route):
        route.fetch()
        route.abort()

    write(tmp_path, "once.txt")
    tab.goto("/#/send")
    choose(tab, tmp_path / "once.txt", label="Choose files")
    with tab.route("**/api/links", lambda route: route.abort()):
        send_to(tab, "once@example.org")
        expect(tab.get_by_role("alert")).to_contain_text("The connection was lost")
    tab.goto("/#/links")
    button(tab, "Discard once.txt").click()
    confirm(tab, "Discard")
    assert not drafts(api)
    tab.goto("/#/send")
    expect(button(tab, "Send")).to_be_visible()
    with tab.route("**/api/links", lose_answer), tab.expect_event("requestfailed", is_sending):
        button(tab, "Send").click()
    button(tab, "Send").click()
    expect(tab.get_by_role("alert")).to_contain_text("has already sent these files")
    assert [link["names"] for link in api.get("/api/links").json()["links"]].count(["once.txt"]) == 1


def answering(tab, url, answer):
    return tab.route(re.compile(url), lambda route: route.fulfill(json=answer))


def test_the_page_says_why_nothing_can_be_sent(tab):
    def expect_page(text):
        tab.goto("/#/account")
        expect(tab.get_by_role("heading", level=1)).to_have_text("Account")
        tab.goto("/#/send")
        expect(tab.get_by_text(text)).to_be_visible()
        expect(button(tab, "Choose files")).to_have_count(0)

    with answering(tab, "/api/links$", {"required_protection": ["code"]}):
        expect_page("this server cannot send email")
