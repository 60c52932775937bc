"""Tracks this member's pending proposals, and whether each one may have been applied if it is abandoned.

A proposal is *queued* (not sent yet, so abandoning it yields NotApplied), *forwarded* (the leader may have it), or
*placed* (it is in a log at a known index and term). Once it has left the queue, abandoning it yields OutcomeUnknown.
Each proposal ends exactly once, with its entry's outcome, an error, its deadline or its withdrawal, and is then removed
from all tables.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from enum import IntEnum

from raftmft.core.commands import Envelope
from raftmft.core.outcome import Outcome
from raftmft.errors import NoQuorum, NotApplied, OutcomeUnknown, RaftmftError

MAX_PENDING = 16384
MAX_PENDING_BYTES = 64 << 20
MAX_FORWARDED_QUEUE = 16384
MAX_FORWARDED_BYTES = 64 << 20
"""The limits for commands from other members in the leader's queue."""
MAX_FINISHED_IN_QUEUE = 1024
"""Finished proposals stay in the queue until it is drained, or is this much longer than twice the unfinished items."""


class ProposalStage(IntEnum):
    """How far a proposal has progressed."""

    QUEUED = 0
    FORWARDED = 1
    PLACED = 2
    DONE = 3


class Proposal:
    """An encoded envelope, its deadline in seconds on the engine's clock, and eventually its outcome or error."""

    __slots__ = ("payload", "deadline", "stage", "outcome", "error", "request", "index", "envelope", "_notify")

    def __init__(
        self, payload: bytes, deadline: float, notify: Callable[[], None], envelope: Envelope | None = None
    ) -> None:
        self.payload = payload
        self.deadline = deadline
        self.envelope = envelope
        self.stage = ProposalStage.QUEUED
        self.outcome: Outcome | None = None
        self.error: RaftmftError | None = None
        self.request = self.index = 0
        self._notify = notify

    def _end(self, *, outcome: Outcome | None = None, error: RaftmftError | None = None) -> None:
        self.stage = ProposalStage.DONE
        self.outcome = outcome
        self.error = error
        self._notify()


Remote = tuple[str, int, bytes]
"""A forwarded command: (member, its request id, payload)."""


class ProposalTable:
    """This member's proposals, and the queue from which each tick appends or forwards commands."""

    def __init__(self) -> None:
        self._queue: deque[Proposal | Remote] = deque()
        self._live: dict[Proposal, None] = {}  # an ordered set of the unfinished proposals
        self._live_bytes = 0
        self._remote_count = self._remote_bytes = 0
        self._forwarded: dict[int, Proposal] = {}  # by request id
        self._placed: dict[int, list[tuple[int, Proposal]]] = {}  # (term, proposal) by index
        self._last_request = 0

    def __len__(self) -> int:
        """Returns the number of unfinished proposals."""
        return len(self._live)

    def has_queued(self) -> bool:
        """Whether a tick would find something to append or forward."""
        return bool(self._queue)

    # --- the queue ---------------------------------------------------------------------------------------------------
    def add(self, proposal: Proposal) -> None:
        """Queues a proposal. Raises NotApplied if MAX_PENDING or MAX_PENDING_BYTES would be exceeded."""
        size = len(proposal.payload)
        if len(self._live) >= MAX_PENDING or self._live_bytes + size > MAX_PENDING_BYTES:
            raise NotApplied(f"{len(self._live)} commands are already waiting: try again later")
        self._live[proposal] = None
        self._live_bytes += size
        self._queue.append(proposal)

    def add_remote(self, member: str, request: int, payload: bytes) -> bool:
        """Queues a forwarded command. Returns False if the queue is full."""
        grown = self._remote_bytes + len(payload)
        if self._remote_count >= MAX_FORWARDED_QUEUE or grown > MAX_FORWARDED_BYTES:
            return False
        self._remote_count += 1
        self._remote_bytes = grown
        self._queue.append((member, request, payload))
        return True

    def drain(self, max_count: int, max_bytes: int) -> Iterator[Proposal | Remote]:
        """Removes and yields queued items until a limit is reached. Skips proposals that have finished."""
        while self._queue and max_count > 0 and max_bytes > 0:
            item = self._queue.popleft()
            if type(item) is tuple:
                _, _, payload = item
                size = len(payload)
                self._remote_count -= 1
                self._remote_bytes -= size
                max_bytes -= size
            else:
                assert isinstance(item, Proposal)
                if item.stage == ProposalStage.DONE:
                    continue
                max_bytes -= len(item.payload)
            max_count -= 1
            yield item

    def drain_remote(self) -> list[Remote]:
        """Removes and returns all forwarded commands, for when this member is not the leader."""
        if not self._remote_count:
            return []
        remote = [item for item in self._queue if type(item) is tuple]
        self._queue = deque(item for item in self._queue if type(item) is not tuple)
        self._remote_count = self._remote_bytes = 0
        return remote

    # --- in progress -------------------------------------------------------------------------------------------------
    def forward(self, proposal: Proposal) -> int:
        """Marks the proposal as forwarded to the leader, and returns its request id."""
        self._last_request += 1
        proposal.stage = ProposalStage.FORWARDED
        proposal.request = self._last_request
        self._forwarded[self._last_request] = proposal
        return self._last_request

    def place(self, proposal: Proposal, index: int, term: int) -> None:
        """Records that the leader of `term` appended the proposal at `index`."""
        proposal.stage = ProposalStage.PLACED
        proposal.index = index
        self._placed.setdefault(index, []).append((term, proposal))

    def answered(self, request: int, index: int, term: int, applied: int) -> None:
        """Records where the leader appended a forwarded command. Index 0 means that it will never append it."""
        proposal = self._forwarded.pop(request, None)
        if proposal is None:
            return
        if index == 0:
            self._fail(proposal, NotApplied("the leader refused the command: try again"))
        elif index <= applied:
            self._fail(proposal, OutcomeUnknown("outcome unknown: the leader's answer came too late"))
        else:
            self.place(proposal, index, term)

    # --- completion --------------------------------------------------------------------------------------------------
    def applied(self, index: int, term: int, outcome: Outcome | None) -> None:
        """Finishes the proposals that were placed at `index`, given the term and outcome of the entry applied there."""
        for placed_term, proposal in self._placed.pop(index, ()):
            if placed_term == term and outcome is not None:
                self._forget(proposal)
                proposal._end(outcome=outcome)
            else:
                self._fail(proposal, NotApplied("another leader's entry replaced the command: try again"))

    def any_placed(self) -> bool:
        """Whether any proposal has a known log position."""
        return bool(self._placed)

    def placed_at(self, index: int) -> Proposal | None:
        """Returns the latest proposal that was placed at `index`, if any."""
        if index not in self._placed:
            return None
        _, proposal = self._placed[index][-1]
        return proposal

    def awaits_any(self, last_index: int) -> bool:
        """Whether any proposal was placed at `last_index` or before."""
        return bool(self._placed) and min(self._placed) <= last_index

    def not_sent(self, requests: list[int]) -> None:
        """Fails these forwarded proposals with NotApplied, because the peer link did not accept the message."""
        for request in requests:
            if proposal := self._forwarded.pop(request, None):
                self._fail(proposal, NotApplied("the link to the leader is congested or down: try again"))

    def uncertain(self, first_index: int | None) -> None:
        """Fails proposals with OutcomeUnknown: those at `first_index` and above, after a truncation, or, with None,
        those that were forwarded to a leader that is lost.
        """
        error = "outcome unknown: the leader changed"
        if first_index is None:
            for proposal in list(self._forwarded.values()):
                self._fail(proposal, OutcomeUnknown(error))
        else:
            for index in [i for i in self._placed if i >= first_index]:
                for _, proposal in self._placed.pop(index):
                    self._fail(proposal, OutcomeUnknown(error))

    def expire(self, now: float) -> None:
        """Fails every proposal whose deadline has passed."""
        for proposal in [p for p in self._live if p.deadline <= now]:
            # NoQuorum promises that the command is never applied, which is certain only while it is queued.
            if proposal.stage == ProposalStage.QUEUED:
                self._fail(proposal, NoQuorum("no quorum: no leader accepted the command in time"))
            else:
                self._fail(proposal, OutcomeUnknown("outcome unknown: no majority confirmed it in time"))
        if len(self._queue) > 2 * (len(self._live) + self._remote_count) + MAX_FINISHED_IN_QUEUE:
            self._queue = deque(i for i in self._queue if not isinstance(i, Proposal) or i.stage != ProposalStage.DONE)

    def withdraw(self, proposal: Proposal) -> None:
        """Drops a proposal whose caller was cancelled. If it was still queued, it is never applied."""
        self._forget(proposal)
        proposal.stage = ProposalStage.DONE

    def stop(self, text: str) -> None:
        """Fails all proposals, because the node is stopping."""
        for proposal in list(self._live):
            if proposal.stage == ProposalStage.QUEUED:
                self._fail(proposal, NotApplied(text))
            else:
                self._fail(proposal, OutcomeUnknown(f"outcome unknown: {text}"))
        self._queue.clear()
        self._remote_count = self._remote_bytes = 0

    def _fail(self, proposal: Proposal, error: RaftmftError) -> None:
        self._forget(proposal)
        proposal._end(error=error)

    def _forget(self, proposal: Proposal) -> None:
        if proposal in self._live:
            del self._live[proposal]
            self._live_bytes -= len(proposal.payload)
        if proposal.stage == ProposalStage.FORWARDED:
            self._forwarded.pop(proposal.request, None)
        elif proposal.stage == ProposalStage.PLACED and (placed := self._placed.get(proposal.index)):
            placed[:] = [(term, other) for term, other in placed if other is not proposal]
            if not placed:
                del self._placed[proposal.index]
