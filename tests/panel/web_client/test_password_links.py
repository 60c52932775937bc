"""Invitations and password resets in a browser, with a real mail server."""

from playwright.sync_api import expect

from tests.support.browser.client_steps import button, check_accessibility, client_tab, sign_in
from tests.support.cluster.harness import wait_for
from tests.support.mailbox import Mailbox
from tests.support.one_time_codes import code


def choose(page, password):
    page.get_by_label("New password", exact=True).fill(password)
    page.get_by_label("Repeat the new password").fill(password)
    button(page, "Save password and sign in").click()


def test_a_person_accepts_an_invitation_and_resets_a_forgotten_password(browser, lone):
    lone.run("config", "set", "https.public_url", lone.https_url())
    lone.run("config", "set", "https.password_reset", "on")
    lone.run("user", "add", "bob", "--password-stdin", "--protocols", "https", input=b"his own")
    lone.run("user", "add", "ann", "--email", "ann@example.org", "--protocols", "https")
    with Mailbox() as mailbox:
        mailbox.set_up(lone)
        lone.run("user", "invite", "bob", "--ttl", "2d")
        lone.run("user", "uninvite", "bob")
        lone.run("user", "invite", "ann")
        with client_tab(browser, lone.https_url()) as page:
            sign_in(page, "bob", "his own")
            page.goto(invitation := mailbox.next_to("ann@example.org").url)
            expect(page.get_by_text("This browser is signed in as bob.")).to_be_visible()
            assert page.url.endswith("/#/invitation")
            wait_for("the delivery", lambda: b"ann@example.org was accepted" in lone.run("user", "show", "ann").stdout)
            page.reload()
            expect(page.get_by_text("Use at least 12 characters.")).to_be_visible()
            choose(page, "1")
            expect(page.get_by_role("alert")).to_contain_text("must have at least 12 characters")
            choose(page, "first password")
            expect(page.locator(".who")).to_contain_text("ann")
            page.goto(invitation)
            page.get_by_role("link", name="Go to sign-in").click()
            button(page, "Sign out").click()

            lone.run("user", "api-key", "create", "ann", "nightly")
            seed = lone.run("user", "totp", "enable", "ann").stdout.split()[-1].decode()
            page.get_by_role("link", name="Forgot password?").click()
            page.get_by_label("User name or email address").fill("Ann@example.org")
            button(page, "Send link").click()
            expect(page.get_by_role("heading", name="Check your email")).to_be_focused()
            page.goto(mailbox.next_to("ann@example.org").url)
            page.get_by_label("One-time code").fill(code(seed, 5))
            choose(page, "second password")
            expect(page.get_by_role("alert")).to_contain_text("code is incorrect")
            check_accessibility(page, "reset", "phone")
            page.get_by_label("One-time code").fill(code(seed))
            choose(page, "second password")
            expect(page.get_by_role("listitem")).to_contain_text(["1 API key"])
            page.get_by_role("link", name="Review your API keys").click()
            expect(button(page, "Revoke nightly")).to_be_visible()
        assert mailbox.next_to("ann@example.org").subject.endswith("was changed")


def test_a_link_that_is_opened_before_the_first_paint_is_followed(browser, lone):
    with client_tab(browser, lone.https_url()) as page:
        page.add_init_script("""addEventListener("DOMContentLoaded", () => {
            history.pushState(null, "", "#/forgot-password");
            dispatchEvent(new HashChangeEvent("hashchange"));
        })""")
        page.reload()
        assert page.get_by_role("heading", level=1).inner_text() == "Forgot your password?"
