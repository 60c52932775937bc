"""What a run does with the files on a server, in simulated time. The state machine is real, and the server is not."""

from dataclasses import replace
from functools import partial

import pytest
import trio
from blake3 import blake3
from trio.testing import MockClock

from raftmft.core import commands as c
from raftmft.core.command import Verdict
from raftmft.core.pulls.records import FORGET_AFTER_MS
from raftmft.features.pulls import attempt, listing, planning, recorder
from raftmft.features.pulls.dry_run import dry_run
from raftmft.features.pulls.fetcher import Progress
from raftmft.features.pulls.health import next_run
from raftmft.files.errors import Refused
from raftmft.files.failures import reason_of
from raftmft.node.runtime.errors import value_of
from raftmft.outbound.remote.base import Changed, Entry, FileError, NotFound, RemoteError, Step
from raftmft.wire.pull import Result
from tests.support.core.machine_world import content
from tests.support.core.pulls_world import SETTINGS, Pulling


class Killed(BaseException):
    """The owner dies."""


class Server:
    """Plays the fetcher, the server behind it and the worker. `before` is called with each operation and its path."""

    def __init__(self, world):
        self.w, self.files, self.calls = world, {}, []
        self.before = lambda operation, path: None
        self.verdict = None
        self.size_of = len

    def put(self, name, data=b"content", mtime=1000):
        self.files[f"out/{name}".encode()] = data, mtime

    def names(self):
        return sorted(path.decode().removeprefix("out/") for path in self.files)

    def fail(self, error, operation, name=None):
        def before(now, path):
            if now == operation and name in (None, path.decode().removeprefix("out/")):
                raise error
        self.before = before

    def heal(self):
        self.before = lambda operation, path: None

    def count(self, operation):
        return sum(call[0] == operation for call in self.calls)

    async def entries(self, directory, limit):
        self._begin("list", directory)
        below = {path[len(directory) + 1:]: file for path, file in self.files.items()
                 if path.startswith(directory + b"/")}
        return [*(Entry(name, False, self.size_of(data), mtime) for name, (data, mtime) in below.items()
                  if b"/" not in name),
                *{Entry(name.partition(b"/")[0], True, 0, None) for name in below if b"/" in name}]

    async def fetch(self, file, offer, open_session):
        w, data = self.w, self._read("fetch", file)
        w.connect()
        outcome = w.apply(w.creating(file))
        if outcome.ok:
            fields = (w.session, outcome.value["upload"], content(len(data)), w.placement, blake3(data).hexdigest(),
                      c.Attrs())
            outcome = w.apply(c.Publish(*fields) if self.verdict is None else
                              c.ScreenedPublish(*fields, 0, False, self.verdict))
        if not outcome.ok:
            return Result(reason_of(Refused(outcome.rejection.code, "")), outcome.rejection.text), 0
        return Result("scan result", outcome.value["refused"]) if "refused" in outcome.value else Result(), 0

    async def digest(self, file):
        return blake3(self._read("digest", file)).hexdigest()

    async def remove(self, file, target, number):
        self._read("remove", file)
        removed = self.files.pop(file.path)
        if target is not None:
            self.files[target] = removed
        self._begin("removed", file.path)

    async def log_out(self):
        pass

    def _begin(self, operation, path):
        self.calls.append((operation, path))
        self.before(operation, path)

    def _read(self, operation, file):
        self._begin(operation, file.path)
        if file.path not in self.files:
            raise NotFound("gone")
        data, mtime = self.files[file.path]
        if (self.size_of(data), mtime) != (file.size, file.mtime):
            raise Changed("changed")
        return data


class Running(Pulling):
    """Also plays the node's epoch."""

    def __init__(self, file):
        super().__init__(file)
        self.server = Server(self)
        self.edit(stable_for_s=0)

    async def value(self, command):
        return value_of(self.apply(command))

    async def barrier(self):
        pass

    def poll(self, is_manual=False):
        """Performs a run, or the next attempt of an unfinished one, and returns its report."""
        async def perform():
            self.latest = attempt.Attempt(self.machine, self, self.job, self.machine.pulls.run(self.run), self.server,
                                          None, Progress())
            await self.latest.perform()

        if self.machine.pulls.unfinished(self.job.id) is None:
            self.start(is_scheduled=not is_manual)
        trio.run(perform, clock=MockClock(autojump_threshold=0))
        self.end(report=self.latest.report.encode())
        return self.latest.report

    def poll_until_killed(self, operation, name=None):
        self.server.fail(Killed(), operation, name)
        with pytest.raises(Killed):
            self.poll()
        self.server.heal()
        self.ok(c.PullAssign(*self.attempt_now, "id-n2"))

    def stored_names(self, directory="f"):
        return sorted(self.sizes(directory))


@pytest.fixture
def w(tmp_path, monkeypatch):
    world = Running(tmp_path / "state")
    for module in (attempt, planning, recorder):
        monkeypatch.setattr(module, "now_ms", lambda: world.now_ms)
    yield world
    world.db.close()
    world.machine.close()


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
    index, records = w.index, w.machine.audit.count
    w.poll()
    assert (w.index - index, w.machine.audit.count - records, server.count("fetch")) == (2, 0, 2)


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
def test_a_file_that_is_listed_but_never_readable_is_reported_and_one_that_vanishes_is_not(w, server, error):
    server.put("gone")
    server.before = lambda operation, path: operation == "fetch" and server.files.clear()
    report = w.poll()
    assert (report.failed, report.waiting) == (0, 0)
    server.put("a")
    server.fail(error, "fetch")
    assert w.poll().problems == [("out/a", f"the server keeps listing the file, but {error}")]


@pytest.mark.parametrize(("dies_at", "next_content", "stored"), [
    ("remove", None, 1), ("removed", None, 1), ("remove", b"another", 2), ("removed", b"another", 2),
    (None, b"another", 2), (None, b"content", 2)])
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
    server.fail(RemoteError(Step.TRANSFER, "connection reset"), "fetch", "breaks")
    report = w.poll()
    assert (report.failed, report.skipped, server.names()) == (3, 1, ["a\0b", "a\\b", "breaks", "exists"])
    server.heal()
    w.edit(if_exists="rename")
    w.poll()
    assert w.stored_names() == ["breaks", "exists", "exists (2)", "good"]


def test_a_server_that_breaks_every_transfer_fails_the_run(w, server):
    for number in range(10):
        server.put(str(number))
    server.fail(RemoteError(Step.TRANSFER, "connection reset"), "fetch")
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


def test_a_job_whose_target_leads_elsewhere_deletes_nothing(w, server):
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


def test_only_complete_listings_with_other_files_age_a_record(w, server, monkeypatch):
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
    plan = trio.run(partial(dry_run, w.machine, w.job, server, 6))
    assert [(file.action, file.path, file.target) for file in plan.files] == [
        ("take", "out/new", "/f/new"), ("remove", "out/taken", ""), ("wait", "out/unmarked", ""),
        ("problem", "out/a\\\\b", ""), ("skip", "out/exists", ""), ("ignore", "out/exists.ok", "")]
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
