"""Rescued files in the state machine."""

import pytest

from raftmft.core import commands as c
from tests.support.core.inspections import BAD, rule
from tests.support.core.machine_world import content
from tests.support.core.pull_attempts import running
from tests.support.core.pulls_world import remote

pytestmark = [pytest.mark.slow, pytest.mark.contract(12)]
w = pytest.fixture(running)


def rescue(w, file):
    """Returns the file as it is offered for its delivery."""
    w.connect()
    w.ok(c.PullRescue(*w.attempt_now, file.encode(), content(file.size), "d", w.placement, "no space"))
    return file._replace(rescued_key=file.key("bank"))


def test_a_file_is_rescued_and_delivered_once(w):
    rescue(w, remote("a"))
    offer = rescue(w, remote("a"))
    assert w.machine.inspection.pending.count() == 1 and not w.apply(w.creating(remote("a"))).ok
    w.take(offer)
    assert not w.apply(w.creating(offer)).ok and w.machine.inspection.pending.is_empty()
    assert (w.states(), w.machine.pulls.run(w.run).taken) == ([("a", "taken")], 1)


def test_a_file_that_is_dropped_during_its_delivery_is_not_published(w):
    publish = w.publishing(rescue(w, remote("a")))
    w.ok(c.HeldDecide(w.record(remote("a")).number, False))
    assert not w.apply(publish).ok
    assert (w.states(), w.machine.pulls.run(w.run).taken) == ([("a", "refused")], 0)


def test_a_rescued_file_is_inspected_and_stays_until_the_quarantine_takes_it(w):
    rule(w, quarantine="missing")
    offer = rescue(w, remote("a"))
    assert not w.apply(w.publishing(offer)).ok
    assert "quarantine" in w.apply(w.publishing(offer, verdict=BAD)).rejection.text
    assert w.states() == [("a", "held")]
