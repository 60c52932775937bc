"""Compares this member's state with the others' at run time, and stops this node if it differs from a majority.

core/machine/divergence.py defines what is compared and how the result is decided. This module sends the digests over
the control links whenever there is a new one, when a link comes up, and every REPEAT_S. It computes the digests of
rows in a thread.
"""

from __future__ import annotations

import logging
import sqlite3
import time
from collections.abc import Callable
from typing import Protocol

import trio

from raftmft.core.levels import RELEASE_0_4
from raftmft.core.machine.database import digest, open_reader
from raftmft.core.machine.divergence import Claim, Difference, DigestComparison, DigestSchedule, is_catching_up
from raftmft.core.machine.row_slices import Tables, digest_slices
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import note_run
from raftmft.raft.replica import RaftStatus
from raftmft.wire.digests import decode_claims, encode_claims

log = logging.getLogger(__name__)

DIGESTS = "digests"
"""The kind of control message that carries digests."""
REPEAT_S = 10.0


class Raft(Protocol):
    """The part of the Raft driver that this module uses."""

    def status(self) -> RaftStatus:
        """Returns the Raft status, which includes the voters and the commit index."""


class Links(Protocol):
    """The part of the control links that this module uses."""

    def on_message(self, kind: str, callback: Callable[[str, bytes], None]) -> None:
        """See PeerLinks."""

    def send(self, member: str, kind: str, body: bytes) -> bool:
        """See PeerLinks."""


class Diverged(RaftmftError):
    """This member's state differs from that of a majority."""


class Divergence:
    """Exchanges and compares digests. `run` must be running, and raises Diverged if this member is the outlier."""

    def __init__(self, me: str, state: ReplicatedState, raft: Raft, links: Links) -> None:
        self._me, self._state, self._raft, self._links = me, state, raft, links
        self._comparison, self._pace = DigestComparison(me), DigestSchedule()
        self._pinned: tuple[Claim, sqlite3.Connection, Tables | None] | None = None
        self._news, self._work = trio.Event(), trio.Event()
        self._limiter = trio.CapacityLimiter(1)
        state.machine.on_point = self._at_point
        links.on_message(DIGESTS, self.heard)

    # --- inputs -------------------------------------------------------------------------------------------------------
    def heard(self, member: str, body: bytes) -> None:
        """Handles a DIGESTS message. Raises FrameError if it is malformed."""
        for claim in decode_claims(body):
            self._comparison.add(member, claim)
        self._news.set()

    def link_up(self, member: str) -> None:
        """Sends this member's digests to a member that may have missed some."""
        if claims := self._comparison.own():
            self._links.send(member, DIGESTS, encode_claims(claims))

    def _at_point(self, point: int, chain: bytes) -> None:
        """Records the digest at `point`. Called between transactions, so a reader sees the state at that point."""
        claim = Claim(point, chain)
        self._comparison.add(self._me, claim)
        self._news.set()
        if self._pinned is not None or is_catching_up(point, self._raft.status().commit_index):
            return
        machine = self._state.machine
        sliced = machine.tables if machine.settings.level >= RELEASE_0_4 else None
        if sliced is None and not self._pace.is_due(point, trio.current_time()):
            return
        try:
            reader = open_reader(machine.path)
            reader.execute("BEGIN")
            reader.execute("SELECT applied FROM clock").fetchone()
        except (sqlite3.Error, RaftmftError) as error:
            self._no_digest(point, error)
            return
        self._pinned = (claim, reader, sliced)
        self._work.set()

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
                    for difference in self._comparison.judge(voters):
                        self._tell(difference)
                    note_run()
                    await trio.sleep(0.1)  # digests arrive in bursts
        finally:
            self._state.machine.on_point = None
            if self._pinned is not None:
                self._pinned[1].close()

    def _tell(self, difference: Difference) -> None:
        what = "the outcomes of commands" if difference.what == "outcomes" else "the rows of the state"
        where = f"at entry {difference.point} {what} here differ from those of {', '.join(difference.differing)}"
        if difference.is_odd:
            raise Diverged(
                f"{where}, which are a majority: this member stops to avoid serving wrong data. Start it again to "
                "rebuild its state; if it stops again, remove it from the cluster and join it again")
        log.critical("%s; %s agree with this member. A member that differs from a majority stops automatically; "
                     "otherwise it is unknown which state is correct. Compare the members and take a backup before you "
                     "do anything else",
                     where, ", ".join(difference.agreeing),
                     extra=fields(index=difference.point))

    @staticmethod
    def _no_digest(point: int, error: Exception) -> None:
        log.warning("cannot compute the digest of the state at entry %d: %s", point, error, extra=fields(index=point))

    async def _digest_rows(self) -> None:
        while True:
            await self._work.wait()
            self._work = trio.Event()
            assert self._pinned is not None
            claim, reader, sliced = self._pinned
            began, took_s = trio.current_time(), 0.0
            try:
                # Cancellation waits for the thread, because it is using the reader.
                rows, took_s = await trio.to_thread.run_sync(_timed_digest, reader, sliced, limiter=self._limiter)
            except sqlite3.Error as error:
                self._no_digest(claim.point, error)
                continue
            finally:
                self._pinned = None
                reader.close()
                self._pace.ended(began, took_s)
            self._comparison.add(self._me, Claim(claim.point, claim.chain, rows))
            self._news.set()


def _timed_digest(reader: sqlite3.Connection, sliced: Tables | None) -> tuple[bytes, float]:
    """Returns the digest of the slices of these tables, or of all rows, and its CPU seconds. Runs in a thread."""
    began = time.thread_time()
    rows = bytes.fromhex(digest(reader)) if sliced is None else digest_slices(reader, sliced)
    return rows, time.thread_time() - began
