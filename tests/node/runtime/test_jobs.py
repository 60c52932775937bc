"""Jobs move away from lost members, end once, and survive outages, cancellation and bugs. Time is simulated."""

from dataclasses import dataclass
from types import SimpleNamespace

import pytest
import trio

from raftmft.cluster.links import RequestLost
from raftmft.core.outcome import Code, Outcome, Rejection
from raftmft.errors import NoQuorum, OutcomeUnknown, RaftmftError
from raftmft.node.runtime import jobs
from raftmft.node.runtime.jobs import Assignment, JobKind, JobRunner, available_members
from raftmft.node.runtime.tasks import RUNNING, TaskRunner

pytestmark = pytest.mark.slow

WORK_S = 100
MAX_INTERRUPTIONS = 3


@dataclass
class Progress:
    phase: str = "queued"
    done: int = 0


class Work:
    """An attempt that takes WORK_S, or raises the next error that the cluster has for its job after a second."""

    def __init__(self, cluster, assignment, progress):
        self.cluster = cluster
        self.assignment = assignment
        self.progress = progress

    async def perform(self):
        self.cluster.started.append(self.assignment[:3])
        self.cluster.working.add(self.assignment[:3])
        self.progress.phase = "working"
        self.progress.done = 7
        try:
            await trio.sleep(1)
            if errors := self.cluster.errors.get(self.assignment.job):
                raise errors.pop(0)
            await trio.sleep(WORK_S - 1)
        finally:
            self.cluster.working.remove(self.assignment[:3])

    async def conclude(self, error):
        return "end", self.assignment, str(error or "")


class Cluster:
    """The members a, b and c around one state, of which a is the leader. It is also their view and Raft driver."""

    def __init__(self, nursery, leaves_draining_members=False):
        self.rows = {name: SimpleNamespace(id=name, epoch=1, stores=True, mode="active") for name in "abc"}
        self.assigned = {}
        self.ended = {}
        self.errors = {}
        self.started = []
        self.working = set()
        self.silent_since = {}
        self.reported_dead = set()
        self.stopping = set()
        self.quorum = True
        self.subscribers = []
        self.handlers = {}
        kind = JobKind(
            "test",
            "job",
            (),
            self.assigned.values,
            Progress,
            lambda one, progress: Work(self, one, progress),
            lambda one: ("assign", one, available_members(self, self, omits_draining=leaves_draining_members)[-1]),
            lambda one, error: ("end", one, error),
            MAX_INTERRUPTIONS,
            leaves_draining_members,
        )
        self.nodes = {name: self._start(name, kind, nursery) for name in self.rows}

    def _start(self, name, kind, nursery):
        node = SimpleNamespace(
            me=name,
            stop=trio.Event(),
            driver=self,
            view=self,
            state=SimpleNamespace(
                machine=SimpleNamespace(members=self.rows),
                on_installed=lambda _: None,
                subscribe=lambda callback, _: self.subscribers.append(callback),
            ),
            links=SimpleNamespace(
                handle=lambda _, handler: self.handlers.update({name: handler}), request=self.request
            ),
            epoch=SimpleNamespace(number=1, is_valid=True, execute=self.execute),
        )
        node.jobs, node.tasks = JobRunner(kind, node), TaskRunner(lambda: name == "a", lambda *_: None)
        node.tasks.start(nursery, node.jobs.tasks())
        return node

    def begin(self, job, member, attempt=1):
        self.assigned[job] = Assignment(job, attempt, member, self.rows[member].epoch)
        self._notify()

    def cancel(self, job):
        del self.assigned[job]
        self._notify()

    def _notify(self):
        for callback in self.subscribers:
            callback()

    async def execute(self, command):
        await trio.lowlevel.checkpoint()
        verb, one, value = command
        if not self.quorum:
            raise NoQuorum("no quorum")
        if self.assigned.get(one.job) != one:
            return Outcome(0, rejection=Rejection(Code.CONFLICT, "superseded"))
        if value == "malformed":
            return Outcome(0, rejection=Rejection(Code.INVALID, "bad report"))
        if verb == "assign":
            self.begin(one.job, value, one.attempt + 1)
        else:
            self.ended[one.job] = one.member, value
            self.cancel(one.job)
        return Outcome(0)

    async def request(self, member, _, args, timeout_s):
        if member in self.silent_since:
            raise RequestLost("no answer")
        return await self.handlers[member]("asker", args)

    def members(self):
        return list(self.rows.values())

    def status(self):
        return SimpleNamespace(contacts={name: trio.current_time() - at for name, at in self.silent_since.items()})

    def lost(self):
        return {name: self.status().contacts.get(name, 0) for name in self.reported_dead}

    def loads(self):
        return {name: {"mode": "draining" if self.nodes[name].stop.is_set() else "active"} for name in self.rows}

    def is_here(self, member):
        return member not in self.reported_dead

    def has_quorum(self):
        return self.quorum


async def test_a_job_runs_once_on_its_member_which_reports_its_progress(autojump_clock, nursery):
    cluster = Cluster(nursery)
    cluster.begin(1, "b")
    await trio.sleep(WORK_S / 2)
    for node in cluster.nodes.values():
        assert await node.jobs.progress_of("b", 1, 1) == {"phase": "working", "done": 7}
        assert await node.jobs.progress_of("b", 1, 2) is None
    cluster.silent_since["b"] = trio.current_time()
    assert await cluster.nodes["a"].jobs.progress_of("b", 1, 1) is None
    cluster.silent_since.clear()
    await trio.sleep(3 * WORK_S)
    assert (cluster.started, cluster.ended) == ([(1, 1, "b")], {1: ("b", "")})
    assert [bool(node.tasks.records["test-jobs"].last_run_ms) for node in cluster.nodes.values()] == [0, 1, 0]


@pytest.mark.parametrize(("is_reported_dead", "patience_s"), [(True, jobs.DEAD_AFTER_S), (False, jobs.CUT_OFF_AFTER_S)])
async def test_the_jobs_of_a_silent_member_move(autojump_clock, nursery, is_reported_dead, patience_s):
    cluster = Cluster(nursery)
    cluster.begin(1, "c")
    cluster.begin(2, "a")
    cluster.silent_since["c"] = trio.current_time()
    cluster.reported_dead = {"c"} if is_reported_dead else set()
    await trio.sleep(patience_s - 0.1)
    assert cluster.working == {(1, 1, "c"), (2, 1, "a")}
    await trio.sleep(jobs.TAKEOVER_EVERY_S + 0.2)
    assert cluster.working == {(1, 2, "b"), (2, 1, "a")}
    await trio.sleep(2 * WORK_S)
    assert cluster.ended == {1: ("b", ""), 2: ("a", "")}


async def test_a_job_stays_while_only_gossip_has_lost_its_member(autojump_clock, nursery):
    cluster = Cluster(nursery)
    cluster.begin(1, "c")
    cluster.reported_dead = {"c"}
    await trio.sleep(2 * WORK_S)
    assert (cluster.started, cluster.ended) == ([(1, 1, "c")], {1: ("c", "")})


@pytest.mark.parametrize("loss", ["restarted", "removed"])
async def test_the_job_of_a_restarted_or_removed_member_begins_again(autojump_clock, nursery, loss):
    cluster = Cluster(nursery)
    cluster.begin(1, "c")
    await trio.sleep(10.5)
    if loss == "restarted":
        cluster.rows["c"].epoch = cluster.nodes["c"].epoch.number = 2
    else:
        del cluster.rows["c"]
    await trio.sleep(jobs.TAKEOVER_EVERY_S)
    assert cluster.working == {(1, 2, "c" if loss == "restarted" else "b")}


async def test_a_member_whose_epoch_is_over_stops_working_and_does_not_fail_the_job(autojump_clock, nursery):
    cluster = Cluster(nursery)
    cluster.errors[2] = [RaftmftError("its session has ended")]
    cluster.begin(1, "c")
    cluster.begin(2, "c")
    await trio.sleep(0.5)
    cluster.nodes["c"].epoch.is_valid = False
    await trio.sleep(jobs.LOOK_EVERY_S)
    assert (len(cluster.started), cluster.working, cluster.ended) == (2, set(), {})


@pytest.mark.parametrize("leaves", [True, False])
@pytest.mark.parametrize("reason", ["drained", "stopping"])
async def test_only_some_kinds_of_job_leave_a_draining_member(autojump_clock, nursery, reason, leaves):
    cluster = Cluster(nursery, leaves)
    cluster.begin(1, "c")
    await trio.sleep(10.5)
    if reason == "drained":
        cluster.rows["c"].mode = "draining"
    else:
        cluster.nodes["c"].stop.set()
    await trio.sleep(jobs.TAKEOVER_EVERY_S)
    assert cluster.working == {(1, 2, "b") if leaves else (1, 1, "c")}


async def test_a_job_waits_while_no_member_can_take_it(autojump_clock, nursery):
    cluster = Cluster(nursery, leaves_draining_members=True)
    cluster.begin(1, "c")
    for row in cluster.rows.values():
        row.mode = "draining"
    await trio.sleep(10.5)
    takeover = cluster.nodes["a"].tasks.records["test-takeover"]
    assert (cluster.assigned[1].attempt, takeover.state) == (1, RUNNING) and "no member" in takeover.last_error
    cluster.rows["b"].mode = "active"
    await trio.sleep(jobs.TAKEOVER_EVERY_S)
    assert cluster.working == {(1, 2, "b")}


async def test_a_cancelled_job_stops_at_once_and_commits_nothing(autojump_clock, nursery):
    cluster = Cluster(nursery)
    cluster.begin(1, "b")
    cluster.begin(2, "b")
    await trio.sleep(10.5)
    cluster.cancel(1)
    await trio.sleep(0.01)
    assert cluster.working == {(2, 1, "b")}
    await trio.sleep(2 * WORK_S)
    assert cluster.ended == {2: ("b", "")}


async def test_an_attempt_continues_after_an_outage_and_its_end_waits_for_the_quorum(autojump_clock, nursery):
    cluster = Cluster(nursery)
    cluster.errors[1] = [OSError("a peer is unreachable")]
    cluster.quorum = False
    cluster.begin(1, "b")
    await trio.sleep(1000)
    assert (len(cluster.started), cluster.working) == (1, set())
    cluster.quorum = True
    await trio.sleep(10)
    cluster.quorum = False
    await trio.sleep(1000)
    assert (len(cluster.started), cluster.working, cluster.ended) == (2, set(), {})
    cluster.quorum = True
    await trio.sleep(2 * jobs.AGAIN_S)
    assert (len(cluster.started), cluster.ended) == (2, {1: ("b", "")})


@pytest.mark.parametrize(
    ("error", "starts"),
    [(OutcomeUnknown("election"), MAX_INTERRUPTIONS), (RaftmftError("wrong password"), 1), (OSError("no route"), 1)],
)
async def test_an_error_fails_the_job_unless_it_is_one_of_a_few_interruptions(autojump_clock, nursery, error, starts):
    cluster = Cluster(nursery)
    cluster.errors[1] = [error] * 10
    cluster.begin(1, "b")
    await trio.sleep(WORK_S)
    assert (len(cluster.started), cluster.ended) == (starts, {1: ("b", str(error))})
    assert cluster.nodes["b"].tasks.records["test-jobs"].failures == 0


@pytest.mark.parametrize(
    ("bug", "text"),
    [
        (KeyError(), "internal error (KeyError at runtime/test_jobs.py:"),
        (AssertionError(), "internal error (Assert"),
        (ExceptionGroup("", [TypeError()]), "internal error (TypeError"),
        (RaftmftError("malformed"), "its result cannot be recorded: bad report"),
    ],
)
async def test_a_bug_fails_only_its_job(autojump_clock, nursery, caplog, bug, text):
    cluster = Cluster(nursery)
    cluster.errors[1] = [bug]
    cluster.begin(1, "b")
    cluster.begin(2, "b")
    await trio.sleep(2 * WORK_S)
    assert sorted(cluster.started) == [(1, 1, "b"), (2, 1, "b")]
    assert cluster.ended[1][1].startswith(text) and cluster.ended[2] == ("b", "")
    record = cluster.nodes["b"].tasks.records["test-jobs"]
    assert (record.state, record.failures, record.last_error) == (RUNNING, 1, cluster.ended[1][1])
    assert "test job 1 failed" in caplog.text and "Traceback" in caplog.text


async def test_the_jobs_continue_after_a_restart_of_their_task(autojump_clock, nursery):
    cluster = Cluster(nursery)
    cluster.begin(1, "b")
    await trio.sleep(10)
    node = cluster.nodes["b"]
    epoch = node.epoch
    node.epoch = None
    await trio.sleep(jobs.LOOK_EVERY_S + 0.5)
    assert cluster.working == set()
    node.epoch = epoch
    await trio.sleep(2 * WORK_S)
    assert cluster.ended == {1: ("b", "")}
