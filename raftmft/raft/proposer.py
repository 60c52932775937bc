"""Proposes commands with unique ids, so that a retried command is applied exactly once (docs/contract.md, promise 4).
"""

from __future__ import annotations

from collections import deque
from typing import Protocol

import trio

from raftmft.core.commands import Command, CommandId, Envelope
from raftmft.core.outcome import Code, Outcome
from raftmft.errors import NoQuorum, NotApplied, OutcomeUnknown, RaftmftError

MAX_IN_FLIGHT = 4096
"""The limit for this member's unfinished commands. Further callers wait, up to their own deadline."""
ATTEMPT_S = 1.5
"""An unanswered attempt, such as a lost Forward, is repeated with the same id after this time."""
PAUSE_S = 0.02
"""The first pause between attempts. It doubles up to MAX_PAUSE_S."""
MAX_PAUSE_S = 0.2


class Driver(Protocol):
    """The part of RaftDriver that a Proposer needs."""

    async def propose(self, envelope: Envelope, *, timeout_s: float) -> Outcome:
        """See RaftDriver.propose."""


class EpochOver(OutcomeUnknown):
    """An earlier attempt may have been applied, but the member's epoch has ended, so no retry can find out."""


class Numbers:
    """Assigns the ids of this member's commands in one epoch, and tracks which outcomes are still needed."""

    def __init__(self, member: str, epoch: int) -> None:
        self._member, self._epoch = member, epoch
        self._last_seq = 0
        self._open: deque[int] = deque()
        self._ended: set[int] = set()

    @property
    def acked_below(self) -> int:
        """All commands of this epoch with a lower sequence number have finished, so their outcomes may be dropped."""
        return self._open[0] if self._open else self._last_seq + 1

    def begin(self, command: Command) -> Envelope:
        """Returns an envelope with the command and the next id. The caller must pass it to `end` later."""
        self._last_seq += 1
        self._open.append(self._last_seq)
        return Envelope(command, CommandId(self._member, self._epoch, self._last_seq), self.acked_below)

    def end(self, envelope: Envelope) -> None:
        """Records that this command's outcome will not be requested again."""
        assert envelope.id is not None
        self._ended.add(envelope.id.seq)
        while self._open and self._open[0] in self._ended:
            self._ended.discard(self._open.popleft())


class Attempts:
    """Tracks the attempts to propose one command. It does no I/O, so the simulation's clients use it too."""

    __slots__ = ("pause_s", "_maybe_applied")

    def __init__(self) -> None:
        self.pause_s = PAUSE_S
        self._maybe_applied = False

    def judge(self, result: Outcome | RaftmftError) -> Outcome | RaftmftError | None:
        """Returns the command's final result, or None if it should be retried after `pause_s`."""
        if isinstance(result, Outcome):
            code = result.rejection and result.rejection.code
            if code == Code.STALE_COMMAND:
                self._maybe_applied = True  # an earlier attempt was applied, and its outcome has been dropped
                return self.given_up()
            if code == Code.STALE_EPOCH and self._maybe_applied:
                return EpochOver("outcome unknown: this node was declared dead in the meantime; the change may have "
                                 "been applied")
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

    @property
    def acked_below(self) -> int:
        """See Numbers."""
        return self._numbers.acked_below

    async def execute(self, command: Command, *, timeout_s: float = 5.0) -> Outcome:
        """Returns the command's outcome. The command is applied only once, however often it has to be proposed.

        After `timeout_s`, raises NoQuorum if the command will certainly never be applied, and OutcomeUnknown if it may
        be. It is not proposed again after that. After cancellation, the outcome is unknown.
        """
        deadline = trio.current_time() + timeout_s
        try:
            self._slots.acquire_nowait()
        except trio.WouldBlock:
            # Cancel only the wait for a slot. An attempt observes the deadline itself, so it can report its result.
            with trio.move_on_at(deadline) as wait:
                await self._slots.acquire()
            if wait.cancelled_caught:
                raise NoQuorum("no quorum: too many commands were waiting, so this one was not proposed") from None
        try:
            return await self._execute(command, deadline)
        finally:
            self._slots.release()

    async def _execute(self, command: Command, deadline: float) -> Outcome:
        envelope = self._numbers.begin(command)
        try:
            result = await self._attempts(envelope, deadline)
        finally:
            self._numbers.end(envelope)
        if isinstance(result, Outcome):
            return result
        raise result

    async def _attempts(self, envelope: Envelope, deadline: float) -> Outcome | RaftmftError:
        attempts = Attempts()
        while (left_s := deadline - trio.current_time()) > 0:
            pause_s = attempts.pause_s
            try:
                end = attempts.judge(await self._driver.propose(envelope, timeout_s=min(left_s, ATTEMPT_S)))
            except RaftmftError as error:
                end = attempts.judge(error)
            if end is not None:
                return end
            await trio.sleep(min(pause_s, max(0.0, deadline - trio.current_time())))
        return attempts.given_up()
