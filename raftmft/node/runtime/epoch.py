"""This process's boot epoch. All commands of this member are proposed under it, and its sessions end with it.

A member requests an epoch at start-up with a nonce (the same nonce gives the same epoch again). When the leader
declares the member dead, it raises the epoch. From then on the member's commands are rejected as stale and its sessions
are over, so it must close them and request a new epoch. The member notices this when it applies the leader's command,
or earlier if one of its own commands is rejected.

A login depends on nothing from the old epoch, so it waits for the new one. Any other command may rely on a session or
on chunks that the old epoch protected, and is never carried over.
"""

from __future__ import annotations

import logging
import secrets
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, overload

import trio

from raftmft import __version__, traces
from raftmft.core import levels
from raftmft.core.command import TypedCommand
from raftmft.core.commands import Command, Envelope, ExpireMember, Login, MemberBoot
from raftmft.core.identity.credentials.commands import TotpTry
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.core.outcome import OUT_OF_ORDER, Code, Outcome, Rejection
from raftmft.errors import NotApplied, OutcomeUnknown, RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.runtime import meters, oplog
from raftmft.node.runtime.errors import value_of
from raftmft.node.runtime.ordering import ORDERED, RequestPosition
from raftmft.node.runtime.space_gate import SpaceGate
from raftmft.raft.callbacks import AwaitedResult
from raftmft.raft.driver import RaftDriver
from raftmft.raft.proposer import Done, EpochOver, Proposer

log = logging.getLogger(__name__)

OPERATION_LIMIT_S = 4.5
"""One deadline across barrier, proposal and retries, within the 5 s of docs/contract.md, promise 7."""
MAX_TOGETHER = 256
"""How many commands a caller passes to `execute_all`. Clients' commands queue behind them."""
BOOT_ATTEMPT_S = 5.0
NOT_JOINED = "this node has not joined its cluster yet; try again in a moment"


class Epoch:
    """Proposes this member's commands under its current epoch."""

    def __init__(
        self,
        driver: RaftDriver,
        member: str,
        level: Callable[[], int] = lambda: levels.PREVIOUS_RELEASE,
        recorded: Callable[[], int] = lambda: 0,
    ) -> None:
        """`level` and `recorded` return the feature level and this member's epoch in the locally applied state."""
        self._driver = driver
        self._member = member
        self._level = level
        self._recorded = recorded
        self._proposer: Proposer | None = None
        self.number = 0
        self.gate = SpaceGate()
        self.over = trio.Event()
        self.begun = trio.Event()
        self._next_boot = trio.Event()

    @property
    def is_valid(self) -> bool:
        """Whether this node has an epoch that has not ended, as far as it knows."""
        return self._proposer is not None and not self.over.is_set()

    def applied(self, entries: Sequence[CommittedEntry], _: Sequence[Outcome]) -> None:
        """Ends the epoch if the leader has expired this member. A subscriber of the replicated state."""
        if any(type(entry.envelope.command) is ExpireMember for entry in entries):
            self._end_if_superseded()

    def _end_if_superseded(self) -> None:
        if self.is_valid and self._recorded() > self.number:
            self.over.set()

    @property
    def level(self) -> int:
        """The cluster's feature level in the locally applied state."""
        return self._level()

    async def begin(self) -> int:
        """Requests a new epoch and returns its number, waiting for a quorum without a timeout.

        Raises Rejected if this member is not listed, or if this program is too old for the cluster's feature level.
        """
        self._proposer = None
        nonce = secrets.token_bytes(16)
        while True:
            try:
                outcome = await self._driver.propose(
                    Envelope(MemberBoot(self._member, nonce, __version__, levels.CURRENT.newest)),
                    timeout_s=BOOT_ATTEMPT_S,
                )
            except NotApplied, OutcomeUnknown:
                await trio.sleep(0.1)  # no leader yet; the nonce makes another attempt harmless
                continue
            if outcome.rejection is not None and outcome.rejection.code == Code.INVALID:
                await trio.sleep(0.1)  # not bootstrapped yet: the leader is about to propose it
                continue
            if value_of(outcome).get("more"):
                continue  # sessions of the previous epoch remain
            self.number = int(outcome.value["epoch"])
            self._proposer = Proposer(self._driver, self._member, self.number)
            self.over = trio.Event()
            self._end_if_superseded()  # the member may have expired again while the answer was on its way
            self.begun.set()
            self._next_boot.set()
            self._next_boot = trio.Event()
            log.info(
                "member %s is serving in epoch %d",
                self._member,
                self.number,
                extra=fields(member=self._member, epoch=self.number, index=outcome.index),
            )
            return self.number

    async def execute(self, command: Command, *, timeout_s: float = OPERATION_LIMIT_S) -> Outcome:
        """Applies a command exactly once, and returns its outcome.

        Raises NoQuorum if the command was certainly not applied, and OutcomeUnknown if it may have been. A command that
        needs a higher feature level is rejected without being proposed. While the node starts, a command waits for the
        first epoch within its timeout, because the node answers requests and appears alive shortly before it has one.

        A Login or TotpTry also waits between two epochs, and is given the number of the epoch that it is proposed in.
        """
        if isinstance(command, Login | TotpTry):
            return await self._execute_login(command, trio.current_time() + timeout_s)
        if not self.begun.is_set():
            with trio.move_on_after(timeout_s) as starting:
                await self.begun.wait()
            timeout_s = starting.deadline - trio.current_time()
        return await self._propose(command, timeout_s)

    async def execute_all(self, commands: Sequence[Command], *, timeout_s: float) -> list[Outcome | RaftmftError]:
        """Proposes commands without waiting for one another, so they share rounds of replication, journal syncs and
        transactions. Returns for each what `execute` would return or raise.

        They are applied in the given order, except for one whose first attempt is lost. After a cancellation, any of
        them may have been applied.
        """
        ends: dict[int, Outcome | RaftmftError] = {}
        all_ended = trio.Event()

        def ended(position: int, end: Outcome | RaftmftError) -> None:
            ends[position] = end
            if len(ends) == len(commands):
                all_ended.set()

        withdrawals = [
            self.submit(command, partial(ended, position), timeout_s=timeout_s)
            for position, command in enumerate(commands)
        ]
        try:
            if commands:
                await all_ended.wait()
        except trio.Cancelled:
            for withdraw in withdrawals:
                withdraw()
            raise
        return [ends[position] for position in range(len(commands))]

    async def _execute_login(self, command: Login | TotpTry, deadline: float) -> Outcome:
        """Proposes a step of a login under a valid epoch, and again under the next one if that ends meanwhile."""
        uses_code = isinstance(command, Login) and bool(command.step)
        while True:
            with trio.move_on_at(deadline):
                while not self.is_valid:
                    await self._next_boot.wait()
            if not self.is_valid:
                raise NotApplied(NOT_JOINED)
            over = self.over
            with suppress(EpochOver):
                outcome = await self._propose(replace(command, epoch=self.number), deadline - trio.current_time())
                if not over.is_set():
                    return outcome
                if outcome.rejection is not None:
                    if outcome.rejection.code == Code.STALE_EPOCH:
                        continue
                    return outcome
            # The login may have been applied, but its session has ended with the epoch.
            if uses_code:
                raise EpochOver("this node was declared dead during the login; log in again with a new one-time code")

    async def _propose(self, command: Command, timeout_s: float) -> Outcome:
        reply: AwaitedResult[Outcome] = AwaitedResult()
        operation = oplog.CURRENT.get() if type(command) in ORDERED else None
        position = None if operation is None else operation.position
        outcome = await reply.wait(self.submit(command, reply.set, timeout_s=timeout_s, position=position))
        oplog.committed(outcome.index)
        return outcome

    def submit(
        self,
        command: Command,
        done: Done,
        *,
        timeout_s: float = OPERATION_LIMIT_S,
        parent: traces.Span | None = None,
        position: RequestPosition | None = None,
    ) -> Callable[[], None]:
        """Like `execute`, but calls `done` exactly once with the outcome or the error, possibly before returning.

        It does not wait for an epoch, so it is not for logins or for a node that is starting. `done` must not raise.
        `parent` is the trace span of the request, and `position` its place among its client's changes. Returns a
        function that abandons the command.
        """
        after = 0 if position is None else position.after
        if after is None:
            done(Outcome(0, rejection=OUT_OF_ORDER))
            return _nothing
        level = levels.CURRENT.level_of(type(command))
        if level > self._level():
            done(Outcome(0, rejection=Rejection(Code.CONFLICT, levels.not_yet(level, self._level()))))
            return _nothing
        if self.gate.shortage and (refusal := self.gate.refusal(command, trio.current_time())):
            done(Outcome(0, rejection=refusal))
            return _nothing
        if self._proposer is None:
            done(NotApplied(NOT_JOINED))
            return _nothing
        over = self.over  # a late rejection must not end the next epoch
        began_s = time.monotonic()
        span = None if traces.tracer is None else traces.begin("raft commit", parent, command=type(command).__name__)

        def ended(result: Outcome | RaftmftError) -> None:
            meters.COMMITS.observe(time.monotonic() - began_s)
            if span is not None:
                traces.end(span, result)
            if isinstance(result, Outcome):
                if position is not None:
                    position.applied(result)
                if result.rejection is not None and result.rejection.code == Code.STALE_EPOCH:
                    over.set()
            elif isinstance(result, EpochOver):
                over.set()
            done(result)

        submission = self._proposer.submit(command, timeout_s, ended, after)
        if position is not None and submission.seq:
            position.proposed(submission.seq)  # otherwise, the next request waits for the end of this one
        return submission.withdraw

    @overload  # the overlap is harmless, because a typed value is a dict at run time
    async def value[V: Mapping[str, object]](self, command: TypedCommand[V], *, timeout_s: float = ...) -> V: ...  # type: ignore[overload-overlap]

    @overload
    async def value(self, command: Command, *, timeout_s: float = ...) -> dict[str, Any]: ...

    async def value(self, command: Command, *, timeout_s: float = OPERATION_LIMIT_S) -> Mapping[str, Any]:
        """Like `execute`, but returns the outcome's value. Raises Rejected."""
        return value_of(await self.execute(command, timeout_s=timeout_s))

    async def barrier(self, *, timed: bool = False) -> None:
        """Waits until the local state includes everything that any node acknowledged before this call.

        If `timed`, the state's time is also brought up to date.
        """
        await trio.lowlevel.checkpoint_if_cancelled()
        reply: AwaitedResult[int] = AwaitedResult()
        await reply.wait(self.read_then(reply.set, timed=timed))

    def read_then(
        self, done: Callable[[int | RaftmftError], None], *, timed: bool = False, parent: traces.Span | None = None
    ) -> Callable[[], None]:
        """Like `barrier`, but calls `done` with the index that was reached, or with the error. See `submit`."""
        began_s = time.monotonic()
        span = None if traces.tracer is None else traces.begin("raft read", parent)
        is_over = False

        def ended(result: int | RaftmftError) -> None:
            nonlocal is_over
            if is_over:
                return
            is_over = True
            meters.READS.observe(time.monotonic() - began_s)
            if span is not None:
                traces.end(span, result)
            done(result)

        def abandon() -> None:
            self._driver.withdraw_read(waiter)
            ended(NotApplied("the read was abandoned"))

        waiter = self._driver.read_then(OPERATION_LIMIT_S, ended, timed=timed)
        return abandon


def _nothing() -> None:
    """Abandons a command that has already ended."""
