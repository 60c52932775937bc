"""The web client's trash, in a browser."""

from datetime import datetime, timedelta

import pytest
from playwright.sync_api import expect

from tests.support.browser.client_steps import act, button, check_accessibility, client_tab, names, sign_in, zip_content
from tests.support.clients.https import Session, demo_login


@pytest.fixture(scope="module")
def node(module_clusters):
    node = module_clusters(1)
    node.run("folder", "add", "team")
    node.run("folder", "grant", "team", "--user", "demo", "--rights", "all")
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


def upload(api, path, *contents):
    for content in contents:
        api.put(f"/files{path}?parents&overwrite", data=content).raise_for_status()


def open_trash(tab, word):
    tab.goto("/#/storage")
    tab.get_by_role("link", name="Trash").click()
    tab.get_by_label("Filter by name").fill(word)


def test_a_folder_is_one_entry_whose_restore_reports_and_repeats_what_has_failed(node, api, tab):
    upload(api, "/team/Plans/a.txt", b"old", b"new")
    upload(api, "/team/Plans/2026/b.txt", b"b")
    upload(api, "/team/Plans/2026/large.bin", bytes(2000))
    api.delete("/files/team/Plans?recursive").raise_for_status()
    node.run("folder", "set", "team", "--quota", "1000")
    open_trash(tab, "large")
    expect(tab.locator("table.files tbody tr")).to_contain_text(["3 files · in Files/team"])
    check_accessibility(tab, "trash", "phone")
    tab.get_by_role("link", name="Plans").click()
    expect(names(tab)).to_have_count(2)

    button(tab, "Restore all").click()
    dialog = tab.get_by_role("dialog")
    expect(dialog.get_by_role("alert")).to_contain_text("/team/Plans/2026/large.bin: There is not enough space")
    expect(dialog).to_contain_text("2 of 3 done")
    node.run("folder", "set", "team", "--quota", "1MiB")
    button(dialog, "Try again").click()
    expect(tab.get_by_text("Nothing of this folder is in the trash")).to_be_visible()
    restored = zip_content(api.get("/zip?dir=/team/Plans").content)
    assert restored == {"a.txt": b"new", "2026/b.txt": b"b", "2026/large.bin": bytes(2000)}


def test_a_file_is_one_row_with_its_versions_and_a_selection_is_restored(api, tab):
    for name in ("deleted", "existing", "moved", "other", "taken"):
        upload(api, f"/Reports/{name}.csv", b"1", b"22")
    api.post("/files/Reports/moved.csv?action=move&to=/team/moved.csv").raise_for_status()
    for name in ("deleted", "other", "taken"):
        api.delete(f"/files/Reports/{name}.csv").raise_for_status()
    api.post("/files/Reports/taken.csv?action=mkdir").raise_for_status()
    open_trash(tab, ".csv")
    button(tab, "Name").click()
    expect(names(tab)).to_have_text(["deleted.csv", "other.csv", "taken.csv"])

    dialog = act(tab, "deleted.csv", "Versions")
    expect(dialog.locator("tbody tr")).to_contain_text(["2 B", "1 B"])
    button(dialog, "Restore").last.click()
    expect(names(tab)).to_have_text(["other.csv", "taken.csv"])
    tab.get_by_label("Select all").click()
    button(tab, "Restore").click()
    expect(tab.get_by_text("Restored 2 items, and added a number to 1 taken name.")).to_be_visible()
    restored = zip_content(api.get("/zip?dir=/Reports").content)
    assert restored == {"deleted.csv": b"1", "existing.csv": b"22", "other.csv": b"22", "taken (2).csv": b"22"}


def test_a_folder_spans_pages_and_excludes_what_was_deleted_from_it_earlier(tab):
    def item(number, name, age):
        deleted = f"{datetime(2027, 1, 9) - age:%FT%TZ}"
        path = f"/Scans/{name}"
        times = {"deleted": deleted, "expires": deleted}
        return {"id": str(number), "path": path, "href": f"/files{path}", "deleted_folder": "/files/Scans"} | times

    items = [item(number, f"{number}.png", timedelta(seconds=number // 10)) for number in range(2500)]
    items.append(item(2500, "rejected.png", timedelta(hours=1)))

    def serve_page(route):
        start = int(route.request.url.partition("_")[2] or 0)
        end = start + 1000
        cursor = f"{-100 * end}_{end}" if end < len(items) else None
        route.fulfill(json={"items": [one | {"size": 1} for one in items[start:end]], "next": cursor})

    with tab.route("**/api/trash?*", serve_page):
        open_trash(tab, "")
        expect(tab.locator("table.files tbody tr")).to_contain_text(["2,500 files", "rejected.png"])
