"""How runs use the ctimes of a mounted directory."""

import pytest

from raftmft.core import commands as c
from raftmft.outbound.remote.base import Changed
from tests.support.core.machine_world import content
from tests.support.core.pull_attempts import running
from tests.support.core.pulls_world import remote

pytestmark = [pytest.mark.slow, pytest.mark.contract(12)]
w = pytest.fixture(running)


def test_a_preallocated_file_is_taken_only_once_its_ctime_is_stable(w):
    def write(operation, path):
        w.server.ctime_ns += 1

    w.edit(stable_for_s=30, after="delete")
    w.server.put("a")
    w.server.before = write
    assert (w.poll().waiting, w.stored_names(), w.server.names()) == (1, [], ["a"])
    w.server.heal()
    assert (w.poll().failed, w.stored_names(), w.server.names()) == (0, ["a"], [])


def test_a_write_just_before_the_removal_is_not_lost(w):
    def write(operation, path):
        if operation == "remove":
            w.server.heal()
            w.server.put("a", b"CONTENT")
            w.server.ctime_ns += 1
            raise Changed("changed")

    w.edit(after="delete")
    w.server.put("a")
    w.server.ctime_ns = 1
    w.server.before = write
    assert (w.poll().lost, w.stored_names(), w.server.names()) == (0, ["a", "a (2)"], [])


def test_a_file_is_rehashed_once_per_ctime_change_but_not_for_its_first_ctime(w):
    w.server.put("a")
    w.poll()
    for ctime_ns, readings in (1, 0), ((w.now_ms + 1000) * 10**6, 1), (2, 2):
        w.server.ctime_ns = ctime_ns
        w.poll()
        w.poll()
        assert (w.server.count("digest"), w.stored_names()) == (readings, ["a"])


def test_a_file_is_rehashed_for_its_first_ctime_if_the_time_of_its_record_is_ahead(w):
    w.advance_recorded_time()
    w.server.put("a")
    w.poll()
    w.server.ctime_ns = (w.now_ms + 1000) * 10**6
    w.poll()
    w.poll()
    assert (w.server.count("digest"), w.stored_names()) == (1, ["a"])


@pytest.mark.parametrize(("ctime_ns", "offset"), [(1, 1 << 20), (2, 0)])
def test_a_file_is_resumed_only_with_the_same_ctime(w, ctime_ns, offset):
    w.connect()
    file = remote("a", 3 << 20)._replace(ctime_ns=1)
    w.ok(c.Checkpoint(w.session, w.ok(w.creating(file))["upload"], content(1 << 20), w.placement))
    assert w.ok(w.creating(file._replace(ctime_ns=ctime_ns)))["offset"] == offset
