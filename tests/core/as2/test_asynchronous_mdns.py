"""Events that await an asynchronous MDN, and the queue of our own MDNs."""

import random

import pytest

from raftmft.core import commands as c
from raftmft.core.as2 import outbox
from raftmft.core.as2.profiles import Identity, Partner
from raftmft.core.command import Proof
from raftmft.core.rules.destinations.health import REFUSED, UNREACHABLE
from raftmft.core.rules.events import KEEP_FAILED_MS
from raftmft.core.state import Refuse

pytestmark = [pytest.mark.slow, pytest.mark.contract(14)]

HOUR_MS = 3_600_000


@pytest.fixture(autouse=True)
def _connections(r):
    for name in ("acme", "other"):
        r.ok(c.ConnectionSet(name, '{"url": "https://example.com"}'))


def upload(r, names="a", then="delete", **fields):
    r.rule(actions=[{"line": "push connection=acme"}, {"line": then}], attempts=1, **fields)
    for name in names.split():
        r.put(r.ann, f"f/{name}", 5)


def event(r, number=1):
    return r.machine.events.get(number)


def send(r, number=1, *, waits=True):
    assert number in r.due()
    one = event(r, number)
    message = r.ok(
        c.As2Sending(
            number, one.turn, one.member, 0, "acme", "US", "ACME", f"{number}.{one.item}", "mic", "a", "", Proof()
        )
    )["message"]
    if waits:
        wait(r, message, number)
    return message


def wait(r, message, number=1):
    r.ok(c.As2Await(number, event(r, number).turn, message, HOUR_MS, "push"))


def answer(r, message, state="confirmed"):
    r.ok(c.As2Verdict(message, "mic", state, "their reason"))


def step(r, number, error=""):
    r.ok(c.EventStep(number, event(r, number).turn, error))


def time_out(r, after_ms=HOUR_MS):
    r.now_ms += after_ms
    r.ok(c.EventsTimeOut())


@pytest.mark.parametrize("is_early", [False, True])
@pytest.mark.parametrize(("verdict", "expected"), [("confirmed", ("waiting", 1, [1])), ("failed", ("failed", 0, []))])
def test_an_mdn_settles_the_step_once_even_if_it_precedes_the_http_reply(r, is_early, verdict, expected):
    upload(r)
    message = send(r, waits=not is_early)
    answer(r, message, verdict)
    if is_early:
        wait(r, message)
    else:
        answer(r, message, verdict)
    assert (event(r).state, event(r).step, r.due()) == expected


def test_a_wait_is_neither_overdue_nor_affected_by_an_outage(r):
    upload(r)
    message = send(r)
    time_out(r, HOUR_MS // 2)
    r.ok(c.DestinationReport("connection acme", UNREACHABLE, r.index))
    assert r.ok(c.EventsExpire(event(r).member, "r", "connection acme")) == {"events": 0}
    assert "awaiting" in {group.kind for group in r.machine.backlog.groups()}
    assert not r.due(2 * HOUR_MS) and "receipt (MDN) of acme" in r.machine.events.blocker(event(r))
    answer(r, message)
    assert event(r).step == 1


@pytest.mark.parametrize("after_ms", [HOUR_MS, -HOUR_MS])
def test_a_missing_mdn_fails_the_event_and_a_late_one_completes_it(r, after_ms):
    r.now_ms += HOUR_MS
    upload(r, on_failure=[{"line": "move"}])
    r.ok(c.As2MdnIgnored(1, message := send(r), "it is not signed"))
    time_out(r, after_ms)
    assert "did not arrive" in event(r).error and "not signed" in event(r).error
    assert (r.machine.backlog.counts()["held"], r.machine.as2.messages.get(message).state, r.due()) == (
        1,
        "failed",
        [2],
    )
    answer(r, message)
    assert (r.machine.backlog.counts()["held"], event(r).step, r.due()) == (0, 1, [1])


def test_an_mdn_or_its_timeout_updates_the_last_result_of_the_connection(r):
    upload(r)
    message = send(r)
    time_out(r)
    assert "did not arrive" in r.machine.connections.last_use("acme").error
    answer(r, message)
    assert r.machine.connections.last_use("acme").error == ""


def test_a_retry_ends_the_wait_so_that_the_mdn_completes_no_other_action(r):
    upload(r, "a b")
    first = send(r)
    second = send(r, 2)
    r.rule(actions=[{"line": "push connection=other"}, {"line": "delete"}])
    r.ok(c.EventRetry((1,)))
    r.ok(c.EventRetry((2,), drop=True))
    answer(r, first)
    answer(r, second)
    assert (event(r).step, r.due(), r.machine.as2.messages.get(second).state) == (0, [1], "confirmed")


def test_the_files_of_a_session_wait_together_and_their_marker_waits_for_all(r):
    upload(r, "a b x.done")
    first = send(r)
    second = send(r, 2)
    for number, message in ((2, second), (1, first)):
        assert r.due() == [] and r.machine.events.blocker(event(r, 3)) == f"event {number}"
        answer(r, message)
        assert r.due() == [number]
        step(r, number)
    assert r.due() == [3]


@pytest.mark.parametrize("waits", [True, False])
def test_later_actions_keep_their_order(r, waits):
    upload(r, "a b", then="webhook")
    first = send(r)
    answer(r, send(r, 2, waits=waits))
    if not waits:
        step(r, 2)
    assert r.due() == []
    answer(r, first)
    assert r.due() == [1]
    step(r, 1)
    assert r.due() == [2]


def test_ordering_by_sender_delays_a_file_until_the_previous_mdn_wait_ends(r):
    upload(r, "a b", order="sender")
    send(r)
    assert r.due() == []
    time_out(r)
    assert r.due() == [2]


def test_a_batch_continues_with_its_next_file_after_each_mdn(r):
    upload(r, "a b x.done", batch_marker="*.done", folders=["f"])
    r.leave_alone()
    r.ok(c.BatchesStart((1,)))
    for is_late in (False, True, False):
        message = send(r)
        assert (event(r).step, r.due()) == (0, [])
        if is_late:
            time_out(r)
        answer(r, message)
    assert (event(r).step, r.due()) == (1, [1])


def test_each_partner_has_a_bounded_queue_of_our_mdns(r, monkeypatch):
    monkeypatch.setattr(outbox, "MAX_WAITING", 1)
    for partner in ("acme", "other"):
        r.ok(c.As2MdnQueue(partner, "1@x", b"receipt", "id-n1"))
    with pytest.raises(Refuse, match="are waiting"):
        r.machine.as2.outbox.add("acme", "2@x", b"receipt", "id-n1")
    assert event(r).destination != event(r, 2).destination
    step(r, 1)
    step(r, 2, "HTTP 400")
    assert [outbox.mdn_of(event(r, number)) for number in (1, 2)] == [b"", b"receipt"]
    assert r.machine.backlog.failed() == {":mdn": 1}
    r.now_ms += KEEP_FAILED_MS
    r.login("ann")
    assert r.machine.backlog.failed() == {}


def test_a_change_of_the_partner_or_its_connection_ends_the_delay_after_a_refused_login(r):
    r.ok(c.As2ProfileSet("identity", "us", Identity("us", 0, "US").spec()))
    r.ok(c.As2MdnQueue("acme", "1@x", b"receipt", "id-n1"))
    destinations = r.machine.events.destinations
    name = event(r).destination
    for change in (
        c.As2ProfileSet("partner", "acme", Partner("acme", 0, "ACME", identity="us").spec()),
        c.ConnectionSet("login", '{"url": "https://us@example.com", "as2_partner": "acme"}'),
    ):
        r.ok(c.DestinationReport(name, REFUSED, r.index))
        assert destinations.get(name).retry_ms
        r.ok(change)
        assert not destinations.get(name).retry_ms


@pytest.mark.parametrize("seed", range(10))
def test_no_mix_of_verdicts_retries_and_changes_of_order_leaves_an_event_stuck(r, seed):
    chance = random.Random(seed)
    messages = {}
    upload(r, "a b x.done c")
    r.ann = r.login("ann")
    upload(r, "e f y.done g")

    def run(number):
        if event(r, number).step:
            step(r, number)
        else:
            messages[number] = send(r, number)

    for _ in range(40):
        number, what = chance.randint(1, 8), chance.random()
        if what < 0.4 and r.due():
            run(chance.choice(r.due()))
        elif what < 0.7 and number in messages:
            answer(r, messages[number], chance.choice(["confirmed", "failed"]))
        elif 0.7 < what < 0.8:
            r.ok(c.EventRetry((number,), drop=chance.random() < 0.2))
        elif 0.8 < what < 0.9:
            upload(r, "", chance.choice(["delete", "webhook"]), order=chance.choice(["session", "sender"]))
        elif what > 0.9:
            time_out(r)
    for _ in range(20):
        for message in messages.values():
            answer(r, message)
        for number in r.due()[:1]:
            run(number)
    assert {one.state for one in r.machine.events.page()} == {"done"}
