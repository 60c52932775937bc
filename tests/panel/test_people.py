"""A person is invited in the panel, sends files, and resets a forgotten password. In a soak, a node dies meanwhile."""

import pytest
from playwright.sync_api import expect

from tests.support.browser.balancer import Balancer
from tests.support.browser.client_steps import act, button, check_accessibility, choose, client_tab, confirm, names
from tests.support.browser.steps import enter, visit
from tests.support.cluster.harness import wait_for
from tests.support.mailbox import Mailbox
from tests.support.one_time_codes import code

pytestmark = pytest.mark.timings({"core.links.notices.FIRST_AFTER_MS": 500})

NAME = 'Zoë <b>"Example"</b>'
ADDRESS = "zoe@example.com"
FIRST = "first@example.org"
SECOND = "second@example.org"
MESSAGE = "Here are the figures.\n<img src=x onerror=alert(1)> & more"
FILES = ["figures.csv", "notes <i>.txt", "report.pdf"]


@pytest.fixture
def mailbox():
    with Mailbox() as mailbox:
        yield mailbox


@pytest.fixture
def site(cluster):
    """The browser uses the last node while it is alive, and the panel is on n1."""
    with Balancer({name: cluster.https_url(name) for name in reversed(cluster.names)}) as balancer:
        yield balancer.url


def set_up(cluster, site, mailbox):
    mailbox.set_up(cluster)
    cluster.run("config", "set", "https.public_url", site)
    cluster.run("config", "set", "https.password_reset", "on")
    cluster.run("group", "add", "staff", "--totp-required")


def invite(panel):
    """Takes five inputs."""
    visit(panel, "onboard")
    step = panel.locator(".step:not([hidden])")
    panel.get_by_role("link", name="Person").click()
    enter(step, "Full name", NAME)
    enter(step, "Email address", ADDRESS)
    step.get_by_label("staff").check()
    button(step, "Invite").click()
    expect(step).to_contain_text(f"The invitation is being mailed to {ADDRESS}.")


def choose_password(page, password):
    page.get_by_label("New password", exact=True).fill(password)
    page.get_by_label("Repeat the new password").fill(password)
    button(page, "Save password and sign in").click()


def enroll(page):
    """Returns a recovery code."""
    page.get_by_label("One-time code").fill(code(page.locator(".seed code").inner_text()))
    button(page, "Turn on and sign in").click()
    recovery_code = page.get_by_role("list", name="Recovery codes").locator("code").first.inner_text()
    button(page, "Continue").click()
    return recovery_code


def send(page, paths):
    """Takes five inputs."""
    page.get_by_role("link", name="Send", exact=True).click()
    choose(page, *paths, label="Choose files")
    page.get_by_label("To", exact=True).fill(f"{FIRST}, {SECOND}")
    page.get_by_label("Message").fill(MESSAGE)
    check_accessibility(page, "send", "desktop")
    button(page, "Send").click()


@pytest.mark.parametrize(
    "cluster",
    [pytest.param(1, id="one node"), pytest.param(3, id="a node dies", marks=pytest.mark.soak)],
    indirect=True,
)
def test_an_invited_person_sends_files_and_resets_the_password(page, browser, cluster, site, mailbox, tmp_path):
    set_up(cluster, site, mailbox)
    invite(page)
    page.goto("about:blank")  # the panel's live updates would use a part of the CPU
    for name in FILES:
        (tmp_path / name).write_text(f"the content of {name}")

    with client_tab(browser, site) as person, client_tab(browser, site) as visitor:
        invitation = mailbox.next_to(ADDRESS).url
        visitor.goto(invitation)  # like a mail scanner that runs scripts
        expect(visitor.get_by_text(ADDRESS)).to_be_visible()
        person.goto(invitation)
        choose_password(person, "the first password")
        recovery_code = enroll(person)

        node_dies = "n3" in cluster.names
        if node_dies:
            mailbox.replies["RCPT"] = "451 try again later"
        send(person, [tmp_path / name for name in FILES])
        recipients = person.get_by_role("table", name="Recipients").locator("tbody tr")
        expect(recipients).to_have_count(2)
        if node_dies:
            expect(recipients).to_contain_text(["Sending…"] * 2)
            wait_for("n3 to attempt both messages", lambda: {FIRST, SECOND} <= set(mailbox.asked))
            cluster.kill("n3")
            mailbox.replies.clear()

        first = mailbox.next_to(FIRST)
        second = mailbox.next_to(SECOND)
        assert (first.subject, first.message["Reply-To"]) == (f"{NAME} has sent you 3 files", ADDRESS)
        assert "<img" in first.text and "<img" not in first.html
        visitor.goto(first.url)
        expect(names(visitor)).to_have_text(FILES)
        expect(visitor.get_by_role("main")).to_contain_text(f"From {NAME} ({ADDRESS}){MESSAGE.replace(chr(10), '')}")
        check_accessibility(visitor, "received", "phone")
        with visitor.expect_download() as download:
            visitor.get_by_role("link", name="report.pdf").click()
        assert download.value.path().read_text() == "the content of report.pdf"

        notice = mailbox.next_to(ADDRESS)
        assert notice.subject == f"{FIRST} downloaded report.pdf" and notice.url == person.url
        button(person, "Refresh").click()
        expect(recipients).to_contain_text(["Accepted by the mail server1 file", "Accepted by the mail serverNothing"])
        expect(person.get_by_role("table", name="Downloads")).to_contain_text(f"report.pdf{FIRST}")
        act(person, SECOND, "Withdraw")
        confirm(person, "Withdraw")
        expect(recipients.last).to_contain_text("Withdrawn")
        check_accessibility(person, "sent", "desktop")
        visitor.goto(second.url)
        expect(visitor.get_by_role("heading")).to_have_text("This link is not available")

        button(person, "Sign out").click()
        person.get_by_role("link", name="Forgot password?").click()
        person.get_by_label("User name or email address").fill(ADDRESS.upper())
        button(person, "Send link").click()
        person.goto(mailbox.next_to(ADDRESS).url)
        person.get_by_label("One-time code").fill(recovery_code)
        choose_password(person, "the second password")
        expect(person.get_by_role("listitem")).to_contain_text(["1 link"])
