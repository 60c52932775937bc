"""Runs the events of one client session in order for each rule, so that a marker file never overtakes its data.

Only a session's first waiting event for a rule may run; the others are *blocked*. Events are ordered by their
`sequence`, which is the Raft index of the client's operation. A file that is pending inspection gets its events later,
but keeps its position: it blocks the session's later events in the same home or folder.

A failed event does not block later ones, because one bad file must not stop a session that lasts for days. Only the
events of later empty uploads fail as well (`failed_before`). Such files are treated as markers, which would announce
data that was not delivered.
"""

from __future__ import annotations

from raftmft.core.names import text_of
from raftmft.core.state import State

_WAITING = "state = 'waiting' AND session > 0 AND session = ? AND rule = ?"


class SessionOrder:
    """Maintains the column `blocked`. When it unblocks an event, it adds the event's (member, rule) to `stirred`."""

    def __init__(self, state: State, stirred: set[tuple[str, str]]) -> None:
        self._state, self._stirred = state, stirred

    def update(self, session: int, rule: str) -> None:
        """Recomputes which of the session's events for a rule may run. Call this whenever one starts or stops waiting.
        """
        if not session:
            return
        db = self._state.db
        db.execute(f"UPDATE events INDEXED BY events_in_order SET blocked = 1 WHERE {_WAITING} AND blocked = 0",
                   (session, rule))
        first = db.execute(f"SELECT id, member, sequence, tree FROM events INDEXED BY events_in_order WHERE {_WAITING} "
                           "AND blocked = 1 ORDER BY sequence, id LIMIT 1", (session, rule)).fetchone()
        if first is not None and self._pending_before(session, *first[2:]) is None:
            db.execute("UPDATE events SET blocked = 0 WHERE id = ?", first[:1])
            self._stirred.add((first[1], rule))

    def update_all(self, session: int) -> None:
        """Calls `update` for each rule that has waiting events of the session."""
        rule = ""
        while row := self._state.db.execute(
                "SELECT rule FROM events INDEXED BY events_in_order WHERE state = 'waiting' AND session > 0 AND "
                "session = ? AND rule > ? ORDER BY rule LIMIT 1", (session, rule)).fetchone():
            self.update(session, rule := row[0])

    def blocker(self, session: int, rule: str) -> str:
        """Describes what the session's blocked events for a rule are waiting for, or returns "" if there are none."""
        db = self._state.db
        for blocked in (0, 1):
            first = db.execute(f"SELECT id, sequence, tree FROM events INDEXED BY events_in_order WHERE {_WAITING} "
                               "AND blocked = ? ORDER BY sequence, id LIMIT 1", (session, rule, blocked)).fetchone()
            if first is not None:
                name = self._pending_before(session, *first[1:]) if blocked else None
                return f"event {first[0]}" if name is None else f"the inspection of {text_of(name)}"
        return ""

    def failed_before(self, session: int, rule: str, sequence: int, number: int) -> int:
        """Returns the ID of an earlier failed event of the session whose file is not empty, or 0 if there is none."""
        row = self._state.db.execute(
            "SELECT min(id) FROM events WHERE state = 'failed' AND session = ? AND rule = ? AND size > 0 AND "
            "(sequence, id) < (?, ?)", (session, rule, sequence, number)).fetchone()
        return int(row[0] or 0)

    def _pending_before(self, session: int, sequence: int, tree: int) -> bytes | None:
        row = self._state.db.execute("SELECT name FROM held JOIN inodes USING (id) WHERE session = ? AND id < ? AND "
                                     "uid = ? ORDER BY id LIMIT 1", (session, sequence, tree)).fetchone()
        return None if row is None else bytes(row[0])
