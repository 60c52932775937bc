"""Records which members have yet to confirm that erased content has left their disks.

Each entry that erases content calls `mark`. Every member then removes all unreferenced content from its data directory
(node/chunks/erasure.py), and confirms that. Only the latest erasure is recorded, because its confirmation covers the
earlier ones. The record lasts until all members have confirmed it. A member that joins in the meantime must confirm it
too, because it may have received the content in the Raft log.

A member that still has a chunk can send it to one that has confirmed, for example as a late copy of an upload. So there
are two *rounds*. The second begins when all members have confirmed the first, and no source of the content is left.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, replace

from raftmft.core.command import Handlers
from raftmft.core.members.commands import ErasureConfirm
from raftmft.core.members.registry import Members
from raftmft.core.values import NoValue
from raftmft.core.wiring import Context

ERASED_WITHIN_S = 600
"""The time in which erased content leaves the disks of a healthy cluster."""
_KEY = "erasure"


@dataclass(slots=True)
class Erasure:
    """The latest erasure. `confirmed` has the members that have confirmed its current round.

    `waiting_since_ms` has the members that had not confirmed an earlier erasure by then.
    """

    index: int
    erased_ms: int
    waiting_since_ms: dict[str, int]
    confirmed: list[str]
    is_last_round: bool = False


class ErasureMarker:
    """Reads and writes the record of the latest erasure."""

    def __init__(self, context: Context, members: Members) -> None:
        self._state = context.state
        self._settings = context.settings
        self._members = members
        self.handlers: Handlers = {ErasureConfirm: self._confirm}

    def mark(self) -> None:
        """Records that the current entry has removed references to content that must leave all disks."""
        self._store(Erasure(self._state.index, self._state.stamp_ms, self.unconfirmed(), confirmed=[]))

    def unconfirmed(self) -> dict[str, int]:
        """Returns the ids of the members that may still store erased content, each with the time since when."""
        if (erasure := self._load()) is None:
            return {}
        return {member: erasure.waiting_since_ms.get(member, erasure.erased_ms) for member in self._missing(erasure)}

    def due(self, member: str) -> Erasure | None:
        """Returns the erasure if the member has yet to confirm its current round."""
        erasure = self._load()
        return None if erasure is None or member in erasure.confirmed else erasure

    def _confirm(self, command: ErasureConfirm) -> NoValue:
        if (erasure := self.due(command.member)) is None:
            return {}
        erasure.waiting_since_ms.pop(command.member, None)
        if (command.index, command.is_last_round) == (erasure.index, erasure.is_last_round):
            erasure.confirmed.append(command.member)
        if erasure.is_last_round and not self._missing(erasure):
            self._settings.put(_KEY, "")
        else:
            self._store(erasure)
        return {}

    def _missing(self, erasure: Erasure) -> list[str]:
        return [member.id for member in self._members.list() if member.id not in erasure.confirmed]

    def _load(self) -> Erasure | None:
        if not (stored := self._settings.get(_KEY, "")):
            return None
        erasure = Erasure(**json.loads(stored))
        if erasure.is_last_round or self._missing(erasure):
            return erasure
        # This is decided here, because the removal of a member can also end the first round.
        return replace(erasure, confirmed=[], is_last_round=True)

    def _store(self, erasure: Erasure) -> None:
        self._settings.put(_KEY, json.dumps(asdict(erasure), sort_keys=True))
