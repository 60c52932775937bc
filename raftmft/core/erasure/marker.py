"""Records which members have yet to confirm that erased content has left their disks.

Each entry that erases content calls `mark`. Every member then removes all unreferenced content from its data directory
(node/chunks/erasure.py), and confirms that. Only the latest erasure is recorded, because its confirmation covers the
earlier ones. The record lasts until all members have confirmed it. A member that joins in the meantime must confirm it
too, because it may have received the content in the Raft log.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass

from raftmft.core.command import Handlers
from raftmft.core.members.commands import ErasureConfirm
from raftmft.core.members.registry import Members
from raftmft.core.values import NoValue
from raftmft.core.wiring import Context

ERASED_WITHIN_S = 600
"""The time in which erased content leaves the disks of a healthy cluster."""
_KEY = "erasure"


@dataclass(slots=True)
class _Erasure:
    """The latest erasure. `waiting_since_ms` has the members that did not confirm an earlier one before it."""

    index: int
    erased_ms: int
    confirmed: list[str]
    waiting_since_ms: dict[str, int]


class ErasureMarker:
    """Reads and writes the record of the latest erasure."""

    def __init__(self, context: Context, members: Members) -> None:
        self._state = context.state
        self._settings = context.settings
        self._members = members
        self.handlers: Handlers = {ErasureConfirm: self._confirm}

    def mark(self) -> None:
        """Records that the current entry has removed references to content that must leave all disks."""
        self._store(_Erasure(self._state.index, self._state.stamp_ms, [], self.unconfirmed()))

    def unconfirmed(self) -> dict[str, int]:
        """Returns the ids of the members that may still store erased content, each with the time since when."""
        if (erasure := self._load()) is None:
            return {}
        return {
            member.id: erasure.waiting_since_ms.get(member.id, erasure.erased_ms)
            for member in self._members.list()
            if member.id not in erasure.confirmed
        }

    def due_index(self, member: str) -> int:
        """Returns the Raft index of the erasure that the member has to confirm, or 0 if there is none."""
        erasure = self._load()
        return 0 if erasure is None or member in erasure.confirmed else erasure.index

    def _confirm(self, command: ErasureConfirm) -> NoValue:
        if (erasure := self._load()) is None:
            return {}
        erasure.waiting_since_ms.pop(command.member, None)
        if command.index >= erasure.index:
            erasure.confirmed.append(command.member)
        self._store(erasure)
        if not self.unconfirmed():
            self._settings.put(_KEY, "")
        return {}

    def _load(self) -> _Erasure | None:
        stored = self._settings.get(_KEY, "")
        return _Erasure(**json.loads(stored)) if stored else None

    def _store(self, erasure: _Erasure) -> None:
        self._settings.put(_KEY, json.dumps(asdict(erasure), sort_keys=True))
