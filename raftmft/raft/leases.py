"""This member's read lease, under which it answers reads without asking the leader (DESIGN.md, "Read leases").

While the lease runs, the leader commits no entry that this member has not acknowledged (lease_grants.py). Everything
that was committed is therefore in the local log, and a read only has to wait until that log is applied. Workers read
without asking the node, so every entry is reported to the LeaseHost before it is acknowledged.

The lease is counted from the moment at which this member *asked* for it. The leader counts from the later moment at
which it granted it, so no delay of a message or of this process can make the lease outlast the leader's wait.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Iterator
from random import Random
from typing import Protocol

from raftmft.core.commands import Command
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.raft import stamped
from raftmft.raft.barriers import MAX_WAITERS
from raftmft.raft.base import LEADER
from raftmft.raft.engine import Engine
from raftmft.raft.journal import Journal
from raftmft.raft.messages import RANDOM_BITS, LeaseCall, LeaseGrant, LeaseRequest

MAX_BACKLOG = 4096
"""The limit for the unapplied entries that one step examines. A member with more of them does not begin a lease."""
MAX_DECODED = 64
"""The limit for the decoded entries in memory, because they may contain file content."""


class LeaseHost(Protocol):
    """What leases need from the node. node/workers/board.py implements it."""

    def is_enabled(self) -> bool:
        """Whether `reads.mode` is leased in the applied state."""

    def may_enable(self, command: Command) -> bool:
        """Whether applying this command could make `is_enabled` true."""

    def is_serving(self) -> bool:
        """Whether this member has a use for a lease."""

    def note(self, index: int, command: Command) -> None:
        """Reports a command that is in the log but not applied. It must be taken into account by the next `show`."""

    def show(self, expires_s: float, applied: int) -> None:
        """Publishes that the lease runs until `expires_s`, and that the entries up to `applied` are applied."""

    def clear(self) -> None:
        """Publishes that there is no lease, and forgets the noted commands."""


def boot_time_s() -> float:
    """Returns the clock of leases. Unlike the monotonic clock, it includes the time for which the host is suspended."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def commands_after(journal: Journal, index: int) -> Iterator[CommittedEntry]:
    """Yields the decoded entries for the state machine from `index + 1` to the end of the log."""
    while index < journal.last_index:
        log = journal.slice(index + 1, min(journal.last_index, index + MAX_DECODED))
        yield from stamped.decoded(log)
        index = log[-1][1]


class ReadLease:
    """Asks for this member's lease and keeps track of it. Without a `host`, there never is one."""

    def __init__(self, engine: Engine, rng: Random) -> None:
        self._engine = engine
        self._rng = rng
        self.host: LeaseHost | None = None
        self.clock: Callable[[], float] = boot_time_s
        self.is_held = False
        """Whether there was a lease at the last `update`. While it is false, `update` need not be called."""
        self._term = 0
        self._noted_index = 0  # the host knows the entries up to this index
        self._expires_s = 0.0
        self._nonce = 0
        self._asked_at_s = 0.0
        self._waiting: deque[tuple[int, Callable[[], None]]] = deque()  # the arguments of `when_applied`

    # --- reading -----------------------------------------------------------------------------------------------------
    def read_index(self) -> int:
        """Returns the index that must be applied before a read that arrives now, or 0 if there is no lease."""
        if not self._is_running():
            return 0
        engine = self._engine
        return engine.commit_index() if engine.state() == LEADER else engine.journal.last_index

    def when_applied(self, index: int, notify: Callable[[], None]) -> None:
        """Calls `notify` once the result of `read_index` is applied, unless the lease ends first. An entry before that
        index may turn leases off, and a later leader then commits without this member.

        The caller must therefore also ask the leader, which has the further effect of fetching the commit index.
        """
        if len(self._waiting) < MAX_WAITERS:
            self._waiting.append((index, notify))

    def _is_running(self) -> bool:
        return self.is_held and self._term == self._engine.term() and self.clock() < self._expires_s

    def _is_wanted(self) -> bool:
        return self.host is not None and self.host.is_enabled() and self.host.is_serving()

    # --- following the log -------------------------------------------------------------------------------------------
    def update(self) -> None:
        """Reports new and applied entries to the host, or ends the lease if it is over.

        Call it before new entries are acknowledged or committed, after entries are applied, and about every tick_s.
        """
        host = self.host
        engine = self._engine
        if host is None or not self._is_running() or not self._is_wanted():
            self.drop()
            return
        applied = engine.applied()
        last = engine.journal.last_index
        if self._noted_index < last:
            for entry in commands_after(engine.journal, self._noted_index):
                host.note(entry.index, entry.envelope.command)
            self._noted_index = last
        host.show(self._expires_s, applied)
        while self._waiting and self._waiting[0][0] <= applied:
            _, notify = self._waiting.popleft()
            notify()

    def drop(self) -> None:
        """Ends the lease, if there is one."""
        if self.is_held and self.host is not None:
            self.is_held = False
            self._waiting.clear()
            self.host.clear()

    # --- obtaining it ------------------------------------------------------------------------------------------------
    def on_call(self, leader: str, call: LeaseCall) -> None:
        """Confirms the leader's term, and asks for a lease if one is wanted. As in readindex.py, no sync is needed."""
        if self._is_wanted():
            # A random nonce cannot match a grant that was meant for an earlier request, even of an earlier process.
            self._nonce = 1 + self._rng.getrandbits(RANDOM_BITS)
        else:
            self._nonce = 0
        self._asked_at_s = self.clock()
        self._engine.outbox.early(leader, LeaseRequest(call.term, call.round, self._nonce))

    def on_grant(self, grant: LeaseGrant) -> None:
        """Takes the lease if the grant, which is of the current term, answers the latest request."""
        if self._nonce and grant.nonce == self._nonce:
            self.extend(grant.index, self._asked_at_s + min(grant.duration_ms / 1000, self._engine.timing.lease_s))

    def extend(self, index: int, expires_s: float) -> None:
        """Begins or renews the lease, provided that the log has the entries up to `index`, which were committed without
        waiting for this member.
        """
        engine = self._engine
        journal = engine.journal
        # The entry at `index` is of the current term. A log that has it is not truncated again in this term.
        if index > engine.applied() and journal.term_at(index) != engine.term():
            return
        if not self._is_running():
            self.drop()
            if journal.last_index - engine.applied() > MAX_BACKLOG:
                return
            self.is_held = True
            self._term = engine.term()
            self._noted_index = engine.applied()
        self._expires_s = expires_s
        self.update()
