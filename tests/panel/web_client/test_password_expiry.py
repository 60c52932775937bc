"""The expiry of a password in the panel and the web client, and the change of an expired one."""

import pytest
from playwright.sync_api import expect

from tests.support.browser.client_steps import button, client_tab, sign_in
from tests.support.browser.steps import do, row, visit
from tests.support.cluster.host_faults import HostFaults
from tests.support.mailbox import Mailbox

pytestmark = [
    pytest.mark.usefixtures("faulty_hosts"),
    pytest.mark.timings(
        {"features.accounts.password_expiry.LOOK_EVERY_S": 0.2, "features.accounts.password_expiry.RETRY_MS": 200}
    ),
]
OLD = "the first password"


def test_the_pages_show_the_expiry_and_the_web_client_replaces_an_expired_password(browser, page, cluster):
    cluster.run("group", "add", "staff")
    cluster.run(
        "user", "add", "bob", "--password-stdin", "--protocols", "https", "--group", "staff", input=OLD.encode()
    )
    visit(page, "group?name=staff")
    do(page, "Edit: staff", {"Maximum age of passwords in days": "1"})
    visit(page, "user?name=bob")
    expect(page.get_by_text("Password expires")).to_be_visible()
    visit(page, "expiring")
    expect(row(page, "bob")).to_contain_text("no mail server")

    with client_tab(browser, cluster.https_url()) as tab, Mailbox() as mailbox:
        mailbox.set_up(cluster)
        cluster.run("user", "set", "bob", "--email", "bob@example.org")
        sign_in(tab, "bob", OLD)
        tab.get_by_role("link", name="Account").click()
        expect(tab.get_by_text("It expires on")).to_be_visible()
        button(tab, "Sign out").click()

        for hours, subject in ((11.5, "soon"), (17.5, "soon"), (25, "expired")):
            for name in cluster.names:
                HostFaults(cluster.folder / name).shift_clock(int(hours * 3600))
            assert mailbox.next_to("bob@example.org").subject.endswith(subject)
        tab.get_by_label("User name").fill("bob")
        tab.get_by_label("Password", exact=True).fill(OLD)
        button(tab, "Sign in").click()
        expect(tab.get_by_text("Your password has expired.")).to_be_visible()
        for label in ("New password", "Repeat the new password"):
            tab.get_by_label(label, exact=True).fill("the second password")
        button(tab, "Change password and sign in").click()
        expect(button(tab, "Sign out")).to_be_visible()
