"""Runs a node's background work as named tasks, and records the last run and the last error of each.

The failure of an essential task stops the node, because a node that cannot sync, apply or listen must not appear to be
healthy. Any other task is restarted: all members run the same code on the same state, so a bug that stopped one of them
would stop the others too. A restart calls `run` again on the same object. A task must therefore release in `finally`
blocks whatever it has claimed, and must find its unfinished work again.
"""

from __future__ import annotations

import logging
import sqlite3
import traceback
from collections.abc import Awaitable, Callable, Iterable
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from pathlib import PurePath

import trio

from raftmft.errors import MemberRemoved, ProgramTooOld, PromisesLost, RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.host.clock import now_ms
from raftmft.raft.checkpoint import StateFailed
from raftmft.raft.journal import JournalFailed
from raftmft.store.errors import StoreBroken
from raftmft.text.display import clipped
from raftmft.wakeups import beat, repeat

log = logging.getLogger(__name__)

RUNNING = "running"
STANDBY = "standby"
FAILING = "failing"
FINISHED = "finished"
FIRST_BACKOFF_S = 1.0
MAX_BACKOFF_S = 60.0
STABLE_AFTER_S = 300.0
"""After this time without a failure, a restarted task counts as working even if it has had nothing to do, and its
backoff starts again from the beginning.
"""
_FATAL = (StoreBroken, JournalFailed, StateFailed, PromisesLost, ProgramTooOld, MemberRemoved)
_FATAL_SQLITE = ("SQLITE_IOERR", "SQLITE_CORRUPT", "SQLITE_NOTADB")


@dataclass(frozen=True)
class Task:
    """A piece of background work. `name` appears in `raftmft task list`, in the status and in the metrics.

    Without `wait`, `run` is called once, and usually continues until it is cancelled. If it loops, it calls `note_run`
    after each round. With `wait`, `run` performs one round, and is called each time that `wait` returns. A round that
    raises RaftmftError, for example during an election, is not a failure: the next round checks everything again.

    `leader_only` skips the rounds while this member is not the leader, and calls `on_standby` instead. A round is not
    interrupted by an election.
    """

    name: str
    run: Callable[[], Awaitable[object]]
    wait: Callable[[], Awaitable[object]] | None = None
    leader_only: bool = False
    on_standby: Callable[[], None] = lambda: None
    essential: bool = False

    def __post_init__(self) -> None:
        assert self.wait or not self.leader_only, "a leader-only task works in rounds"
        assert not (self.wait and self.essential), "an essential task has its own loop"


@dataclass
class _Interval:
    period_s: float

    async def __call__(self) -> None:
        await beat(self.period_s)


def every(period_s: float) -> Callable[[], Awaitable[None]]:
    """Returns a `wait` for rounds at a fixed interval, which shares the wake-ups of the node's other tasks."""
    return _Interval(period_s)


@dataclass
class TaskRecord:
    """What a task has done since the node started. Times are Unix milliseconds, or 0 for never.

    `failures` counts the unexpected exceptions in the task and in its jobs.
    """

    name: str
    state: str = RUNNING
    last_run_ms: int = 0
    last_error: str = ""
    last_error_ms: int = 0
    failures: int = 0


class _Reporter:
    """Updates a task's record, and calls `on_health` when the task begins or ceases to fail."""

    def __init__(self, record: TaskRecord, on_health: Callable[[str, str], None]) -> None:
        self.record = record
        self._on_health = on_health

    def set_state(self, state: str) -> None:
        had_failed = self.record.state == FAILING
        self.record.state = state
        if had_failed or state == FAILING:
            self._on_health(self.record.name, self.record.last_error if state == FAILING else "")

    def set_error(self, text: str) -> None:
        self.record.last_error = clipped(text)
        self.record.last_error_ms = now_ms()


_CURRENT: ContextVar[_Reporter | None] = ContextVar("task", default=None)


def note_run() -> None:
    """Records that the calling task has completed a round of its work, which also ends the state FAILING."""
    if (reporter := _CURRENT.get()) is not None:
        reporter.record.last_run_ms = now_ms()
        if reporter.record.state != RUNNING:
            reporter.set_state(RUNNING)


async def idle_until(has_work: Callable[[], bool], period_s: float) -> None:
    """Waits for the first beat at which `has_work` is true. Each earlier one counts as a completed round."""

    def look() -> bool:
        if has_work():
            return True
        note_run()
        return False

    await repeat(period_s, look)


def note_error(error: Exception) -> None:
    """Records an operational error that the calling task handles itself, for example by trying again later."""
    if (reporter := _CURRENT.get()) is not None:
        reporter.set_error(str(error) or type(error).__name__)


def contain(error: Exception, subject: str, index: int | None = None) -> str:
    """Logs an unexpected exception in `subject`, records it for the calling task, and returns a one-line description.

    Raises the exception again if it must stop the node. The description omits the message of a bug's exception, which
    could quote a secret, because the viewer role can read it. `index` is a Raft index for the log.
    """
    causes = _causes(error)
    if any(map(_is_fatal, causes)):
        raise error
    log.error("%s failed with an internal error", subject, exc_info=error, extra=fields(index=index))
    if isinstance(first := causes[0], RaftmftError):
        text = str(first)
    else:
        places = [
            f" at {'/'.join(PurePath(frame.filename).parts[-2:])}:{frame.lineno}"
            for frame in traceback.extract_tb(first.__traceback__, -1)
        ]
        text = f"internal error ({type(first).__name__}{''.join(places)}); see the member's log"
    if (reporter := _CURRENT.get()) is not None:
        reporter.record.failures += 1
        reporter.set_error(text)
    return text


def _causes(error: BaseException) -> list[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        return [cause for inner in error.exceptions for cause in _causes(inner)]
    return [error]


def _is_fatal(error: BaseException) -> bool:
    """Returns whether this member's own disk, state or membership has failed, whichever task has noticed it."""
    if isinstance(error, sqlite3.Error):
        return getattr(error, "sqlite_errorname", "").startswith(_FATAL_SQLITE)
    return isinstance(error, _FATAL)


class TaskRunner:
    """Starts tasks, and keeps their `records` by name.

    `on_health(name, error)` is called with an error when a task fails, and with "" when it works again.
    """

    def __init__(self, is_leader: Callable[[], bool], on_health: Callable[[str, str], None]) -> None:
        self._is_leader = is_leader
        self._on_health = on_health
        self.records: dict[str, TaskRecord] = {}

    def start(self, nursery: trio.Nursery, tasks: Iterable[Task]) -> None:
        """Starts the tasks in `nursery`, which receives the errors that must stop the node."""
        for task in tasks:
            assert task.name not in self.records, task.name
            record = self.records[task.name] = TaskRecord(task.name, STANDBY if task.leader_only else RUNNING)
            reporter = _Reporter(record, self._on_health)
            token = _CURRENT.set(reporter)  # the new task and its children inherit it
            # Essential tasks wake up for every file, so they get no wrapper that each wake-up would pass through.
            nursery.start_soon(task.run if task.essential else partial(self._supervise, task, reporter), name=task.name)
            _CURRENT.reset(token)

    async def _supervise(self, task: Task, reporter: _Reporter) -> None:
        backoff_s = FIRST_BACKOFF_S

        async def recover() -> None:
            nonlocal backoff_s
            await trio.sleep(STABLE_AFTER_S)
            backoff_s = FIRST_BACKOFF_S
            if reporter.record.state == FAILING:
                reporter.set_state(RUNNING)

        while True:
            try:
                async with trio.open_nursery() as nursery:
                    if reporter.record.state == FAILING:
                        nursery.start_soon(recover)
                    await (task.run() if task.wait is None else self._run_rounds(task, task.wait, reporter))
                    nursery.cancel_scope.cancel()
                reporter.record.last_run_ms = now_ms()
                reporter.set_state(FINISHED)
                return
            except* Exception as group:
                contain(group, f"the task {task.name}")
                reporter.set_state(FAILING)
            await trio.sleep(backoff_s)
            backoff_s = min(2 * backoff_s, MAX_BACKOFF_S)

    async def _run_rounds(self, task: Task, wait: Callable[[], Awaitable[object]], reporter: _Reporter) -> None:
        def has_round() -> bool:
            if task.leader_only and not self._is_leader():
                task.on_standby()
                reporter.set_state(STANDBY)
                return False
            return True

        while True:
            if isinstance(wait, _Interval):
                await repeat(wait.period_s, has_round)
            else:
                await wait()
                if not has_round():
                    continue
            try:
                await task.run()
            except RaftmftError as error:
                if _is_fatal(error):
                    raise
                if clipped(str(error)) != reporter.record.last_error:
                    log.info("the task %s is postponed: %s", task.name, error)
                note_error(error)
                reporter.set_state(RUNNING)
            else:
                note_run()
