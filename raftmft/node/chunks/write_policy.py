"""Decides which copies a new chunk waits for, by the rules of coordination/survival.py and the available members.

Only the write quorum is indispensable. Whenever a chunk gets less than the other rules ask for, this member reports it,
and `status` withdraws its claim until the owners report the gap themselves. cluster/DESIGN.md has the rules.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from typing import Protocol

import trio

from raftmft.cluster.put_state import Demand
from raftmft.coordination.survival import ClusterModel

# A put reports its missing copies (after WARN_S) before it stops waiting for them (after PATIENCE_S), so that all
# members know of the shortfall by the time the put is acknowledged.
WARN_S = 6.0
PATIENCE_S = 10.0

REPORTED_S = 10.0
"""How long a report lasts. The owners' repairers notice a missing copy within that time."""


class PolicyView(Protocol):
    """The part of ClusterView that the policy uses."""

    def layout(self) -> ClusterModel: ...
    def write_quorum(self) -> int: ...
    def is_present(self, member_id: str) -> bool: ...
    def is_usable(self, member_id: str) -> bool: ...
    def reaches(self, member_id: str) -> bool: ...


class Shortfall:
    """The report that chunks were acknowledged without some copy. It outlasts their uploads by REPORTED_S."""

    def __init__(self) -> None:
        self._uploads: set[object] = set()
        self._until = -math.inf

    @property
    def is_reported(self) -> bool:
        """Whether a running or recent upload has such a chunk."""
        return bool(self._uploads) or trio.current_time() < self._until

    def note(self, upload: object = None) -> None:
        """Starts or extends the report."""
        self._until = trio.current_time() + REPORTED_S
        if upload is not None:
            self._uploads.add(upload)

    def ended(self, upload: object) -> None:
        """Records that an upload was published or aborted."""
        if upload in self._uploads:
            self._uploads.remove(upload)
            self.note()


class WritePolicy:
    """Decides how many copies a put waits for, and in which zones, and records when it gets fewer.

    `announce` sends this member's load report at once. Call `ended` for each `upload` that a method was given.
    """

    def __init__(
        self, me: str, view: PolicyView, has_space: Callable[[str], bool], announce: Callable[[], None]
    ) -> None:
        self._me = me
        self._view = view
        self._has_space = has_space
        self._announce = announce
        self.write_quorum = view.write_quorum
        self.few_copies = Shortfall()
        self.single_zone = Shortfall()

    def demand(self, *, has_own_copy: bool, upload: Callable[[], object] = lambda: None) -> Demand:
        """Returns what a put that begins now must wait for. `upload()` returns None once its upload has ended."""
        began = trio.current_time()
        own = [self._me] if has_own_copy else []
        return Demand(
            copies=lambda: self._copies(began, upload()) - len(own),
            second_zone=lambda holders: self.second_zone([*own, *holders], upload()),
            may_stand_in=not has_own_copy,
        )

    def awaited_among(self, members: Iterable[str], upload: object = None) -> int:
        """Returns how many copies of a chunk to wait for, if only these members are asked."""
        view = self._view
        quorum = self.write_quorum()
        goal = view.layout().awaited_copies
        if goal <= quorum:
            return quorum
        possible = 0
        for member in members:
            if view.is_usable(member) and view.reaches(member) and self._has_space(member):
                possible += 1
        if possible < goal:
            self.few_copies.note(upload)
        return max(quorum, min(goal, possible))

    def second_zone(self, holders: Collection[str], upload: object = None) -> list[str]:
        """Returns the members of which one must store a chunk besides these holders. It is empty if none has to."""
        outside = self._view.layout().second_zone(holders)
        if not outside:
            return []
        available = self._available(outside)
        if not available:
            was_reported = self.single_zone.is_reported
            self.single_zone.note(upload)
            if not was_reported:
                self._announce()
        return available

    def sample(self) -> None:
        """Extends the report of single-zone copies while no other zone can fetch them. Call it every second."""
        if self.single_zone.is_reported:
            layout = self._view.layout()
            if layout.second_zone(self._available(member.id for member in layout.storing)):
                self.single_zone.note()

    def ended(self, upload: object) -> None:
        """Records that an upload was published or aborted."""
        self.few_copies.ended(upload)
        self.single_zone.ended(upload)

    @contextmanager
    def writing(self) -> Iterator[object]:
        """Yields an `upload` for content that the node itself stores and commits within the block."""
        upload = object()
        try:
            yield upload
        finally:
            self.ended(upload)

    def _available(self, members: Iterable[str]) -> list[str]:
        return [member for member in members if self._view.is_present(member) and self._has_space(member)]

    def _copies(self, began: float, upload: object) -> int:
        """Returns the number of copies, including this member's, that a put which began at `began` now waits for."""
        quorum = self.write_quorum()
        layout = self._view.layout()
        if layout.awaited_copies <= quorum:
            return quorum
        waited_s = trio.current_time() - began
        if waited_s >= WARN_S:
            self.few_copies.note(upload)
        if waited_s >= PATIENCE_S:
            return quorum
        return self.awaited_among((member.id for member in layout.storing), upload)
