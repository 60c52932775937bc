"""A download is complete only when the client closed the file and every byte range was read."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftmft.core import commands as c
from raftmft.core.fs.commands import ReadReport
from raftmft.core.fs.downloads import CHECKSUM, CLOSED, FAILED, KEEP_MS, LOST, STALLED
from raftmft.core.fs.ranges import MAX_RANGES, Ranges
from raftmft.core.outcome import Code
from tests.support.core.machine_world import path

pytestmark = [pytest.mark.slow, pytest.mark.contract(4)]

SIZE = 100


@pytest.fixture
def file(r):
    r.rule(on=["download"], min_bytes=SIZE)
    r.put(r.ann, "f/a", SIZE)


def begin(r, user="ann", member="id-n1"):
    session = r.login(user, member)
    return session, r.ok(c.OpenRead(session, path("f/a")))["open"]


def end(r, opened, ending, *ranges):
    r.ok(ReadReport(((*opened, sum(last - first for first, last in ranges), SIZE, ending, ranges),)))


def outcomes(r):
    return [record["outcome"] for record in r.machine.audit.query(kind="read_end")]


@pytest.mark.parametrize(
    ("reads", "expected"),
    [
        ([(CLOSED, (0, 100))], ["ok"]),
        ([(LOST, (0, 100))], ["connection lost"]),
        ([(CLOSED, (0, 50)), (CLOSED, (0, 50))], ["incomplete", "incomplete"]),
        ([(CLOSED, (0, 50), (51, 100))], ["incomplete"]),
        ([(CLOSED, (50, 100)), (CLOSED, (0, 50))], ["incomplete", "ok"]),
        ([(LOST, (0, 100)), (CLOSED, (40, 100))], ["connection lost", "ok"]),
        ([(FAILED, (0, 30)), (LOST, (20, 70)), (CLOSED, (60, 100))], ["failed", "connection lost", "ok"]),
        ([(LOST, (0, 100)), (CLOSED, (100, 100))], ["connection lost", "ok"]),
        ([(LOST, (0, 30)), (CLOSED, (40, 100))], ["connection lost", "incomplete"]),
        (
            [(LOST, (0, 100)), (CLOSED, (0, 10)), (CLOSED,), (CHECKSUM,)],
            ["connection lost", "incomplete", "incomplete", "checksum"],
        ),
        ([(CLOSED, (0, 100)), (CLOSED, (90, 100))], ["ok", "incomplete"]),
        ([(CLOSED, (90, 100)), (LOST, (0, 100))], ["incomplete", "connection lost"]),
    ],
)
def test_consecutive_reads_trigger_one_event_per_complete_download(r, file, reads, expected):
    for read in reads:
        end(r, begin(r), *read)
    assert outcomes(r) == expected
    assert r.events() == ["download /:f/a 100"] * expected.count("ok")


def test_ranges_from_other_users_other_versions_or_old_attempts_do_not_complete_a_download(r, file):
    end(r, begin(r), CLOSED, (0, 50))
    end(r, begin(r, "bob"), CLOSED, (50, 100))
    r.put(r.ann, "f/a", SIZE)
    end(r, begin(r), CLOSED, (50, 100))
    r.now_ms += KEEP_MS
    end(r, begin(r), CLOSED, (0, 50))
    assert r.events() == []


@pytest.mark.parametrize(("ending", "events"), [(LOST, 0), (STALLED, 1)])
def test_reading_the_second_half_counts_as_a_resume_only_if_the_first_read_had_stopped(r, file, ending, events):
    first = begin(r)
    second = begin(r)
    end(r, second, CLOSED, (50, 100))
    end(r, first, ending, (0, 50))
    assert len(r.events()) == events


def test_the_last_segment_of_a_parallel_download_is_no_resume(r, file):
    lost = begin(r)
    end(r, lost, LOST, (0, 50))
    repeated = begin(r)
    last = begin(r)
    end(r, last, CLOSED, (50, 100))
    assert r.events() == []
    end(r, repeated, CLOSED, (0, 50))
    assert len(r.events()) == 1


@pytest.mark.parametrize("is_expired_first", [True, False])
def test_a_download_is_resumed_after_its_node_died(r, file, is_expired_first):
    begin(r, member="id-n3")
    expire = c.ExpireMember("id-n3", r.machine.members.epoch("id-n3"))
    if is_expired_first:
        r.ok(expire)
    end(r, begin(r), CLOSED, (40, 100))
    if not is_expired_first:
        r.ok(expire)
    r.act(1, "delete")
    assert r.machine.tombstones.is_empty(), "a file that was downloaded is gone for its sender too"
    assert r.sizes("f") == {} and "finish unknown" in outcomes(r) and outcomes(r)[-1] == "ok"


def test_a_file_that_replaced_the_downloaded_one_is_not_deleted(r, file):
    opened = begin(r)
    r.put(r.bob, "f/a", SIZE, seed=2)
    end(r, opened, CLOSED, (0, 100))
    assert r.refused(r.action(1, "delete")) == Code.INVALID


@given(st.lists(st.tuples(st.integers(0, 30), st.integers(0, 30))))
def test_ranges_match_a_set_of_byte_offsets(added):
    ranges = Ranges(added)
    wanted = {byte for first, last in added for byte in range(first, last)}
    assert [byte for first, last in ranges.largest(99) for byte in range(first, last)] == sorted(wanted)
    assert [size for size in range(32) if ranges.covers(size)] == [
        size for size in range(32) if wanted >= set(range(size))
    ]


def test_ranges_are_bounded():
    ranges = Ranges((at, at + 1) for at in range(0, 4 * MAX_RANGES, 2))
    assert len(ranges.largest(9999)) == MAX_RANGES
