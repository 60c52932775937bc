"""Proposes commands with unique ids, so that a retried command is applied exactly once (docs/contract.md, promise 4).

A command needs a task only while it waits for a free slot or pauses between two attempts, both of which are rare.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any, Protocol

import trio

from raftmft.core.commands import Checkpoint, Command, CommandId, Envelope
from raftmft.core.outcome import Code, Outcome
from raftmft.errors import NoQuorum, NotApplied, OutcomeUnknown, RaftmftError
from raftmft.raft.callbacks import AwaitedResult

MAX_IN_FLIGHT = 4096
"""The limit for this member's unfinished commands. Further callers wait, up to their own deadline."""
ATTEMPT_S = 1.5
"""An unanswered attempt, such as a lost ForwardedCommands, is repeated with the same id after this time."""
PAUSE_S = 0.02
"""The first pause between attempts. It doubles up to MAX_PAUSE_S."""
MAX_PAUSE_S = 0.2
CHECKPOINTS_PER_MARK = 16
"""Only one of this many upload checkpoints reports `acked_below`, which costs every member a page of its state."""

Done = Callable[[Outcome | RaftmftError], None]


class Driver(Protocol):
    """The part of RaftDriver that a Proposer needs."""

    def submit(self, envelope: Envelope, timeout_s: float, done: Done) -> Any:
        """See RaftDriver.submit."""

    def withdraw(self, proposal: Any) -> None:
        """See RaftDriver.withdraw."""


class EpochOver(OutcomeUnknown):
    """An earlier attempt may have been applied, but the member's epoch has ended, so no retry can find out."""


class Numbers:
    """Assigns the ids of this member's commands in one epoch, and tracks which outcomes are still needed."""

    def __init__(self, member: str, epoch: int) -> None:
        self._member = member
        self._epoch = epoch
        self._last_seq = 0
        self._open: deque[int] = deque()
        self._ended: set[int] = set()

    @property
    def acked_below(self) -> int:
        """All commands of this epoch with a lower sequence number have finished, so their outcomes may be dropped."""
        return self._open[0] if self._open else self._last_seq + 1

    def begin(self, command: Command, after: int = 0) -> Envelope:
        """Returns an envelope with the command and the next id. The caller must pass it to `end` later."""
        self._last_seq += 1
        self._open.append(self._last_seq)
        omits_mark = type(command) is Checkpoint and self._last_seq % CHECKPOINTS_PER_MARK != 0
        mark = 0 if omits_mark else self.acked_below
        return Envelope(command, CommandId(self._member, self._epoch, self._last_seq), mark, after)

    def end(self, envelope: Envelope) -> None:
        """Records that this command's outcome will not be requested again."""
        assert envelope.id is not None
        self._ended.add(envelope.id.seq)
        while self._open and self._open[0] in self._ended:
            self._ended.discard(self._open.popleft())


class ProposalAttempts:
    """Tracks the attempts to propose one command. It does no I/O, so the simulation's clients use it too."""

    __slots__ = ("pause_s", "_maybe_applied")

    def __init__(self) -> None:
        self.pause_s = PAUSE_S
        self._maybe_applied = False

    def judge(self, result: Outcome | RaftmftError) -> Outcome | RaftmftError | None:
        """Returns the command's final result, or None if it should be retried after `pause_s`."""
        if isinstance(result, Outcome):
            code = None if result.rejection is None else result.rejection.code
            if code == Code.STALE_COMMAND:
                self._maybe_applied = True  # an earlier attempt was applied, and its outcome has been dropped
                return self.given_up()
            if code == Code.STALE_EPOCH and self._maybe_applied:
                return EpochOver(
                    "outcome unknown: this node was declared dead in the meantime; the change may have been applied"
                )
            return result
        if isinstance(result, OutcomeUnknown):
            self._maybe_applied = True
        elif not isinstance(result, NotApplied):
            return result
        self.pause_s = min(MAX_PAUSE_S, 2 * self.pause_s)
        return None

    def given_up(self) -> RaftmftError:
        """Returns the error for the caller when there is no time for another attempt."""
        if self._maybe_applied:
            return OutcomeUnknown("outcome unknown: no majority confirmed the change in time; it may have been applied")
        return NoQuorum("no quorum: the change was not applied; try again later")


class Proposer:
    """Proposes commands with ids for (member, epoch). `epoch` is the result of this run's MemberBoot."""

    def __init__(self, driver: Driver, member: str, epoch: int) -> None:
        self._driver = driver
        self._numbers = Numbers(member, epoch)
        self._slots = trio.Semaphore(MAX_IN_FLIGHT)
        self._now = trio.lowlevel.current_clock().current_time

    @property
    def acked_below(self) -> int:
        """See Numbers."""
        return self._numbers.acked_below

    def submit(self, command: Command, timeout_s: float, done: Done, after: int = 0) -> Submission:
        """Calls `done` exactly once with the command's outcome, possibly before returning. `done` must not raise.

        The command is applied only once, however often it has to be proposed. After `timeout_s`, `done` receives
        NoQuorum if the command will certainly never be applied, and OutcomeUnknown if it may be. It is not proposed
        again after that. For `after`, see Envelope.
        """
        return Submission(self, command, timeout_s, done, after)

    async def execute(self, command: Command, *, timeout_s: float = 5.0) -> Outcome:
        """Returns or raises the result of `submit`. After cancellation, the outcome is unknown."""
        reply: AwaitedResult[Outcome] = AwaitedResult()
        return await reply.wait(self.submit(command, timeout_s, reply.set).withdraw)


class Submission:
    """One command of a Proposer, from its wait for a slot to its result."""

    __slots__ = ("_proposer", "_deadline", "_done", "_attempts", "_envelope", "_proposal", "_waiting")

    def __init__(self, proposer: Proposer, command: Command, timeout_s: float, done: Done, after: int) -> None:
        self._proposer = proposer
        self._deadline = proposer._now() + timeout_s
        self._done: Done | None = done
        self._attempts = ProposalAttempts()
        self._envelope: Envelope | None = None  # set once the command has a slot
        self._proposal: object = None
        self._waiting: trio.CancelScope | None = None
        try:
            proposer._slots.acquire_nowait()
        except trio.WouldBlock:
            self._waiting = trio.CancelScope(deadline=self._deadline)
            trio.lowlevel.spawn_system_task(self._wait_for_slot, command, after, self._waiting)
        else:
            self._envelope = proposer._numbers.begin(command, after)
            self._attempt(self._envelope, timeout_s)

    @property
    def seq(self) -> int:
        """The command's sequence number while it is being proposed, and otherwise 0."""
        return self._envelope.id.seq if self._done and self._envelope and self._envelope.id else 0

    def withdraw(self) -> None:
        """Stops proposing the command. Unless it has already ended, it ends with OutcomeUnknown."""
        if self._waiting is not None:
            self._waiting.cancel()
        if self._proposal is not None:
            self._proposer._driver.withdraw(self._proposal)
        self._end(OutcomeUnknown("outcome unknown: the change was abandoned; it may have been applied"))

    async def _wait_for_slot(self, command: Command, after: int, waiting: trio.CancelScope) -> None:
        proposer = self._proposer
        with waiting:
            await proposer._slots.acquire()
        if waiting.cancelled_caught:
            self._end(NoQuorum("no quorum: too many commands were waiting, so this one was not proposed"))
        elif self._done is None:  # withdrawn after the slot was granted
            proposer._slots.release()
        else:
            self._envelope = proposer._numbers.begin(command, after)
            self._attempt(self._envelope, self._deadline - proposer._now())

    def _attempt(self, envelope: Envelope, left_s: float) -> None:
        if left_s <= 0:
            return self._end(self._attempts.given_up())
        proposal = self._proposer._driver.submit(envelope, min(left_s, ATTEMPT_S), self._attempted)
        if self._done is not None:
            self._proposal = proposal

    def _attempted(self, result: Outcome | RaftmftError) -> None:
        if self._done is None:
            return
        pause_s = self._attempts.pause_s  # before `judge` doubles it
        final = self._attempts.judge(result)
        if final is None:
            trio.lowlevel.spawn_system_task(self._retry_after, pause_s)
        else:
            self._end(final)

    async def _retry_after(self, pause_s: float) -> None:
        await trio.sleep_until(min(self._proposer._now() + pause_s, self._deadline))
        if self._done is not None and self._envelope is not None:
            # The same envelope, and so the same id: an earlier attempt may have been applied.
            self._attempt(self._envelope, self._deadline - self._proposer._now())

    def _end(self, result: Outcome | RaftmftError) -> None:
        done = self._done
        self._done = None
        if done is None:
            return
        self._proposal = None  # it refers to this object
        if self._envelope is not None:
            self._proposer._numbers.end(self._envelope)
            self._proposer._slots.release()
        done(result)
