"""Tracks *writers*: members that store content outside of any client session (node/chunks/contents.py).

Until its boot epoch ends, a writer is treated like a member with sessions. It is consulted before a chunk is deleted,
and its epoch is ended if it is declared dead, so it cannot commit a reference to a chunk that was deleted without its
consent.
"""

from __future__ import annotations

from raftmft.core.command import AUTOMATION, Handlers
from raftmft.core.members.commands import MemberWrites
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State
from raftmft.core.values import NoValue


class Writers:
    """The members that are writers in their current boot epoch."""

    def __init__(self, state: State, settings: ClusterSettings) -> None:
        self._state = state
        self._settings = settings
        self.handlers: Handlers = {MemberWrites: self.add}

    def has(self, member: str) -> bool:
        """Returns whether the member is a writer in its current boot epoch."""
        return (
            self._settings.level >= AUTOMATION
            and self._state.db.execute(
                "SELECT 1 FROM writers JOIN members USING (id, epoch) WHERE id = ?", (member,)
            ).fetchone()
            is not None
        )

    def add(self, command: MemberWrites) -> NoValue:
        """Registers the member as a writer, and drops the registrations of epochs that have ended."""
        db = self._state.db
        db.execute("DELETE FROM writers WHERE (id, epoch) NOT IN (SELECT id, epoch FROM members)")
        db.execute("INSERT OR REPLACE INTO writers SELECT id, epoch FROM members WHERE id = ?", (command.member,))
        return {}
