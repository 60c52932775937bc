"""What a run does with the files on a server, in simulated time."""

from dataclasses import replace

import pytest
import trio

from raftmft.core import commands as c
from raftmft.core.command import Verdict
from raftmft.core.pulls.records import FORGET_AFTER_MS
from raftmft.features.pulls import attempt, listing, planning
from raftmft.features.pulls.health import next_run
from raftmft.outbound.remote.base import Changed, ConnectionStep, FileError, NotFound, RemoteError
from tests.support.core.pull_attempts import running
from tests.support.core.pulls_world import SETTINGS

pytestmark = [pytest.mark.slow, pytest.mark.contract(12)]

w = pytest.fixture(running)


@pytest.fixture
def server(w):
    return w.server


def test_files_are_taken_oldest_first_and_an_idle_poll_costs_two_entries(w, server):
    w.rule()
    w.edit(patterns="*.csv,*.part")
    for name, mtime in (("b.csv", 1), ("a.csv", 2), ("c.csv.part", 0), ("c.txt", 0), ("sub/d.csv", 0)):
        server.put(name, mtime=mtime)
    assert w.poll().listed == 2
    assert w.events() == ["upload /:f/b.csv 7", "upload /:f/a.csv 7"]
    index = w.index
    records = w.machine.audit.count
    w.poll()
    assert (w.index - index, w.machine.audit.count - records, server.count("fetch")) == (2, 0, 2)


@pytest.mark.parametrize(("levels_to_go", "claims"), [(1, 0), (0, 1)])
def test_a_file_is_renamed_before_its_removal_only_if_all_members_would_find_it(
    w, server, monkeypatch, levels_to_go, claims
):
    w.edit(after="delete")
    monkeypatch.setattr(planning, "RELEASE_0_7", w.machine.settings.level + levels_to_go)
    server.put("a.csv")
    w.poll()
    assert (server.names(), server.allowed_claims) == ([], claims)


def test_a_file_is_taken_in_the_same_run_once_it_has_stopped_changing(w, server):
    def write(operation, path):
        times.append((operation, trio.current_time()))
        if operation == "list":
            server.put("log", b"x" * len(times))
            server.put("slow", b"x" * min(2, len(times)))

    times = []
    w.edit(stable_for_s=30)
    server.put("future", mtime=1 << 40)
    server.before = write
    report = w.poll()
    assert times == [("list", 0), ("list", 30), ("fetch", 30), ("list", 60), ("fetch", 60)]
    assert (w.sizes("f"), report.waiting, w.latest.has_unsettled) == ({"future": 7, "slow": 2}, 1, True)


def test_a_marker_is_removed_after_the_last_of_its_files_even_if_the_owner_dies_between(w, server):
    w.edit(marker="{{stem}}.ok", after="delete", stable_for_s=30)
    w.do("set folder f", quota_bytes=20)
    for name in ("a.csv", "a.pdf", "A.OK", "b.csv", "early.ok"):
        server.put(name, b"x" * (20 if name == "a.pdf" else 5))
    report = w.poll()
    assert (report.waiting, report.failed, server.names()) == (1, 1, ["A.OK", "a.pdf", "b.csv", "early.ok"])
    w.do("set folder f", quota_bytes=0)
    w.poll_until_killed("removed", "a.pdf")
    w.poll()
    assert (server.names(), w.stored_names()) == (["b.csv", "early.ok"], ["a.csv", "a.pdf"])


def test_a_marker_of_an_earlier_file_does_not_release_the_next_one(w, server, monkeypatch):
    monkeypatch.setattr(planning, "now_ms", lambda: 1_002_000)
    w.edit(marker="{{name}}.done", stable_for_s=30)
    server.put("a")
    server.put("a.done")
    w.poll()
    assert server.count("list") == 1
    server.put("a", b"half", mtime=1001)
    assert w.poll().waiting == 1
    server.before = lambda operation, path: server.put("a", b"x" * (10 + len(server.calls)))  # in the marker's second
    assert (w.poll().waiting, w.stored_names()) == (1, ["a"])
    server.heal()
    server.put("a.done", mtime=1001)
    w.poll()
    assert w.stored_names() == ["a", "a (2)"]


def test_a_file_whose_marker_was_written_first_is_reported_after_a_day(w, server):
    w.edit(marker="{{name}}.done")
    server.put("a.done", mtime=w.now_ms // 1000 - 1)
    server.put("a", mtime=w.now_ms // 1000)
    assert w.poll().waiting == 1
    w.now_ms += 1000 * planning.MAX_OLD_MARKER_S
    assert (w.poll().problems, w.stored_names()) == ([("out/a", planning.OLD_MARKER)], [])


@pytest.mark.parametrize("error", [NotFound("it does not exist"), Changed("it has changed")])
def test_a_file_that_is_listed_but_never_readable_is_reported(w, server, error):
    server.put("a")
    server.fail(error, "fetch")
    assert w.poll().problems == [("out/a", f"the server keeps listing the file, but {error}")]


@pytest.mark.parametrize(
    ("dies_at", "next_content", "stored"),
    [
        ("remove", None, 1),
        ("removed", None, 1),
        ("remove", b"another", 2),
        ("removed", b"another", 2),
        (None, b"another", 2),
        (None, b"content", 2),
    ],
)
def test_a_file_with_the_name_size_and_time_of_a_taken_one_is_not_lost(w, server, dies_at, next_content, stored):
    w.edit(after="delete")
    server.put("a")
    if dies_at:
        w.poll_until_killed(dies_at)
    else:
        w.poll()
        assert server.count("digest") == 0
    if next_content:
        server.put("a", next_content)
    w.poll()
    assert (len(w.stored_names()), server.names()) == (stored, [])


def test_a_failed_removal_is_reported_and_retried_less_and_less_often(w, server):
    w.edit(after="delete")
    server.put("a")
    server.fail(FileError("permission denied"), "remove")
    for _ in range(16):
        assert w.poll().problems == [("out/a", "it has been taken, but cannot be deleted: permission denied")]
    assert (server.count("remove"), w.stored_names()) == (5, ["a"])
    server.heal()
    assert (w.poll(is_manual=True).failed, server.names()) == (0, [])


def test_files_that_are_not_stored_stay_on_the_server_and_block_no_others(w, server):
    w.edit(after="delete", if_exists="skip")
    w.put(w.ann, "f/exists")
    for name in ("a\0b", "a\\b", "breaks", "exists", "good"):
        server.put(name)
    server.fail(RemoteError(ConnectionStep.TRANSFER, "connection reset"), "fetch", "breaks")
    report = w.poll()
    assert (report.failed, report.skipped, server.names()) == (3, 1, ["a\0b", "a\\b", "breaks", "exists"])
    server.heal()
    w.edit(if_exists="rename")
    w.poll()
    assert w.stored_names() == ["breaks", "exists", "exists (2)", "good"]


def test_a_server_that_breaks_every_transfer_fails_the_run(w, server):
    for number in range(10):
        server.put(str(number))
    server.fail(RemoteError(ConnectionStep.TRANSFER, "connection reset"), "fetch")
    with pytest.raises(RemoteError):
        w.poll()
    assert server.count("fetch") == attempt.MAX_BROKEN_FILES * (len(attempt.RECONNECT_PAUSES_S) + 1)


def test_a_file_stays_on_the_server_until_it_has_passed_inspection_and_a_virus_is_fetched_once(w, server):
    passed = w.rule(on=("inspect",), hold=True)
    w.edit(after="delete")
    server.put("bad", mtime=1)
    server.put("good", mtime=2)
    server.verdict = Verdict()
    assert (w.poll().waiting, server.names()) == (2, ["bad", "good"])
    good, bad = w.machine.pulls.files(w.job.id)
    w.ok(c.HeldVerdict(good.number, passed))
    w.ok(c.HeldVerdict(bad.number, Verdict((), "r", "a virus")))
    assert (w.poll(is_manual=True).failed, server.names(), server.count("fetch")) == (1, ["bad"], 2)


def test_a_job_deletes_nothing_after_its_target_resolves_to_another_location(w, server):
    w.edit(after="delete")
    server.put("a")
    w.poll_until_killed("remove")
    w.do("revoke group all", folder="f")
    with pytest.raises(attempt.UserProblem, match="confirm the target"):
        w.poll()
    assert server.names() == ["a"]


def test_a_restored_cluster_does_not_delete_what_it_may_have_lost(w, server):
    w.edit(after="delete")
    server.put("a")
    w.poll_until_killed("remove")
    w.ok(c.ClusterPause("a backup", "snapshot", 1, 1))
    w.ok(c.ClusterResume(False, False, "root"))
    server.put("b")
    assert (w.poll().problems, server.names()) == ([("out/a", planning.BEFORE_RESTORE)], ["a"])


def test_each_restore_protects_only_earlier_files_while_the_recorded_time_is_ahead(w, server):
    w.advance_recorded_time()
    w.ok(c.ClusterPause("a backup", "snapshot", 1, 1))
    w.ok(c.ClusterResume(False, False, "root"))
    w.edit(after="delete")
    server.put("a")
    assert (w.poll().problems, server.names()) == ([], [])

    server.put("b")
    w.poll_until_killed("remove")
    w.ok(c.ClusterPause("a backup", "snapshot", 1, 1))
    w.ok(c.ClusterResume(False, False, "root"))
    server.put("c")
    assert (w.poll().problems, server.names()) == ([("out/b", planning.BEFORE_RESTORE)], ["b"])


def test_a_file_is_removed_only_when_every_job_that_wants_it_has_it(w, server):
    other = replace(SETTINGS, source="./out/", target="/g", patterns="*.csv", stable_for_s=0)
    w.ok(c.PullJobSet("other", 0, other.encode()))
    w.edit(after="delete")
    server.put("a.csv")
    server.put("b.txt")
    assert (w.poll().waiting, server.names()) == (1, ["a.csv"])
    w.name = "other"
    w.poll()
    w.name = "in"
    w.poll()
    assert (server.names(), w.stored_names("g"), w.stored_names()) == ([], ["a.csv"], ["a.csv", "b.txt"])


def test_moved_files_are_not_taken_again(w, server):
    w.edit(after="move", move_to="out/Done", recursive=True, marker="READY")
    for name in ("a", "READY", "d/b", "d/READY"):
        server.put(name)
    w.poll()
    w.poll()
    assert (server.names(), w.job.taken_files) == (["Done/READY", "Done/a", "Done/d/READY", "Done/d/b"], 2)


def test_a_record_expires_only_if_complete_nonempty_listings_omit_its_file(w, server, monkeypatch):
    def poll_for_long():
        w.poll()
        w.now_ms += FORGET_AFTER_MS
        w.poll()
        return w.job.records

    w.edit(recursive=True)
    server.put("d/a")
    w.poll()
    server.files.clear()
    assert poll_for_long() == 1
    server.put("b")
    server.put("d/c")
    server.fail(FileError("permission denied"), "list", "d")
    assert poll_for_long() == 2
    server.heal()
    with monkeypatch.context() as patch:
        patch.setattr(listing, "MAX_ENTRIES", 1)
        assert poll_for_long() == 2
    w.edit(patterns="none")
    poll_for_long()
    assert [record.path for record in w.machine.pulls.files(w.job.id)] == [b"out/b"]


def test_a_dry_run_explains_each_file_and_changes_nothing(w, server):
    server.put("taken")
    w.poll()
    w.put(w.ann, "f/exists")
    w.edit(after="delete", marker="{{name}}.ok", if_exists="skip")
    for name in ("new", "new.ok", "exists", "exists.ok", "unmarked", "a\\b"):
        server.put(name)
    server.calls, index = [], w.index
    plan = w.plan(6)
    assert [(file.action, file.path, file.target) for file in plan.files] == [
        ("take", "out/new", "/f/new"),
        ("remove", "out/taken", ""),
        ("wait", "out/unmarked", ""),
        ("problem", "out/a\\\\b", ""),
        ("skip", "out/exists", ""),
        ("ignore", "out/exists.ok", ""),
    ]
    assert (plan.counts["ignore"], w.index, server.calls) == (2, index, [("list", b"out")])


@pytest.mark.parametrize("schedule", ["*/5 * * * *", "every 5m"])
def test_only_the_latest_missed_run_is_due(w, schedule):
    w.edit(schedule=schedule)
    first = (w.now_ms // 300_000 + 1) * 300_000
    assert [next_run(w.job, first + late) for late in (-1, 0, 700_000)] == [first, first, first + 600_000]
    assert next_run(replace(w.job, due_ms=first, retry_ms=first + 5), first) == first + 5
    w.edit(enabled=False)
    assert next_run(w.job, first) == 0


def test_a_file_with_a_wrong_size_is_taken_once_and_stays_if_it_then_reads_differently(w):
    w.edit(after="delete")
    w.server.size_of = lambda data: 0
    w.server.put("growing")
    w.server.put("steady")
    w.server.before = lambda operation, path: operation == "digest" and w.server.put("growing", b"content and more")
    for _ in range(2):
        assert "now sends other content" in w.poll(is_manual=True).encode()
    assert (w.server.names(), w.server.count("fetch"), w.job.taken_bytes) == (["growing"], 2, 14)


def test_a_directory_that_cannot_be_listed_is_reported_unless_it_is_excluded(w, server):
    server.put("HR/a")
    server.fail(FileError("permission denied"), "list", "HR")
    for patterns, problems in (("*.csv", [("out/HR", "permission denied")]), ("*.csv,!hr", [])):
        w.edit(recursive=True, patterns=patterns)
        assert (w.listing().problems, w.listing().covers(b"out/HR/a")) == (problems, False)
