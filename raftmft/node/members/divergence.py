"""Compares this member's state with the others' at run time, and stops this node if it differs from a majority.

core/machine/divergence.py defines what is compared and how the result is decided. This module sends the digests over
the control links whenever there is a new one, when a link comes up, and every REPEAT_S. It computes the digests of
rows in a thread. server/state_repair.py repairs a member that has stopped.

A quiet cluster may take weeks to reach the next point. An idle member therefore also sends the digests of its current
state, and the members at the same index reply with theirs. These claims are kept apart, so that they displace no other.
"""

from __future__ import annotations

import logging
import sqlite3
from collections.abc import Callable
from functools import partial
from typing import NamedTuple, Protocol

import trio

from raftmft.core.machine.database import open_reader
from raftmft.core.machine.divergence import (
    DigestClaim,
    DigestComparison,
    DigestMismatch,
    is_catching_up,
)
from raftmft.core.machine.row_slices import Tables, digest_slices
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import note_run
from raftmft.raft.replica import RaftStatus
from raftmft.wire.digests import decode_claims, encode_claims

log = logging.getLogger(__name__)

# The kinds of control message that carry digests.
DIGESTS = "digests"
IDLE_DIGESTS = "idle-digests"

REPEAT_S = 10.0
IDLE_EVERY_S = 600.0
MIN_PAUSE_S = 0.1
"""The pause between two comparisons, because digests arrive in bursts."""


class Raft(Protocol):
    """The part of the Raft driver that this module uses."""

    def status(self) -> RaftStatus:
        """Returns the Raft status, which includes the voters and the commit index."""


class PeerMessaging(Protocol):
    """The part of the control links that this module uses."""

    def on_message(self, kind: str, callback: Callable[[str, bytes], None]) -> None:
        """See PeerLinks."""

    def send(self, member: str, kind: str, body: bytes) -> bool:
        """See PeerLinks."""


class Diverged(RaftmftError):
    """This member's state differs from that of a majority. `what` says how, without the next step."""

    def __init__(self, what: str) -> None:
        super().__init__(
            f"{what}: this member stops to avoid serving wrong data. Start it again to rebuild its state; "
            "if it stops again, join it again with raftmft join --replace"
        )
        self.what = what


class _PinnedState(NamedTuple):
    """An open read transaction on the state at the claim's point."""

    comparison: DigestComparison
    claim: DigestClaim
    reader: sqlite3.Connection
    tables: Tables


class Divergence:
    """Exchanges and compares digests. `run` must be running, and raises Diverged if this member is the outlier."""

    def __init__(self, me: str, state: ReplicatedState, raft: Raft, links: PeerMessaging) -> None:
        self._me = me
        self._state = state
        self._raft = raft
        self._links = links
        self._comparison = DigestComparison(me)
        self._idle = DigestComparison(me, kept_points=1)
        self._comparisons = {DIGESTS: self._comparison, IDLE_DIGESTS: self._idle}
        self._seen_index = 0
        self._idle_digest_at = trio.current_time()
        self._pinned: _PinnedState | None = None
        self._news = trio.Event()
        self._has_pinned = trio.Event()
        self._limiter = trio.CapacityLimiter(1)
        state.machine.on_point = self._at_point
        for kind in self._comparisons:
            links.on_message(kind, partial(self.heard, kind=kind))

    def differing(self) -> set[str]:
        """Returns the voters whose state differed from this member's in a recent comparison."""
        differing = self._comparison.differing() | self._idle.differing()
        return differing.intersection(self._raft.status().configuration.voters) if differing else differing

    # --- inputs -------------------------------------------------------------------------------------------------------
    def heard(self, member: str, body: bytes, kind: str = DIGESTS) -> None:
        """Handles a message with digests. Raises FrameError if it is malformed."""
        if member not in self._raft.status().configuration.voters:
            return  # only the voters' claims count, and a new voter repeats its own
        for claim in decode_claims(body):
            if self._comparisons[kind].add(member, claim):  # replies to repeated claims would never end
                self._news.set()

    def link_up(self, member: str) -> None:
        """Sends this member's digests to a member that may have missed some."""
        for kind, comparison in self._comparisons.items():
            if claims := comparison.own():
                self._links.send(member, kind, encode_claims(claims))

    def _at_point(self, point: int, chain: bytes) -> None:
        """Records the digest at `point`. Called between transactions, so a reader sees the state at that point."""
        claim = DigestClaim(point, chain)
        self._comparison.add(self._me, claim)
        self._news.set()
        if self._pinned is None and not is_catching_up(point, self._raft.status().commit_index):
            self._pin(self._comparison, claim)

    def _compare_if_idle(self) -> None:
        machine = self._state.machine
        now = trio.current_time()
        is_due = machine.applied == self._seen_index and now - self._idle_digest_at >= IDLE_EVERY_S
        self._seen_index = machine.applied
        can_pin = self._pinned is None and machine.is_comparable
        if can_pin and (is_due or self._idle.is_awaited(machine.applied)):
            self._idle_digest_at = now
            self._pin(self._idle, DigestClaim(machine.applied, machine.chain))

    def _pin(self, comparison: DigestComparison, claim: DigestClaim) -> None:
        """Holds the current rows in a read transaction, so that `_digest_rows` can add their digest to the claim."""
        try:
            reader = open_reader(self._state.machine.path)
            reader.execute("BEGIN")
            reader.execute("SELECT applied FROM clock").fetchone()  # SQLite takes its snapshot at the first read
        except (sqlite3.Error, RaftmftError) as error:
            self._log_failed_digest(claim.point, error)
            return
        self._pinned = _PinnedState(comparison, claim, reader, self._state.machine.tables)
        self._has_pinned.set()

    # --- background tasks ---------------------------------------------------------------------------------------------
    async def run(self) -> None:
        """Runs until cancelled. If it raises Diverged, the state must not be marked as cleanly closed."""
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._digest_rows)
                while True:
                    with trio.move_on_after(REPEAT_S):
                        await self._news.wait()
                    self._news = trio.Event()
                    configuration = self._raft.status().configuration
                    voters = configuration.voters
                    # A non-voter needs the voters' digests to notice that it differs from them.
                    for member in voters + (configuration.learners if self._me in voters else ()):
                        if member != self._me:
                            self.link_up(member)
                    for difference in (*self._comparison.judge(voters), *self._idle.judge(voters)):
                        self._report_difference(difference)
                    if len(voters + configuration.learners) > 1:
                        self._compare_if_idle()
                    note_run()
                    await trio.sleep(MIN_PAUSE_S)
        finally:
            self._state.machine.on_point = None
            if self._pinned is not None:
                self._pinned.reader.close()

    def _report_difference(self, difference: DigestMismatch) -> None:
        what = "the outcomes of commands" if difference.what == "outcomes" else "the rows of the state"
        where = f"at entry {difference.point} {what} here differ from those of {', '.join(difference.differing)}"
        if difference.is_odd:
            raise Diverged(f"{where}, which are a majority")
        log.critical(
            "%s; %s agree with this member. A member that differs from a majority stops serving; otherwise "
            "it is unknown which state is correct, and all are kept. If raftmft status keeps reporting this, "
            "see docs/recovery/recover-cluster.md",
            where,
            ", ".join(difference.agreeing),
            extra=fields(index=difference.point),
        )

    @staticmethod
    def _log_failed_digest(point: int, error: Exception) -> None:
        log.warning("cannot compute the digest of the state at entry %d: %s", point, error, extra=fields(index=point))

    async def _digest_rows(self) -> None:
        while True:
            await self._has_pinned.wait()
            self._has_pinned = trio.Event()
            assert self._pinned is not None
            comparison, claim, reader, tables = self._pinned
            try:
                # Cancellation waits for the thread, because it is using the reader.
                rows = await trio.to_thread.run_sync(digest_slices, reader, tables, limiter=self._limiter)
            except sqlite3.Error as error:
                self._log_failed_digest(claim.point, error)
                continue
            finally:
                self._pinned = None
                reader.close()
            comparison.add(self._me, DigestClaim(claim.point, claim.chain, rows))
            self._news.set()
