"""The limits and the lifetime of queued messages (core/mail/)."""

from __future__ import annotations

import pytest

from raftmft.core import commands as c
from raftmft.core.mail import outbox
from raftmft.core.mail.limits import HOUR_MS
from raftmft.core.old_logs.commands import EventStep
from raftmft.core.rules.events import KEEP_FAILED_MS
from raftmft.core.rules.store import MAIL
from raftmft.core.state import Refuse


def advance(w, time_ms):
    w.now_ms += time_ms
    w.ok(c.AdminDid("time passes", "test"))


async def test_all_spellings_of_an_address_share_a_limit_that_recovers_gradually(w):
    limits = w.machine.mail.limits
    limits.take(limits.of_address("reset", "Bob+x@example.org"), 20)
    limit = limits.of_address("reset", "bob@example.org")
    with pytest.raises(Refuse, match="too many messages were sent to bob@example.org; try again in 3"):
        limits.take(limit)
    limits.take(limits.of_address("invitation", "bob@example.org"))
    advance(w, HOUR_MS // 20)
    assert not limits.wait_ms(limit) and limits.wait_ms(limit, count=2)


async def test_the_queue_is_bounded_and_failed_messages_are_deleted_after_a_week(w, monkeypatch):
    monkeypatch.setattr(outbox, "MAX_WAITING", 1)
    number = await w.queue(member="id-n2")
    with pytest.raises(Refuse, match="too many messages are waiting"):
        await w.queue()
    w.ok(EventStep(number, 1, "550 unknown"))
    for time_ms, failed in ((KEEP_FAILED_MS - 1, 1), (1, 0)):
        advance(w, time_ms)
        w.machine.mail.outbox.sweep()
        assert w.machine.rules.counts(MAIL)["failed"] == w.machine.rules.counts()["failed"] == failed


async def test_a_resumed_cluster_can_drop_the_messages_of_its_backup(w):
    states = []
    w.machine.mail.outbox.observers["test"] = lambda message, state, error: states.append(state)
    old = await w.queue(member="id-n2", about="test:1")
    w.ok(c.ClusterPause("backup", "snapshot", w.now_ms, 1))
    new = await w.queue(member="id-n2")
    assert w.ok(c.ClusterResume(drop_events=True))["dropped"] == 1
    assert states == ["dropped"] and not w.machine.events.get(old) and w.machine.events.get(new)
