"""A job reads and removes small files at the same time, and publishes them in order, as far as the server allows it."""

import errno

import pytest
from blake3 import blake3

from raftmft.features.pulls.taking import MIN_TESTED_FILES
from raftmft.outbound.remote.lanes import MAX_LOGINS
from tests.support.cluster.polled_outbox import polled
from tests.support.cluster.pull_jobs import Jobs, digests
from tests.support.partners.directories import on_minio
from tests.support.partners.outbox import Habits, Mailbox, Outbox, Removals

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timings({"features.pulls.calls.TICK_S": 0.01}),
    pytest.mark.contract(12),
]
FILE_BYTES = 1000
NAMES = [f"{number:02}.csv" for number in reversed(range(MIN_TESTED_FILES + 4))]
"""Oldest first."""


@pytest.fixture(scope="module")
def jobs(module_clusters):
    return Jobs(module_clusters(1))


def filled(**habits):
    outbox = Outbox(Habits(**habits))
    for name in NAMES:
        outbox.put(name, name.encode().ljust(FILE_BYTES))
    return outbox


def assert_all_taken_in_order(job):
    assert job.poll()["state"] == "ok"
    assert [record["digest"] for record in job.published()] == [
        blake3(offer.content).hexdigest() for offer in job.outbox.offers
    ]


def test_files_are_read_at_the_same_time_and_once_each(jobs):
    outbox = filled()
    with polled(jobs, "together", outbox) as job:
        assert_all_taken_in_order(job)
    assert outbox.most_handles > 1
    assert [offer.opens for offer in outbox.offers[1:]] == [1] * (len(NAMES) - 1)


def test_a_file_that_is_too_large_for_a_log_entry_keeps_its_place(jobs):
    outbox = filled()
    outbox.offers[5].content = bytes(100_000)
    outbox.offers[9].content = bytes(2 << 20)
    outbox.offers[12].content = b""
    with polled(jobs, "mixed", outbox) as job:
        assert_all_taken_in_order(job)


@pytest.mark.parametrize("spends_at_logout", [False, True])
def test_a_mailbox_is_read_one_file_at_a_time(jobs, spends_at_logout):
    outbox = filled(mailbox=Mailbox.REFUSED, spends_at_logout=spends_at_logout)
    with polled(jobs, f"mailbox-{int(spends_at_logout)}", outbox) as job:
        assert_all_taken_in_order(job)
    assert outbox.most_handles == 1


def test_files_beyond_the_quota_are_not_opened(jobs):
    outbox = filled()
    with polled(jobs, "quota", outbox, after="delete") as job:
        job.set_quota(10 * FILE_BYTES)
        job.poll()
        assert job.stored() == NAMES[:10]
    assert outbox.names() == sorted(NAMES[10:])
    assert not any(offer.opens for offer in outbox.offers[10:])


def test_a_limit_on_handles_fails_no_file(jobs):
    with polled(jobs, "handles", filled(max_handles=1)) as job:
        assert_all_taken_in_order(job)


def test_a_limit_on_logins_fails_no_file_and_is_remembered(jobs):
    outbox = filled(max_logins=2)
    with polled(jobs, "logins", outbox, "ftps", after="move", move_to="done") as job:
        assert_all_taken_in_order(job)
    assert outbox.names() == []
    assert outbox.logins.count(False) in (1, 2)  # the server may not have seen a QUIT yet


def test_a_lost_connection_in_a_batch_fails_no_file(jobs):
    outbox = filled()
    outbox.offers[7].cuts = [10]
    with polled(jobs, "cut", outbox, after="delete") as job:
        assert_all_taken_in_order(job)
    assert outbox.names() == []


def test_objects_are_taken_and_moved_in_batches(jobs, minio):
    bucket = on_minio(minio)
    files = {name: name.encode() for name in NAMES}
    for name, content in files.items():
        bucket.put(name, content)
    jobs.add("objects", bucket, after="move", move_to="done")
    jobs.start("objects")
    assert jobs.finish("objects")["failures"] == []
    assert jobs.published("objects") == digests(files)
    assert bucket.files() == {f"done/{name}": content for name, content in files.items()}


def test_files_are_removed_at_the_same_time(jobs):
    outbox = filled()
    claims = []
    outbox.before_changes = [lambda: claims.append(sum(".raftmft-" in name for name in outbox.names()))] * 100
    with polled(jobs, "removing", outbox, after="delete") as job:
        assert_all_taken_in_order(job)
        assert job.names_in_state("removed") == sorted(NAMES)
    assert outbox.names() == []
    assert max(claims) > 1


def test_a_file_that_is_replaced_during_the_removals_is_taken_too(jobs):
    outbox = filled()
    outbox.before_changes = [lambda: None, lambda: None, lambda: outbox.put(NAMES[1], b"a successor")]
    with polled(jobs, "replaced", outbox, after="delete") as job:
        assert_all_taken_in_order(job)
    assert outbox.names() == []


def test_a_server_that_refuses_deletions_is_left_with_one_renamed_file(jobs):
    outbox = filled(removals=Removals.REFUSED)
    with polled(jobs, "refusing", outbox, after="delete") as job:
        job.poll()
        assert job.stored() == NAMES
    assert sum(".raftmft-" in name for name in outbox.names()) == 1


def test_a_server_that_refuses_deletions_is_read_one_file_at_a_time(jobs):
    outbox = filled(removals=Removals.REFUSED)
    with polled(jobs, "unremoved", outbox, after="delete") as job:
        job.poll()
        assert job.stored() == NAMES
    assert outbox.most_handles == 1


def test_a_file_that_was_read_ahead_in_vain_is_not_requested_again(jobs):
    """A mailbox may remove it some time after its download, which no test can show."""
    outbox = filled()
    open_file = outbox.open

    def refuse_the_fourth_once(path):
        if path.endswith(NAMES[3]) and not outbox.offers[3].opens:
            outbox.offers[3].opens += 1
            raise OSError(errno.EIO, "busy")
        return open_file(path)

    outbox.open = refuse_the_fourth_once
    with polled(jobs, "in-vain", outbox) as job:
        assert_all_taken_in_order(job)
    assert [offer.opens for offer in outbox.offers[4:]] == [1] * (len(NAMES) - 4)


def test_a_connection_with_a_limit_gets_no_further_sessions(jobs):
    outbox = filled()
    with polled(jobs, "limited", outbox, "ftps", after="delete") as job:
        jobs.call("PATCH", "connections/limited", {"parallel": 1})
        assert_all_taken_in_order(job)
    assert outbox.logins == [True]


def test_further_ftps_sessions_serve_both_downloads_and_removals(jobs):
    outbox = filled()
    with polled(jobs, "kept", outbox, "ftps", after="delete") as job:
        assert_all_taken_in_order(job)
    assert len(outbox.logins) <= 1 + MAX_LOGINS  # one is the test for a mailbox


def test_a_login_that_is_refused_after_the_test_for_a_mailbox_is_repeated(jobs):
    class Refusals(list):
        def append(self, is_accepted):
            super().append(is_accepted)
            outbox.habits.max_logins = 0 if len(self) < 3 else 100

    outbox = filled()
    outbox.logins = Refusals()
    with polled(jobs, "again", outbox, "ftps") as job:
        assert_all_taken_in_order(job)
    assert outbox.logins == [True, False, False, True]


def test_a_server_that_has_dropped_the_taken_files_is_read_one_file_at_a_time(jobs):
    outbox = Outbox()
    first = outbox.put("first.csv", b"first")
    with polled(jobs, "dropping", outbox) as job:
        job.poll()
        outbox.withdraw(first)
        for name in NAMES:
            outbox.put(name, name.encode())
        assert job.poll()["state"] == "ok"
    assert outbox.most_handles == 1
