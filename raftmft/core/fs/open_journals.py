"""Tracks how much of each open journal (store/open_journal.py) is in the audit log, so that no open is recorded twice.

A journal is listed before its first record is written, and until its last one is recorded. Its position advances in the
entry that records the opens. The list is independent of sessions, boot epochs and the membership, so a host can replay
its journals under a new identity. A file that is not listed has nothing to replay, and a listed journal without a file
is reported as lost.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Handlers
from raftmft.core.fs.commands import DeferredOpen, OpenJournalBegin, OpenJournalEnd, OpenJournalReplay
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse, State
from raftmft.core.values import NoValue
from raftmft.text.display import clipped

MAX_JOURNALS = 10_000
"""At this number, a new journal displaces the oldest one of a former member."""
MAX_REPLAYED = 10_000


class OpenJournals:
    """The journals of all members, from feature level 13. `record` audits a replayed open of the given member."""

    def __init__(self, state: State, audit: AuditWriter, record: Callable[[str, DeferredOpen], None]) -> None:
        self._state = state
        self._audit = audit
        self._record = record
        self.handlers: Handlers = {
            OpenJournalBegin: self.begin,
            OpenJournalReplay: self.replay,
            OpenJournalEnd: self.end,
        }

    def recorded(self, journal: str) -> int | None:
        """Returns the position up to which a journal is recorded, or None if it is not listed."""
        row = self._row(journal)
        return None if row is None else row[2]

    def of_host(self, member: str) -> list[str]:
        """Returns the journals of a member, and of the former members with its name."""
        return [
            journal
            for (journal,) in self._state.db.execute(
                "SELECT id FROM open_journals WHERE name = (SELECT name FROM members WHERE id = ?) ORDER BY began",
                (member,),
            )
        ]

    # --- apply ---------------------------------------------------------------------------------------------------
    def begin(self, command: OpenJournalBegin) -> NoValue:
        """Lists a journal, unless it is listed already."""
        db = self._state.db
        row = db.execute("SELECT name FROM members WHERE id = ?", (command.member,)).fetchone()
        if row is None:
            raise Refuse(Code.NOT_FOUND, f"{clipped(command.member, 64)} is not a member of this cluster")
        if db.execute("SELECT count(*) FROM open_journals").fetchone()[0] >= MAX_JOURNALS:
            oldest = db.execute(
                "SELECT id FROM open_journals WHERE member NOT IN (SELECT id FROM members) ORDER BY began LIMIT 1"
            ).fetchone()
            if oldest is None:
                raise Refuse(Code.LIMIT, f"a cluster has at most {MAX_JOURNALS} open journals")
            self.end(OpenJournalEnd(oldest[0], "abandoned"))
        db.execute(
            "INSERT OR IGNORE INTO open_journals VALUES (?,?,?,?,0)",
            (command.journal, command.member, row[0], self._state.index),
        )
        return {}

    def replay(self, command: OpenJournalReplay) -> NoValue:
        """Records the opens that are beyond the journal's position."""
        if len(command.opens) > MAX_REPLAYED:
            raise Refuse(Code.INVALID, f"at most {MAX_REPLAYED} opens at once")
        if (row := self._row(command.journal)) is not None:
            member, _, recorded = row
            for position, opened in command.opens:
                if position > recorded:
                    recorded = position
                    self._record(member, opened)
            self.advance([(command.journal, recorded)])
        return {}

    def end(self, command: OpenJournalEnd) -> NoValue:
        """Removes a journal from the list, and audits its problem."""
        if (row := self._row(command.journal)) is not None:
            self._state.db.execute("DELETE FROM open_journals WHERE id = ?", (command.journal,))
            if command.problem:
                self._audit.admin(
                    f"open journal of {row[1]} {clipped(command.problem, 64)}: its last downloads may not be recorded",
                    member=row[0],
                )
        return {}

    def advance(self, positions: Iterable[tuple[str, int]]) -> None:
        """Notes that each of these journals is recorded up to a position."""
        for journal, position in positions:
            self._state.db.execute(
                "UPDATE open_journals SET recorded = max(recorded, ?) WHERE id = ?", (position, journal)
            )

    def _row(self, journal: str) -> tuple[str, str, int] | None:
        row: tuple[str, str, int] | None = self._state.db.execute(
            "SELECT member, name, recorded FROM open_journals WHERE id = ?", (journal,)
        ).fetchone()
        return row
