"""The mail server as one destination of the cluster's messages and of rules, and international addresses."""

import asyncio
import math
import threading

import aiosmtplib
import pytest
import trio

from raftmft.core import commands as c
from raftmft.core.options import LINK_MAIL_KEY
from raftmft.core.rules.destinations.health import REFUSED, Destination
from raftmft.core.rules.destinations.names import CLUSTER_MAIL
from raftmft.features.mail import attention, smtp
from raftmft.features.mail.letter import Letter
from raftmft.node.egress.asyncio_bridge import idle_loops
from tests.support.mailbox import PASSWORD, SENDER, Mailbox
from tests.support.node.mail_world import MAIL
from tests.support.rules.action_world import CA_PEM

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:Session.login_data")]
WITH_TLS = pytest.mark.parametrize("w", ["starttls"], indirect=True)
LOGIN = {"tls": "starttls", "ca": CA_PEM, "user": "files", "password": PASSWORD}
JORG = "jörg@example.org"


async def until(condition):
    with trio.fail_after(60):
        while not condition():
            await trio.sleep(0.01)


async def add_rule(w, options="", name="tell", to="ops@example.org"):
    await w.api.do("POST", "/api/v1/rules", {"name": name, "on": ["login"], "actions": [f"mail to={to} {options}"]})


def own_server(w, password):
    return f"server={w.mailbox.server} from={SENDER} user=files password={password} ca='{CA_PEM}'"


def problems(w):
    return [one.kind for one in attention.entries(w.machine, w.vault, w.now_ms + 3_600_000)]


def server(w):
    return w.machine.events.destinations.get(CLUSTER_MAIL)


@WITH_TLS
async def test_a_stale_password_is_tried_once_per_mechanism_for_all_members_and_rules(w):
    await w.set_server(**LOGIN | {"password": "stale"})
    await add_rule(w)
    await add_rule(w, own_server(w, PASSWORD), "same")
    first, *_ = [await w.queue(member=f"id-n{at % 3 + 1}") for at in range(6)]
    await w.attempted(first)
    w.login("ann")
    assert {(one.member, one.destination) for one in w.machine.events.page()} == {("id-n1", CLUSTER_MAIL)}
    assert (server(w).result, w.mailbox.logins, problems(w)) == ("refused", ["files"] * 2, ["delayed-mail"])
    await w.queue("urgent@example.org", "reset")
    await w.set_server(**LOGIN)
    await until(lambda: len(w.mailbox.received) == 9)
    assert w.mailbox.asked[0] == "urgent@example.org" and w.mailbox.most_connections <= 3


def test_a_refused_login_is_tried_again_while_a_code_is_valid():
    one = Destination(CLUSTER_MAIL).failed(REFUSED, 0, 0, 0)
    minutes = []
    assert one.failed(REFUSED, 0, 0, 0).retry_ms == one.retry_ms, "an administrator's probe"
    for _ in range(5):
        minutes.append(one.retry_ms // 60_000)
        one = one.failed(REFUSED, 0, 0, one.retry_ms)
    assert minutes == [2, 7, 22, 82, 142]


@WITH_TLS
async def test_a_successful_test_ends_an_outage(w, monkeypatch):
    await w.set_server(**LOGIN | {"password": "new"})
    await w.attempted(await w.queue())
    held = await w.queue()
    monkeypatch.setattr("tests.support.mailbox.PASSWORD", "new")
    assert (await w.api.do("POST", f"{MAIL}/test", {"to": SENDER}))["ok"]
    assert (await w.attempted(held)).state == "done"


@WITH_TLS
async def test_the_stale_password_of_a_rule_does_not_stop_the_clusters_mail(w):
    await w.set_server(**LOGIN)
    await add_rule(w, own_server(w, "stale"))
    w.login("ann")
    await w.attempted(1)
    w.login("ann")
    assert (await w.attempted(await w.queue())).state == "done" and len(w.mailbox.logins) == 3


@WITH_TLS
async def test_link_mail_with_its_own_server_is_sent_while_the_cluster_mail_server_fails(w):
    await w.set_server(**LOGIN | {"password": "stale"})
    await w.attempted(await w.queue())
    held = await w.queue(template="link-share")
    with Mailbox() as own:
        await add_rule(w, f"server={own.server} tls=no from={SENDER}")
        w.ok(c.ConfigSet(LINK_MAIL_KEY, "tell"))
        assert (await w.attempted(await w.queue(template="link-share"))).state == "done"
        assert (await w.attempted(held)).state == "done" and server(w).failures


async def test_a_link_code_is_not_delayed_by_greylisted_or_hanging_mail(w):
    async def slowly(*given):
        while given[-1].rcpt_tos != ["urgent@example.org"] and not released.is_set():
            await asyncio.sleep(0.01)
        return await Mailbox.handle_DATA(w.mailbox, *given)

    released = threading.Event()
    w.mailbox.handle_DATA = slowly
    w.mailbox.replies["grey@example.org"] = "450 4.7.1 greylisted"
    await w.set_server()
    await add_rule(w)
    for _ in range(3):
        await w.attempted(await w.queue("grey@example.org"))
    assert not server(w).failures
    for _ in range(4):
        w.login("ann")
        await w.queue()
    await until(lambda: len(w.mailbox.asked) == 5)
    assert (await w.attempted(await w.queue("urgent@example.org", "link-code"))).state == "done"
    released.set()
    await until(lambda: len(w.mailbox.received) == 9)
    assert w.mailbox.most_connections == 3


async def test_idle_connections_count_toward_the_limit(w):
    idle_loops().idle_s = math.inf
    for number in range(5):
        await w.set_server(**{"from": f"files@{number}.example"})
        assert (await w.attempted(await w.queue())).state == "done"
    assert w.mailbox.most_connections == 3


async def test_mail_stays_queued_while_the_server_reports_an_exceeded_quota(w):
    await w.set_server()
    await add_rule(w, f"server={w.mailbox.server} tls=no from={SENDER}")
    w.mailbox.replies["DATA"] = "554 5.2.0 quota"
    w.login("ann")
    for number in (1, await w.queue(), await w.queue()):
        assert (await w.attempted(number)).state == "waiting"
    assert server(w).failures
    w.mailbox.replies.clear()
    await w.set_server()
    await until(lambda: len(w.mailbox.received) == 3)


@pytest.mark.parametrize(
    ("template", "reply", "expected"),
    [
        ("link-share", "550 5.1.1 unknown", []),
        ("link-code", "550 unknown", []),
        ("link-share", "450 4.1.2 no MX", []),
        ("link-share", "554 5.7.1 no relay", ["delayed-mail"]),
        ("invitation", "550 5.1.1 unknown", ["failed-mail"]),
    ],
)
async def test_a_refused_recipient_needs_attention_unless_a_user_mistyped_it(w, template, reply, expected):
    await w.set_server()
    w.mailbox.replies["RCPT"] = reply
    number = await w.queue(template=template)
    await until(lambda: not (event := w.machine.events.get(number)) or event.attempts)
    assert problems(w) == expected and w.machine.rules.counts()["failed"] == ("failed-mail" in expected)


async def test_plain_refusals_of_three_addresses_in_a_row_need_attention(w):
    async def send(*names, template="link-share"):
        for name in names:
            await w.queue(f"{name}@example.org", template)
            await until(lambda: not w.machine.rules.counts()["waiting"])

    await w.set_server()
    w.mailbox.replies = {"RCPT": "550 relay not permitted", "local@example.org": "250 OK"}
    await send("a", "a", "b", "local", "c", "d")
    await send("local", template="greeting")  # like the notice to the link's owner
    assert not problems(w)
    await send("e")
    assert problems(w) == ["failed-mail"]


async def test_international_addresses_are_sent_as_utf8_only_where_needed(w):
    letter = Letter("Hello", [], sender_name="Lee, Ann", reply_to="änn@example.org")
    await w.set_server()
    await w.mailer.send("test", letter, "bob@example.org")
    assert w.mailbox.next_to("bob@example.org").raw.isascii()
    await w.set_server(**{"from": "büro@müller.example"})
    await w.mailer.send("test", letter, JORG)
    assert w.mailbox.next_to(JORG).raw.decode().splitlines()[:3] == [
        'From: "Lee, Ann via Files" <büro@xn--mller-kva.example>',
        f"To: {JORG}",
        "Reply-To: änn@example.org",
    ]


async def test_a_server_without_smtputf8_still_gets_the_other_recipients(w):
    w.mailbox.has_utf8 = False
    await w.set_server()
    await add_rule(w, to=f"{JORG},ann@müller.example")
    w.login("ann")
    for event in (await w.attempted(1), await w.attempted(await w.queue(JORG))):
        assert event.state == "failed" and f"{JORG} (the server lacks SMTPUTF8" in event.error
    assert w.mailbox.next_to("ann@xn--mller-kva.example").raw.isascii() and not server(w).failures
    await w.set_server(**{"from": JORG})
    assert "choose another sender" in (await w.attempted(await w.queue())).error


@pytest.mark.parametrize("password", [PASSWORD, "stale"])
def test_only_the_first_use_of_a_password_tries_another_mechanism(password):
    async def logs_in():
        login = smtp.SmtpServer(mailbox.server, SENDER, "no", user="files", password=password)
        async with aiosmtplib.SMTP(hostname=login.endpoint[0], port=login.endpoint[1]) as client:
            await client.ehlo()
            try:
                await smtp._log_in(client, login)
            except aiosmtplib.SMTPAuthenticationError:
                return False
        return True

    with Mailbox() as mailbox:
        mailbox.broken_mechanism = "PLAIN"
        assert [asyncio.run(logs_in()) for _ in range(3)] == [password == PASSWORD] * 3
        assert len(mailbox.logins) == 4
