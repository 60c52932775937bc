"""Members that store content of their own making (node/chunks/contents.py), which no session vouches for.

Until its boot epoch ends, such a member counts as one with sessions does: it is asked before a chunk is deleted, and
it is expired when it is dead, so that it cannot name what was deleted without asking it.
"""

from __future__ import annotations

from typing import Any

from raftmft.core.command import FIFTH, Handlers
from raftmft.core.members.commands import MemberWrites
from raftmft.core.settings import Settings
from raftmft.core.state import State


class Writers:
    """Who they are."""

    def __init__(self, state: State, settings: Settings) -> None:
        self._state, self._settings = state, settings
        self.handlers: Handlers = {MemberWrites: self.add}

    def has(self, member: str) -> bool:
        """Whether the member is one in its present epoch."""
        return self._settings.level >= FIFTH and self._state.db.execute(
            "SELECT 1 FROM writers JOIN members USING (id, epoch) WHERE id = ?", (member,)).fetchone() is not None

    def add(self, command: MemberWrites) -> dict[str, Any]:
        """Also forgets those that are none any more."""
        db = self._state.db
        db.execute("DELETE FROM writers WHERE (id, epoch) NOT IN (SELECT id, epoch FROM members)")
        db.execute("INSERT OR REPLACE INTO writers SELECT id, epoch FROM members WHERE id = ?", (command.member,))
        return {}
