"""Runs the jobs that the replicated state assigns to members, such as backups and the runs of pull jobs.

A job belongs to one member in one boot epoch, under the number of an attempt. The leader gives the jobs of a lost
member to another one, with the next number, and the state machine refuses the commands of earlier attempts. A member
cancels an attempt as soon as its state no longer assigns it, which is also how an administrator's cancellation arrives.
Otherwise the attempt ends by committing its result. A bug in an attempt fails that job only.

Each kind of job has its own commands and tables in core/, and describes them with a JobKind.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass
from typing import Any, NamedTuple, Protocol

import trio

from raftmft.cluster.links import PeerLinks
from raftmft.core.command import Command
from raftmft.core.members.registry import MemberRow
from raftmft.core.outcome import Code, Rejection
from raftmft.errors import NotApplied, OutcomeUnknown, RaftmftError
from raftmft.node.runtime.asking import MemberRequest, contained
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import Task, contain, every, note_run
from raftmft.raft.driver import RaftDriver

DEAD_AFTER_S = 3.0
"""Seconds without a Raft acknowledgment until a member's work moves, if gossip reports it dead."""
CUT_OFF_AFTER_S = 15.0
"""The same time for a member that gossip does not report dead."""
TAKEOVER_EVERY_S = 1.0
LOOK_EVERY_S = 5.0
"""A new boot epoch changes the assignments without a command of a job."""
AGAIN_S = 1.0
ASK_LIMIT_S = 2.0


class Assignment(NamedTuple):
    """The current attempt of an unfinished job, and the member and boot epoch that perform it."""

    job: int
    attempt: int
    member: str
    epoch: int


class Attempt(Protocol):
    """The work of one assignment. Both methods can be cancelled at any point."""

    async def perform(self) -> None:
        """Does the work. Raises RaftmftError or OSError. It is called again if the cluster has interrupted it."""

    async def conclude(self, error: Exception | None) -> Command:
        """Returns the command that ends the job, or moves it (failover.py). `error` is that of the last `perform`."""


@dataclass(frozen=True)
class JobKind[ProgressT]:
    """How one kind of job is stored and performed."""

    name: str
    """Begins the names of its tasks, and of the request for its progress."""
    noun: str
    """What one job is called in the names of its tasks, and in that request."""
    commands: Collection[type[Command]]
    """The commands that can change `assignments`."""
    assignments: Callable[[], Iterable[Assignment]]
    new_progress: Callable[[], ProgressT]
    """Returns a dataclass whose fields are texts and numbers."""
    begin: Callable[[Assignment, ProgressT], Attempt | None]
    """Returns the attempt, which updates the progress, or None if the assignment has just ended."""
    reassign: Callable[[Assignment], Command]
    """Returns the command that moves a job to another member. Raises RaftmftError if there is none."""
    fail: Callable[[Assignment, str], Command]
    """Returns the command that ends a job with an internal error."""
    max_interruptions: int
    """An attempt fails when elections or outages of the cluster have interrupted it this many times."""
    leaves_draining_members: bool = False


class JobMemberView(Protocol):
    """What this node knows about the members (node/members/view.py)."""

    def members(self) -> tuple[MemberRow, ...]:
        """Returns the members."""

    def is_here(self, member_id: str) -> bool:
        """Returns whether the member is alive."""

    def is_distant(self, member_id: str) -> bool:
        """Returns whether the member is far from the majority, or behind a slow line."""

    def loads(self) -> Mapping[str, Mapping[str, Any]]:
        """Returns each member's last reported load."""

    def lost(self) -> dict[str, float]:
        """Returns the seconds since the last Raft acknowledgment for each member that is dead or has failed."""

    def has_quorum(self) -> bool:
        """Returns whether this node is in contact with a majority."""


class JobNode(Protocol):
    """What a JobRunner uses of its node."""

    me: str
    stop: trio.Event
    state: ReplicatedState
    driver: RaftDriver
    links: PeerLinks
    epoch: Epoch

    @property
    def view(self) -> JobMemberView:
        """The members."""


def dead_members(dead: Mapping[str, float]) -> set[str]:
    """Returns the members of `JobMemberView.lost` that have also stopped acknowledging Raft messages."""
    return {member for member, silent_s in dead.items() if silent_s >= DEAD_AFTER_S}


def lost_members(dead: Mapping[str, float], contacts: Mapping[str, float]) -> set[str]:
    """Returns the members whose work must move, given `JobMemberView.lost` and the contacts of the Raft status."""
    return dead_members(dead) | {member for member, silent_s in contacts.items() if silent_s >= CUT_OFF_AFTER_S}


def available_members(view: JobMemberView, driver: RaftDriver, *, omits_draining: bool) -> list[str]:
    """Returns the members that can take a job. Raises RaftmftError if there is none."""
    unfit = _unfit_members(view, driver, omits_draining)
    if not (found := [row.id for row in view.members() if row.stores and row.id not in unfit and view.is_here(row.id)]):
        raise RaftmftError("no member that stores content is available to run the job; see raftmft status")
    return found


def _unfit_members(view: JobMemberView, driver: RaftDriver, with_draining: bool) -> set[str]:
    unfit = lost_members(view.lost(), driver.status().contacts)
    if with_draining:
        unfit |= {member for member, load in view.loads().items() if load["mode"] == "draining"}
        unfit |= {row.id for row in view.members() if row.mode == "draining" or not row.stores}
    return unfit


class JobRunner[ProgressT]:
    """This member's part in the jobs of one kind. Its `tasks` must be running."""

    def __init__(self, kind: JobKind[ProgressT], node: JobNode) -> None:
        self._kind = kind
        self._node = node
        self._attempts: dict[Assignment, tuple[trio.CancelScope, ProgressT]] = {}
        self._progress = MemberRequest(node.me, node.links, f"{kind.name}.progress", contained(self._answer))
        self.changed = trio.Event()
        """Is set, and then replaced, whenever one of the kind's commands is applied, or a snapshot is installed."""
        node.state.subscribe(self._note_change, kind.commands)
        node.state.on_installed(self._note_change)

    def tasks(self) -> list[Task]:
        """Returns the task that performs this member's jobs, and the leader's, which moves those of lost members."""
        return [
            Task(f"{self._kind.name}-{self._kind.noun}s", self._run),
            Task(f"{self._kind.name}-takeover", self._take_over, every(TAKEOVER_EVERY_S), leader_only=True),
        ]

    async def progress_of(self, member: str, job: int, attempt: int) -> dict[str, Any] | None:
        """Returns the fields of an attempt's progress, or None if its member does not report any."""
        answer = await self._progress.ask(member, {self._kind.noun: job, "attempt": attempt}, ASK_LIMIT_S)
        with suppress(KeyError, TypeError, ValueError, OverflowError):
            return {name: type(default)(answer[name]) for name, default in _fields(self._kind.new_progress()).items()}
        return None

    async def _answer(self, _: str, args: dict[str, Any]) -> dict[str, Any] | None:
        wanted = args.get(self._kind.noun), args.get("attempt")
        return next((_fields(progress) for one, (_, progress) in self._attempts.items() if one[:2] == wanted), None)

    async def _take_over(self) -> None:
        node = self._node
        kind = self._kind
        assignments = list(kind.assignments())
        unfit = _unfit_members(node.view, node.driver, kind.leaves_draining_members) if assignments else set()
        for one in assignments:
            row = node.state.machine.members.get(one.member)
            if row is None or row.epoch != one.epoch or row.id in unfit:
                await node.epoch.execute(kind.reassign(one))

    # --- this member's attempts ------------------------------------------------------------------
    def _note_change(self, *_: object) -> None:
        self.changed.set()
        self.changed = trio.Event()

    async def _run(self) -> None:
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._wake_at_stop)
                while True:
                    self._follow_assignments(nursery)
                    with trio.move_on_after(LOOK_EVERY_S):
                        await self.changed.wait()
        finally:
            self._attempts.clear()

    async def _wake_at_stop(self) -> None:
        await self._node.stop.wait()
        self._note_change()

    def _follow_assignments(self, nursery: trio.Nursery) -> None:
        mine = set(filter(self._is_mine, self._kind.assignments()))
        for one in self._attempts.keys() - mine:
            self._attempts.pop(one)[0].cancel()
        for one in sorted(mine - self._attempts.keys()):
            self._attempts[one] = trio.CancelScope(), self._kind.new_progress()
            nursery.start_soon(self._attempt, one, *self._attempts[one])

    def _is_mine(self, one: Assignment) -> bool:
        node = self._node
        is_leaving = self._kind.leaves_draining_members and node.stop.is_set()
        return one.member == node.me and one.epoch == node.epoch.number and node.epoch.is_valid and not is_leaving

    async def _attempt(self, one: Assignment, scope: trio.CancelScope, progress: ProgressT) -> None:
        kind = self._kind
        with scope:
            try:
                if (attempt := kind.begin(one, progress)) is None:
                    return
                error = await self._perform(attempt)
                rejection = await self._commit(one, await attempt.conclude(error)) if self._is_mine(one) else None
                if rejection is not None and rejection.code in (Code.INVALID, Code.INTERNAL):
                    raise RaftmftError(f"its result cannot be recorded: {rejection.text}")
            except Exception as bug:
                await self._commit(one, kind.fail(one, contain(bug, f"{kind.name} {kind.noun} {one.job}")))

    async def _perform(self, attempt: Attempt) -> Exception | None:
        interruptions = 0
        while True:
            try:
                await attempt.perform()
                return None
            except (RaftmftError, OSError) as error:
                interruptions += 1
                is_outage = isinstance(error, NotApplied | OutcomeUnknown) or not self._node.view.has_quorum()
                if not is_outage or interruptions >= self._kind.max_interruptions:
                    return error
            await trio.sleep(AGAIN_S)
            while not self._node.view.has_quorum():
                await trio.sleep(AGAIN_S)

    async def _commit(self, one: Assignment, end: Command) -> Rejection | None:
        note_run()
        while self._is_mine(one):  # otherwise, the job has not failed, and the leader moves it
            with suppress(RaftmftError):
                return (await self._node.epoch.execute(end)).rejection
            await trio.sleep(AGAIN_S)
        return None


def _fields(progress: Any) -> dict[str, Any]:
    return asdict(progress)
