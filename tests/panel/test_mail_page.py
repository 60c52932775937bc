"""The mail server is set up, tested and removed in the panel."""

from playwright.sync_api import expect

from tests.support.browser.accessibility import faults, too_wide
from tests.support.browser.steps import ONE_NODE, begin, do, visit
from tests.support.mailbox import SENDER, Mailbox


@ONE_NODE
def test_a_local_server_is_set_allowed_tested_and_removed(page, cluster):
    main = page.get_by_role("main")
    visit(page, "mail")
    with Mailbox() as mailbox:
        do(page, "Set public URL", {"Public URL": "https://files.example.org"})
        do(page, "Set mail server", {"SMTP server": mailbox.server, "Encryption": "no", "Sender address": SENDER})
        expect(main).to_contain_text("No mail is sent until you allow")
        assert not faults(page) and not too_wide(page)
        do(page, "Allow this address")
        dialog = begin(page, "Send test message", {"Recipient": "ann@example.org"})
        dialog.get_by_role("button", name="Send", exact=True).click()
        expect(dialog).to_contain_text("The server accepted the message from n1.")
        assert mailbox.next_to("ann@example.org").url == "https://files.example.org/"
        dialog.get_by_role("button", name="Close").click()

    do(page, "Set up Microsoft 365", {"Tenant": "example.org", "Client ID": "app", "Client secret": "hush"})
    expect(main).to_contain_text("files@example.org, with OAuth 2.0")
    do(page, "Set up Microsoft 365", {"Sender address": "other@example.org"})  # keeps the stored secret
    assert b"login: other@example.org with OAuth" in cluster.run("mail", "show").stdout
    dialog = begin(page, "Remove")
    expect(dialog).to_contain_text("are no longer sent")
    dialog.locator(".primary").click()
    expect(main).to_contain_text("No mail server")
