"""The status document's `attention` follows the replicated state: each problem appears, and ends when it is fixed."""

from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest

from raftmft.core import commands as c
from raftmft.core.command import Verdict
from raftmft.core.inspection.commands import HeldDecide, HeldVerdict, ScreenedPublish
from raftmft.core.old_logs.commands import EventStep
from raftmft.core.rules.commands import EventRetry
from raftmft.features.rules.attention import LOST_SHOWN_MS, OVERDUE_MS
from raftmft.features.rules.feature import RulesFeature
from raftmft.node.api.outages import Outages
from raftmft.node.members.facts import BrokenRule
from tests.support.core.machine_world import content
from tests.support.node.features import attention_of, features_of

pytestmark = pytest.mark.slow


@pytest.fixture
def outages():
    return Outages("id-n1", SimpleNamespace(on_message=lambda *_: None))


@pytest.fixture
def entries(r, outages):
    """Returns the entries by kind, as they are this much later."""
    features = features_of(MagicMock(machine=r.machine), outages=outages)

    def entries(after_ms=0, broken=()):
        features.get(RulesFeature).broken = lambda: broken
        return {entry.kind: entry for entry in attention_of(features, r.now_ms + after_ms)}

    return entries


def fail(r, number, delay_ms=0):
    r.ok(EventStep(number, r.machine.events.get(number).turn, "HTTP 503", delay_ms))


def test_an_event_needs_attention_once_it_keeps_failing_and_until_it_is_retried(r, entries):
    r.rule()
    r.put(r.ann, "a")
    for _ in range(3):
        assert not entries()
        fail(r, 1, 1000)
    assert entries()["retrying-events"][1:5] == (
        1,
        "1 event of rule r keeps failing and is being retried: HTTP 503",
        "raftmft event list --waiting --rule r",
        "r",
    )
    fail(r, 1)
    assert [entry[:5] for entry in entries().values()] == [
        (
            "failed-events",
            1,
            "1 event of rule r failed and will not be retried automatically.",
            "raftmft event list --failed --rule r",
            "r",
        )
    ]
    r.ok(EventRetry((1,), False))
    assert not entries(2 * OVERDUE_MS)


def test_an_old_event_is_overdue_or_retrying_but_not_both(r, entries):
    for name in "abcde":
        r.rule(name)
    r.put(r.ann, "file")
    fail(r, 5, 3_600_000)
    assert not entries(80_000)
    assert list(entries(100_000)) == list(entries(OVERDUE_MS - 1000)) == ["retrying-events"]
    late = entries(OVERDUE_MS + 1000)
    assert late["retrying-events"].name == "e"
    assert late["overdue-events"][1:5] == (
        4,
        "4 events of rules a, b, c and 1 more are waiting, the oldest for more than 15 minutes.",
        "raftmft event list --waiting",
        "",
    )


def test_a_full_queue_is_shown_while_it_refuses_uploads(r, entries):
    r.ok(c.ConfigSet("rules.max_queue", "1"))
    r.rule()
    r.put(r.ann, "a")
    assert entries()["full-queues"].text.startswith("Uploads are being refused because the queue of rule r is full.")
    r.rule(enabled=False)
    assert "full-queues" not in entries()


def test_lost_events_are_shown_for_a_day(r, entries):
    r.ok(c.ConfigSet("rules.max_queue", "1"))
    r.rule(on=["login"])
    for _ in range(3):
        r.login()
    assert "full-queues" not in entries()
    assert entries(LOST_SHOWN_MS - 60_000)["lost-events"].count == 2
    assert "lost-events" not in entries(LOST_SHOWN_MS + 60_000)


def test_a_pending_file_is_stuck_after_an_error_or_a_long_wait(r, entries):
    r.rule("scan", ("inspect",), hold=True)
    upload = r.begin(r.ann, "a", truncate=True)["upload"]
    r.ok(ScreenedPublish(r.ann, upload, content(20), r.placement, "d", c.Attrs(), 0, False, Verdict()))
    number = r.index
    assert not entries()
    assert entries(20 * 60_000)["stuck-inspections"].text == "1 file is stuck in inspection for 20 min."
    r.ok(HeldVerdict(number, Verdict((), "scan", "connection refused", True)))
    assert entries()["stuck-inspections"].text.endswith(": scan: connection refused")
    r.ok(HeldDecide(number, True))
    assert not entries(2 * OVERDUE_MS)


def test_a_failing_inspector_is_shown_until_it_works_or_its_rule_changes(r, entries, outages):
    (version,) = r.rule("scan", ("inspect",)).passed
    for fix in (lambda: outages.inspected("scan", version, ""), lambda: r.rule("scan", ("inspect",), enabled=False)):
        outages.inspected("scan", version, "no\x1b answer")
        assert entries()["failing-inspectors"].text == (
            "Uploads are being refused because rule scan cannot inspect them: no\\u001b answer"
        )
        fix()
        assert not entries()


def test_a_syslog_receiver_needs_attention_while_it_fails(r, entries):
    r.ok(c.SyslogSet("logs:6514", "ca", b"", "json", None))
    version = r.index
    r.ok(c.SyslogSent(version, 0, "connection refused"))
    assert entries()["syslog"].text.endswith("logs:6514: connection refused")
    r.ok(c.SyslogSent(version, version))
    assert not entries()


def test_broken_rules_need_attention(entries):
    one = BrokenRule("a", ["no folder f"], False)
    other = BrokenRule("b", ["no user u"], False)
    assert entries(broken=[one])["broken-rules"].command == "raftmft rule show a"
    assert entries(broken=[one, other])["broken-rules"].text == "The rules a and b cannot run as configured."
