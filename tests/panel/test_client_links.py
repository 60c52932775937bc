"""Share links and request links in the browser: for their owner and their visitors."""

from playwright.sync_api import expect

from tests.e2e.https import Session, demo_login
from tests.panel import steps
from tests.panel.client_steps import (
    act,
    button,
    check_accessibility,
    choose,
    client_tab,
    confirm,
    names,
    sign_in,
    upload_rows,
)
from tests.panel.test_for_everybody import faults

NAME = "<b>report & co.txt"


def create_link(page, name, action, fields):
    dialog = act(page, name, action)
    for label, value in fields.items():
        dialog.get_by_label(label).fill(value)
    button(dialog, "Create link").click()
    url = dialog.get_by_label("Link", exact=True).input_value()
    button(dialog, "Close").click()
    return url


@steps.ONE_NODE
def test_a_share_link_and_a_request_link(browser, cluster, tmp_path):
    files, sent = Session(cluster), tmp_path / "offer.txt"
    sent.write_bytes(b"from the visitor")
    for name in (NAME, "inbox/offer.txt"):
        files.put(f"/files/{name}?parents", data=b"from the owner").raise_for_status()
    with files, client_tab(browser, files.url) as owner, client_tab(browser, files.url) as visitor:
        sign_in(owner, *demo_login(cluster))
        visitor.goto(create_link(owner, NAME, "Share", {"Password": "sesame", "Maximum downloads": "1"}))
        visitor.get_by_label("Password").fill("guess")
        button(visitor, "Open").click()
        expect(visitor.get_by_role("alert")).to_have_text("The password is wrong.")
        assert not faults(visitor)
        visitor.get_by_label("Password").fill("sesame")
        button(visitor, "Open").click()
        expect(visitor.get_by_text(NAME)).to_be_visible()
        assert not faults(visitor)
        with visitor.expect_download() as download:
            button(visitor, "Download").click()
        assert download.value.path().read_bytes() == b"from the owner"
        visitor.reload()
        expect(visitor.get_by_text("maximum number of downloads")).to_be_visible()

        visitor.goto(create_link(owner, "inbox", "Request files", {}))
        choose(visitor, sent, label="Choose files")
        expect(upload_rows(visitor, "done")).to_have_count(1)
        assert not faults(visitor)
        assert files.get("/files/inbox/offer (2).txt").content == b"from the visitor"

        visitor.goto(create_link(owner, "inbox", "Share", {}))
        expect(names(visitor)).to_have_text(["offer (2).txt", "offer.txt"])
        owner.get_by_role("link", name="Links").click()
        expect(owner.locator("tbody tr")).to_contain_text(["0 downloads", "1 upload", "1 of 1 download"])
        check_accessibility(owner, "links")
        button(owner, "Revoke the link to /inbox").first.click()
        confirm(owner, "Revoke")
        visitor.reload()
        expect(visitor.get_by_role("heading")).to_have_text("This link is not available")
