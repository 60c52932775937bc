"""The delivery of queued messages, in a cluster without rules."""

from __future__ import annotations

import json
from types import SimpleNamespace

import pytest

from raftmft.core import commands as c
from raftmft.core.options import LINK_MAIL_KEY, PUBLIC_URL_KEY
from raftmft.features.mail import mailer
from raftmft.features.rules.scheduler import RuleScheduler
from tests.support.mailbox import Mailbox
from tests.support.node.mail_world import MAIL, TOKEN

pytestmark = pytest.mark.slow

EVENTS = "/api/v1/events"


async def test_a_message_is_sent_and_its_secret_is_erased(w):
    await w.set_server()
    event = await w.attempted(await w.queue())
    assert (event.state, event.error) == ("done", "") and "message" not in event.facts
    assert w.mailbox.next_to("bob@example.org").url == f"https://files.example.org/open#{TOKEN}"
    assert (await w.api.get(MAIL))["messages"] == {"waiting": 0, "failed": 0, "done": 1}


@pytest.mark.parametrize(
    ("stage", "reply", "state"),
    [
        ("RCPT", "450 4.2.0 greylisted", "waiting"),
        ("RCPT", "550 5.1.1 User unknown in relay recipient table", "failed"),
        ("RCPT", "550 <sender@example.org> has no mailbox", "failed"),
        ("RCPT", "554 5.7.1 Relay access denied", "waiting"),
        ("RCPT", "554 5.7.1 <unknown[10.0.0.3]>: Client host rejected: Access denied", "waiting"),
        ("RCPT", "504 5.5.2 <files>: Helo command rejected: need fully-qualified hostname", "waiting"),
        ("RCPT", "530 5.7.0 log in first", "waiting"),
        ("MAIL", "553 not yours", "waiting"),
        ("DATA", "554 5.2.252 SendAsDenied", "waiting"),
        ("DATA", "554 spam", "failed"),
    ],
)
async def test_only_a_refusal_of_the_recipient_or_the_content_is_final(w, stage, reply, state):
    await w.set_server()
    w.mailbox.replies[stage] = reply
    event = await w.attempted(await w.queue())
    assert event.state == state and reply in event.error


async def test_correcting_the_server_sends_the_backlog_immediately_with_the_same_message_id(w):
    number = await w.queue()
    assert (await w.attempted(number)).error == mailer.NO_SERVER
    w.mailbox.replies["DATA"] = "451 later"
    await w.set_server()
    await w.attempted(number, 2)
    w.mailbox.replies.clear()
    await w.set_server()
    assert (await w.attempted(number, 3)).state == "done"
    await w.attempted(await w.queue())
    first, again, other = (message["Message-ID"] for message in w.mailbox.seen)
    assert first == again != other


async def test_an_expired_message_fails_with_its_last_error(w, monkeypatch):
    number = await w.queue(expires_ms=w.now_ms + 3_600_000)
    await w.attempted(number)
    monkeypatch.setattr("raftmft.features.rules.mail_attempt.now_ms", lambda: w.now_ms + 3_600_000)
    await w.set_server()
    event = await w.attempted(number, 2)
    assert (event.state, event.error) == ("failed", f"the message expired before it could be sent: {mailer.NO_SERVER}")
    assert not w.mailbox.asked


async def test_a_blocked_message_stays_queued_with_its_reason(w):
    await w.set_server()
    w.machine.mail.outbox.obstacles["test"] = lambda message: "not now"
    event = await w.attempted(await w.queue(about="test:1"))
    assert (event.state, event.error) == ("waiting", "not now") and not w.mailbox.asked


@pytest.mark.parametrize(
    "reply",
    [
        f"554 blocked: https://x/open#{TOKEN}",
        f"451 {'x' * 100} {TOKEN}",
        f"554 open#{TOKEN[:20]}= {TOKEN[20:]}",
        f"250 queued {TOKEN}",
    ],
)
async def test_no_part_of_a_token_is_kept_if_the_server_quotes_it(w, caplog, reply):
    await w.set_server()
    w.mailbox.replies["DATA"] = reply
    await w.attempted(number := await w.queue())
    kept = json.dumps(await w.api.get(f"{EVENTS}/{number}")) + caplog.text + repr(w.commands)
    assert reply[:3] in kept and TOKEN[:8] not in kept and TOKEN[-8:] not in kept


async def test_failed_messages_can_be_listed_retried_and_dropped(w):
    await w.set_server()
    w.mailbox.replies["RCPT"] = "550 unknown"
    first, second = [(await w.attempted(await w.queue())).id for _ in range(2)]
    listed = (await w.api.get(EVENTS, rule=":mail", state="failed"))["events"]
    assert [event["facts"]["detail"] for event in listed] == ["greeting to bob@example.org"] * 2
    assert (await w.api.get("/api/v1/impact/event-drop", rule=":mail"))["needs_confirmation"]
    await w.api.do("POST", f"{EVENTS}/drop", {"id": first})
    w.mailbox.replies.clear()
    assert await w.api.do("POST", f"{EVENTS}/retry", {"rule": ":mail"}) == {"events": 1}
    assert (await w.attempted(second)).state == "done"
    assert (await w.api.get(MAIL))["messages"] == {"waiting": 0, "failed": 0, "done": 1}


async def test_another_member_sends_the_messages_of_a_dead_one(w):
    await w.set_server()
    number = await w.queue(member="id-n2")
    driver = SimpleNamespace(status=lambda: SimpleNamespace(contacts={"id-n2": 600, "id-n3": 600}))
    await RuleScheduler(w.machine, w, driver, lambda: {"id-n2": 600, "id-n3": 600}, dict).look(w.now_ms)
    assert (await w.attempted(number)).state == "done"


async def test_link_mail_uses_the_server_of_the_configured_rule(w):
    await w.set_server()
    w.ok(c.ConfigSet(LINK_MAIL_KEY, "links"))
    assert w.mailer.obstacle("link-greeting") == mailer.NO_RULE and not w.mailer.obstacle("greeting")
    with Mailbox() as own:
        await w.api.do(
            "POST",
            "/api/v1/rules",
            {
                "name": "links",
                "on": ["login"],
                "enabled": False,
                "actions": [f"mail server={own.server} tls=no from=links@example.org to=x@example.org"],
            },
        )
        await w.attempted(await w.queue(template="link-greeting"))
        assert "links@example.org" in own.next_to("bob@example.org").message["From"] and not w.mailbox.received
    await w.api.do("PATCH", "/api/v1/rules/links", {"actions": ["mail to=x@example.org"]})
    await w.attempted(await w.queue(template="link-greeting"))
    assert w.mailbox.received


async def test_a_message_with_a_button_waits_for_the_public_url(w):
    assert w.mailer.obstacle("greeting") == mailer.NO_SERVER
    await w.set_server()
    w.ok(c.ConfigSet(PUBLIC_URL_KEY, ""))
    assert w.mailer.obstacle("greeting") == mailer.NO_URL and not w.mailer.obstacle("greeting", has_button=False)
    event = await w.attempted(await w.queue())
    assert (event.state, event.error) == ("waiting", mailer.NO_URL)
