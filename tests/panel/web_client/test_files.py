"""The web client's daily work, in a browser: on a desktop and a phone, by mouse and by keyboard."""

import json
import os
import re
from urllib.parse import parse_qs, quote, urlsplit

import pytest
from playwright.sync_api import expect

from tests.support.browser.accessibility import faults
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
from tests.support.browser.steps import picture
from tests.support.clients.https import Session, demo_login
from tests.support.cluster.harness import wait_for

LOGO = b"""<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 32 32" onload="localStorage.ran = 1">
<circle cx="16" cy="16" r="16" fill="#0b7a75"/><path d="M16 6l7 19-7-4-7 4z" fill="#fff"/></svg>"""
SITE = "Example Logistics"
MARKUP = "<img src=x onerror=alert(1)> 100% #1?+&.txt"
CONFIGURATION = {
    "folders": {"inbox": {}, "manuals": {}},
    "users": {
        "partner": {
            "protocols": "https",
            "max_upload_bytes": 1000,
            "names": "!*.exe",
            "grants": [{"folder": "inbox", "rights": "drop-box"}, {"folder": "manuals", "rights": "read-only"}],
        }
    },
}
# The next read of this many bytes returns only after `finishRead()`, as from a slow disk.
HOLD_NEXT_READ = """(size) => {
  const read = Blob.prototype.arrayBuffer;
  Blob.prototype.arrayBuffer = async function () {
    const bytes = await read.call(this);
    if (this.size !== size) return bytes;
    Blob.prototype.arrayBuffer = read;
    return new Promise((resolve) => (window.finishRead = () => resolve(bytes)));
  };
}"""
# Confirms a deletion and cancels it. The requests in progress succeed as soon as the dialog is gone, before the next
# paint. Returns the number of requests at that moment, and the final number.
CANCEL_DELETION = """async (dialog) => {
  const realFetch = fetch;
  const { promise: response, resolve: respond } = Promise.withResolvers();
  let requests = 0;
  window.fetch = (url, options) => {
    if (options.method !== "DELETE") return realFetch(url, options);
    requests++;
    return response;
  };
  const nextTask = () => new Promise((resolve) => setTimeout(resolve));
  dialog.querySelector("button.primary").click();
  await nextTask();
  const inProgress = requests;
  dialog.querySelector("button[type=button]").click();
  await null; // Preact renders in a microtask
  respond({ ok: true, status: 204, text: async () => "" });
  await nextTask();
  window.fetch = realFetch;
  return [inProgress, requests];
}"""


@pytest.fixture(scope="module")
def node(module_clusters, tmp_path_factory):
    node = module_clusters(1)
    logo = tmp_path_factory.mktemp("logo") / "logo.svg"
    logo.write_bytes(LOGO)
    node.run("logo", "set", str(logo))
    node.run("config", "set", "https.site_name", SITE)
    node.run("retention", "set", "/demo", "--versions", "3", "--trash", "30d")
    return node


@pytest.fixture(scope="module")
def api(node):
    with Session(node) as session:
        yield session


@pytest.fixture(scope="module")
def tab(browser, node):
    with client_tab(browser, node.https_url()) as page:
        expect(page).to_have_title(f"Sign in – {SITE}")
        sign_in(page, *demo_login(node))
        yield page


def open_folder(tab, api, path, files):
    """Creates a folder with these files, and shows it."""
    api.post(f"/files{path}?action=mkdir&parents").raise_for_status()
    for name, content in files.items():
        api.put(f"/files{path}/{name}?parents", data=content).raise_for_status()
    tab.goto(f"/#/files{path}")
    expect(button(tab, "Upload files")).to_be_visible()
    return tab


def test_files_are_browsed_downloaded_renamed_moved_deleted_and_restored(tab, api):
    page = open_folder(
        tab,
        api,
        "/Shipments",
        {
            "Archive/old.csv": b"old",
            "Customs/form.pdf": b"form",
            "Invoice 10.pdf": bytes(48_000),
            "Invoice 9.pdf": bytes(131_000),
            "Packing list.xlsx": b"list" * 5000,
            "Rates.csv": b"rates",
        },
    )
    expect(page).to_have_title(f"Shipments – {SITE}")
    expect(names(page)).to_have_text(
        ["Archive", "Customs", "Invoice 9.pdf", "Invoice 10.pdf", "Packing list.xlsx", "Rates.csv"]
    )
    assert page.locator(".brand img").evaluate("(logo) => logo.decode().then(() => localStorage.ran)") is None
    button(page, "Size").click()
    expect(names(page).nth(2)).to_have_text("Invoice 9.pdf")
    button(page, "Size").click()
    expect(names(page).nth(2)).to_have_text("Rates.csv")
    button(page, "Name").click()
    assert downloaded(page, page.get_by_role("link", name="Rates.csv").click) == b"rates"

    page.get_by_label("Select Customs").click()
    page.get_by_label("Select Invoice 10.pdf").click(modifiers=["Shift"])
    assert set(zip_content(downloaded(page, button(page, "Download as zip").click))) == {
        "Customs/form.pdf",
        "Invoice 9.pdf",
        "Invoice 10.pdf",
    }
    check_accessibility(page, "selection", "desktop", "phone")
    picture(page, "web-client")
    page.get_by_label("Search by name").fill("INVOICE")  # the hidden folder is no longer selected
    button(page, "Move").click()
    expect(button(page, "Move here")).to_be_disabled()
    button(page.get_by_role("dialog"), "Archive").click()
    expect(button(page, "Move here")).to_be_enabled()
    check_accessibility(page, "move", "desktop")
    confirm(page, "Move here")
    page.get_by_label("Search by name").fill("")
    expect(names(page)).to_have_text(["Archive", "Customs", "Packing list.xlsx", "Rates.csv"])

    dialog = act(page, "Rates.csv", "Rename")
    dialog.get_by_label("New name").fill("Packing list.xlsx")
    page.keyboard.press("Enter")
    expect(dialog.get_by_role("alert")).to_have_text("A file or folder with this name already exists.")
    dialog.get_by_label("New name").fill(MARKUP)
    confirm(page, "Rename")
    assert downloaded(page, page.get_by_role("link", name=MARKUP).click) == b"rates"

    expect(act(page, "Archive", "Delete")).to_contain_text("stay in the trash for 30 days. You can restore them")
    confirm(page, "Delete")
    expect(page.get_by_role("link", name="Archive")).to_have_count(0)
    api.post("/files/Shipments/Archive/old.csv?action=mkdir&parents").raise_for_status()
    page.get_by_role("link", name="Trash").click()
    act(page, "Invoice 9.pdf", "Restore")
    expect(page.get_by_text("Restored “Invoice 9.pdf”.")).to_be_visible()
    act(page, "old.csv", "Restore")
    expect(page.get_by_text("Restored as “old (2).csv”")).to_be_visible()
    page.goto("/#/files/Shipments/Archive")
    expect(names(page)).to_have_text(["old.csv", "Invoice 9.pdf", "old (2).csv"])
    page.get_by_role("navigation", name="Folders above").get_by_role("link", name="Shipments").click()
    expect(page.get_by_role("heading", name="Shipments")).to_be_focused()


def test_cancelling_a_deletion_starts_no_further_request(tab, api):
    page = open_folder(tab, api, "/Drafts", {f"{number}.txt": b"" for number in range(5)})
    page.get_by_label("Select 0.txt").click()
    page.get_by_label("Select 4.txt").click(modifiers=["Shift"])
    button(page, "Delete").click()
    dialog = page.get_by_role("dialog")
    expect(button(dialog, "Delete")).to_be_enabled()
    in_progress, in_total = dialog.evaluate(CANCEL_DELETION)
    assert in_total == in_progress == 3


def test_a_search_finds_files_in_subfolders_and_survives_reloading(tab, api):
    page = open_folder(
        tab,
        api,
        "/Projects",
        {
            "Übersicht 2026.txt": b"top",
            "caf%E9/2026 u%CC%88bersicht.pdf": b"deep",
            f"Customs/{quote(MARKUP)}": b"",
            "Customs/Forms/Übersicht 2025.pdf": b"",
        },
    )
    field = page.get_by_label("Search by name")
    results = page.locator("table.results .entry")
    field.fill("ÜBER 2*6*.t?t")
    expect(page.get_by_text("No name in this folder matches")).to_be_visible()
    field.fill("2026 ÜBER*.t?t")
    expect(names(page)).to_have_text(["Übersicht 2026.txt"])
    field.fill("2026 ÜBER")
    button(page, "Search subfolders").click()
    expect(page.get_by_text("2 results", exact=True)).to_be_visible()
    check_accessibility(page, "search", "desktop")
    assert downloaded(page, results.first.click) == b"deep"
    page.get_by_role("link", name="Files/Projects/caf\ufffd").click()
    expect(names(page)).to_have_text(["2026 u\u0308bersicht.pdf"])
    page.go_back()
    page.reload()
    expect(results).to_have_count(2)
    field.fill("% #1?+&")
    field.press("Enter")
    expect(results).to_have_text([MARKUP])
    field.fill("100_")
    field.press("Enter")
    expect(page.get_by_text("Nothing was found")).to_be_visible()
    api.put("/files/Projects/Customs/100_", data=b"late").raise_for_status()
    field.press("Enter")
    expect(results).to_have_text(["100_"])


def test_search_results_appear_in_parts_and_continue_after_an_error(tab):
    def found(first, count, cursor):
        return {
            "json": {
                "next": cursor,
                "entries": [
                    {
                        "name": f"n{at}",
                        "href": f"/files/n{at}",
                        "type": "file",
                        "size": at,
                        "rights": ["list"],
                        "modified": "2026-01-31T09:00:00Z",
                    }
                    for at in range(first, first + count)
                ],
            }
        }

    answers = {
        "": [found(0, 0, "a")],
        "a": [found(0, 3, "b")],
        "b": [{"status": 503}, found(3, 101, "c")],
        "c": [found(104, 1, None)],
    }

    def answer(route):
        route.fulfill(**answers[route.request.url.rpartition("after=")[2]].pop(0))

    with tab.route(re.compile("/api/search"), answer):
        tab.goto("/#/files?q=n")
        expect(tab.get_by_text("The search is not complete.")).to_be_visible()
        expect(tab.locator("table.results .entry")).to_have_count(3)
        button(tab, "Try again").click()
        expect(tab.get_by_text("The first 100 results. There are more.")).to_be_visible()
        assert answers["c"], "nothing is searched until the user wants more"
        button(tab, "Show more").click()
        expect(tab.get_by_text("105 results", exact=True)).to_be_visible()


def test_folders_are_dropped_and_nothing_is_replaced_without_asking(tab, api, tmp_path):
    page = open_folder(tab, api, "/Drops", {"a.txt": b"old a", "b.txt": b"old b", "b (2).txt": b"", "c.txt": b"old c"})
    tree = {f"tree/{number % 3}/{'long name ' * 12}{number}": str(number).encode() for number in range(12)}
    for name, content in {**tree, "a.txt": b"new a", "b.txt": b"new b", "c.txt": b"new c", "empty": b""}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(content)
    (tmp_path / "tree/hollow").mkdir()
    drop(page, *tmp_path.iterdir())
    expect(page.get_by_role("heading", name="Waiting for your decision")).to_be_visible()
    expect(upload_rows(page, "conflict")).to_have_count(3)
    check_accessibility(page, "conflicts", "phone")
    for name, decision in (("a.txt", "Replace"), ("b.txt", "Keep both"), ("c.txt", "Skip")):
        button(upload_rows(page, "conflict").filter(has_text=name), decision).click()
    expect(page.get_by_role("heading", name="16 uploads complete")).to_be_visible()
    button(page, "Close the uploads").click()
    expect(names(page)).to_have_text(["tree", "a.txt", "b (2).txt", "b (3).txt", "b.txt", "c.txt", "empty"])
    assert zip_content(api.get("/zip?dir=/Drops").content) == {
        **tree,
        "a.txt": b"new a",
        "b.txt": b"old b",
        "b (2).txt": b"",
        "b (3).txt": b"new b",
        "c.txt": b"old c",
        "empty": b"",
    }
    assert api.get("/files/Drops/tree/hollow/").ok

    dialog = act(page, "a.txt", "Versions")
    expect(button(dialog, "Restore")).to_be_visible()
    check_accessibility(page, "versions", "desktop")
    confirm(page, "Restore")
    assert api.get("/files/Drops/a.txt").content == b"old a"


def test_similar_files_are_neither_skipped_nor_confused_when_uploads_resume(tab, api, tmp_path):
    def lookalike(letter):
        (path := tmp_path / letter / "scan.bin").parent.mkdir()
        path.write_bytes(bytes(600_000) + letter.encode() + bytes(600_000))
        os.utime(path, (1e9, 1e9))
        return path

    page = open_folder(tab, api, "/Alike", {})
    a, b, c = map(lookalike, "abc")
    page.route("**/uploads/*", lambda route: route.abort() if route.request.method == "PATCH" else route.continue_())
    with page.expect_request(lambda request: request.method == "PATCH") as cut:
        choose(page, a)
    button(page, "Pause scan.bin").click()
    page.once("dialog", lambda dialog: dialog.accept())
    page.reload()
    expect(page.get_by_role("alert")).to_contain_text("1 upload did not finish")
    button(page, "Dismiss the notice").click()
    api.patch(
        "/uploads/" + cut.value.url.rpartition("/")[2],
        data=a.read_bytes()[: 1 << 20],
        headers={
            "Tus-Resumable": "1.0.0",
            "Upload-Offset": "0",
            "Content-Type": "application/offset+octet-stream",
        },
    ).raise_for_status()

    for path in (b, b):
        drop(page, path)
    expect(page.get_by_text("chosen twice")).to_be_visible()
    drop(page, c, tmp_path / "vanished.txt")
    expect(upload_rows(page, "failed")).to_contain_text("cannot be read")
    page.unroute("**/uploads/*")
    page.evaluate("dispatchEvent(new Event('online'))")
    button(page, "Keep both").click()
    expect(names(page)).to_have_text(["scan (2).bin", "scan.bin"])
    button(page, "Close the uploads").click()
    assert zip_content(api.get("/zip?dir=/Alike").content) == {
        "scan.bin": b.read_bytes(),
        "scan (2).bin": c.read_bytes(),
    }


def test_an_upload_that_is_paused_while_its_file_is_read_stays_paused_until_it_is_resumed(tab, api, tmp_path):
    (source := tmp_path / "film.mp4").write_bytes(os.urandom(2_000_000))
    (other := tmp_path / "notes.txt").write_text("notes")
    page = open_folder(tab, api, "/Paused", {})
    page.evaluate(HOLD_NEXT_READ, source.stat().st_size)
    choose(page, source)
    wait_for("the file to be read", lambda: page.evaluate("'finishRead' in window"))
    button(page, "Pause film.mp4").click()
    page.evaluate("finishRead()")

    choose(page, other)  # its row shows that the queue has been rendered since the read
    expect(upload_rows(page, "done")).to_contain_text("notes.txt")
    assert upload_rows(page, "paused").count() == 1
    button(page, "Resume film.mp4").click()
    expect(upload_rows(page, "done")).to_have_count(2)
    button(page, "Close the uploads").click()
    assert api.get("/files/Paused/film.mp4").content == source.read_bytes()


def test_unusual_file_names_are_escaped_and_keep_their_bytes(tab, api, tmp_path):
    long_names = {f"{number:02}{'%C3%A9' * 100}": b"" for number in range(12)}
    page = open_folder(
        tab,
        api,
        "/caf%E9",
        {"a%E2%80%AEtxt.exe": b"bidi", "b%FF": b"latin", "c%0Ad": b"lines", "z": b"not selected", **long_names},
    )
    expect(names(page).filter(has_text="txt.exe")).to_have_text("a\\u202etxt.exe")
    assert downloaded(page, page.get_by_role("link", name="b\ufffd").click) == b"latin"
    page.get_by_label("Select all").click()
    page.get_by_label("Select z").click()
    with page.context.expect_event("request", lambda request: request.method == "POST"):  # too long for an address
        archive = downloaded(page, button(page, "Download as zip").click)
    assert sorted(zip_content(archive).values()) == [*long_names.values(), b"bidi", b"latin", b"lines"]

    (tmp_path / "ü.txt").write_text("sent")
    choose(page, tmp_path / "ü.txt")
    button(page, "Close the uploads").click()
    assert api.get("/files/caf%E9/%C3%BC.txt").text == "sent"
    button(page, "New folder").click()
    page.keyboard.insert_text("a/b")
    page.keyboard.press("Enter")
    expect(page.get_by_role("alert")).to_have_text("A name cannot contain a slash (/).")
    page.keyboard.press("Escape")
    expect(button(page, "New folder")).to_be_focused()


def test_a_long_folder_renders_few_rows_and_the_keyboard_reaches_all(tab):
    total = 12_000

    def listing(route):
        query = parse_qs(urlsplit(route.request.url).query)
        start = int(query.get("after", [0])[0])
        end = min(total, start + int(query["limit"][0]))
        route.fulfill(
            json={
                "rights": ["list", "read"],
                "next": str(end) if end < total else None,
                "entries": [
                    {
                        "name": f"n{at}",
                        "href": f"/files/long/n{at}",
                        "type": "file",
                        "size": at,
                        "modified": "2026-01-31T09:00:00Z",
                    }
                    for at in range(start, end)
                ],
            }
        )

    page = tab
    with page.route(re.compile("/files/long/"), listing):
        page.goto("/#/files/long")
        expect(page.get_by_text("12,000 items")).to_be_visible()
    expect(page.get_by_role("table")).to_have_attribute("aria-rowcount", "12001")
    assert names(page).count() < 100
    page.get_by_role("link", name="n0", exact=True).focus()
    for key, name in (("End", "n11999"), ("ArrowUp", "n11998"), ("Home", "n0")):
        page.keyboard.press(key)
        expect(page.locator(":focus")).to_have_text(name)
        expect(page.locator(":focus")).to_be_in_viewport()
    page.evaluate("scrollTo(0, document.documentElement.scrollHeight / 2)")
    expect(page.get_by_role("link", name="n6005")).to_be_in_viewport()
    expect(page.locator(":focus")).to_have_text("n0")
    page.get_by_label("Search by name").fill("1199")
    expect(page.get_by_text("12 of 12,000 items")).to_be_visible()
    expect(names(page).last).to_have_text("n11999")


def test_a_drop_box_shows_what_was_sent_and_buttons_follow_the_rights(browser, node, tab, api, tmp_path):
    (tmp_path / "users.json").write_text(json.dumps(CONFIGURATION))
    node.run("apply", "-f", str(tmp_path / "users.json"))
    node.run("user", "set", "partner", "--password-stdin", input=b"sesame\n")
    node.run("folder", "grant", "manuals", "--user", "demo", "--rights", "all")
    wait_for("the grant", lambda: api.put("/files/manuals/guide.pdf", data=b"guide").ok)
    files = {tmp_path / "order-1042.csv": 640, tmp_path / "setup.exe": 10, tmp_path / "scan.tiff": 2000}
    for path, size in files.items():
        path.write_bytes(bytes(size))
    with client_tab(browser, node.https_url()) as page:
        sign_in(page, "partner", "sesame")
        page.get_by_role("link", name="manuals").click()
        button(page, "Actions for guide.pdf").click()
        expect(page.get_by_role("dialog").get_by_role("button")).to_have_text(["Download"])
        check_accessibility(page, "menu", "phone")
        page.keyboard.press("Escape")
        expect(page.locator(".page-head button")).to_have_count(0)

        page.goto("/#/files/inbox")
        choose(page, *files, label="Choose files")
        expect(upload_rows(page, "failed")).to_contain_text(["The limit is 1,000 B.", "setup.exe is not allowed"])
        expect(upload_rows(page, "done")).to_contain_text("order-1042.csv")
        check_accessibility(page, "drop box", "desktop")
        picture(page, "web-client-drop-box")
    assert b"order-1042.csv" in node.run("file", "list", "/:inbox").stdout

    tab.goto("/#/files/manuals")  # unlike this user's home, the folder has the default trash
    expect(act(tab, "guide.pdf", "Delete")).to_contain_text("for 7 days, unless space runs short.")
    tab.keyboard.press("Escape")
    node.run("config", "set", "trash.default_s", "0")
    expect(act(tab, "guide.pdf", "Delete")).to_contain_text("This cannot be undone")
    confirm(tab, "Delete permanently")


def create_link(page, name, action, fields):
    dialog = act(page, name, action)
    expect(dialog).to_contain_text("Use at least 12 characters.")
    for label, value in fields.items():
        dialog.get_by_label(label).fill(value)
    button(dialog, "Create link").click()
    url = dialog.get_by_label("Link", exact=True).input_value()
    expect(dialog.get_by_role("note")).to_contain_text("cannot be reached from the internet")
    button(dialog, "Close").click()
    return url


def test_a_visitor_uses_a_share_link_and_a_request_link(browser, tab, api, tmp_path):
    sent = tmp_path / "offer.txt"
    sent.write_bytes(b"from the visitor")
    owner = open_folder(tab, api, "/links", dict.fromkeys((quote(MARKUP), "inbox/offer.txt"), b"from the owner"))
    with client_tab(browser, api.url) as visitor:
        visitor.goto(create_link(owner, MARKUP, "Share", {"Password": "open, sesame", "Maximum downloads": "1"}))
        visitor.get_by_label("Password").fill("guess")
        button(visitor, "Open").click()
        expect(visitor.get_by_role("alert")).to_have_text("The password is wrong.")
        assert not faults(visitor)
        visitor.get_by_label("Password").fill("open, sesame")
        button(visitor, "Open").click()
        expect(visitor.get_by_text(MARKUP)).to_be_visible()
        assert not faults(visitor)
        with visitor.expect_download() as download:
            button(visitor, "Download").click()
        assert download.value.path().read_bytes() == b"from the owner"
        visitor.reload()
        expect(visitor.get_by_text("maximum number of downloads")).to_be_visible()

        visitor.goto(create_link(owner, "inbox", "Request files", {}))
        visitor.get_by_label("Your name").fill("Zoë; " + MARKUP)
        button(visitor, "Continue").click()
        choose(visitor, sent, label="Choose files")
        expect(upload_rows(visitor, "done")).to_have_count(1)
        assert not faults(visitor)
        assert api.get("/files/links/inbox/offer (2).txt").content == b"from the visitor"

        visitor.goto(create_link(owner, "inbox", "Share", {}))
        expect(names(visitor)).to_have_text(["offer (2).txt", "offer.txt"])
        owner.get_by_role("link", name="Links", exact=True).click()
        expect(owner.locator("tbody tr")).to_contain_text(["0 downloads", "1 upload", "1 of 1 download"])
        check_accessibility(owner, "links", "phone")
        owner.locator("tbody tr", has_text="1 upload").get_by_role("link").click()
        expect(owner.get_by_role("table", name="Uploads")).to_contain_text(f"offer (2).txtZoë; {MARKUP}")
        owner.go_back()
        button(owner, "Revoke the link to /links/inbox").first.click()
        confirm(owner, "Revoke")
        visitor.reload()
        expect(visitor.get_by_role("heading")).to_have_text("This link is not available")


def test_an_unfinished_file_has_a_badge_and_a_link_says_that_it_omits_one(browser, tab, api):
    owner = open_folder(tab, api, "/marks", {"in/a.csv": b"1", "in/b.csv.part": b"2"})
    url = create_link(owner, "in", "Share", {})
    names(owner).click()
    expect(names(owner).filter(has=owner.get_by_text("Unfinished"))).to_contain_text(["b.csv.part"])
    check_accessibility(owner, "unfinished", "desktop")
    with client_tab(browser, api.url) as visitor:
        visitor.goto(url)
        expect(names(visitor)).to_have_text(["a.csv"])
        expect(visitor.get_by_text("This list omits 1 unfinished file.")).to_be_visible()
        assert not faults(visitor)


def test_the_start_directory_is_opened_first(browser, node):
    options = ("--protocols", "https", "--start-directory", "/Zürich 100%", "--password-stdin")
    node.run("user", "add", "branch", *options, input=b"sesame\n")
    with client_tab(browser, node.https_url()) as page:
        sign_in(page, "branch", "sesame")
        expect(page).to_have_title(re.compile("^Zürich 100% "))
        expect(button(page, "Upload files")).to_be_visible()
        page.goto("/#/files")
        expect(names(page)).to_have_text(["Zürich 100%"])
