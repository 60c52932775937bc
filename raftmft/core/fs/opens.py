"""Tracks the files that are open for reading. Each *open* is pinned to one version of its file, and is audited.

By default, an open is one log entry (OpenRead), so it is resolved, pinned and recorded before the client gets an
answer. Its ID is the Raft index of that entry. If `audit.opens` is relaxed or journaled, opens are *deferred*: the
member answers from its own state after a read barrier, and records its opens in batches within a second (RecordReads).
The ID of such an open is the negated sequence number that the member gave it.

Which content may be deleted depends on the oldest state that is still being read (node/chunks/sweep.py). A recorded
open stores the Raft index of that state in `at`. For opens that are not recorded yet, each member has a watermark,
`reads_from`: none of its current or future unrecorded opens reads an older state.

- The watermark is set by the entry that defers opens, which a member has applied before it answers such an open. It is
  also set when a member boots while opens are deferred.
- The member advances it with each batch.
- It is reset to 0 when it reaches the entry that made opens strict again, because the member answers no unrecorded
  opens after that entry.
- It is also reset, and the member's recorded opens are ended, when the member is declared dead.

The ends of reads are reported in batches, so an open outlives its session until its member reports how it ended. If the
member fails first, or sends no report within REPORT_LIMIT_MS after the session has ended, "finish unknown" is recorded.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.core.audit.kinds import AS_OF_INDEX
from raftmft.core.audit.log import AuditWriter, Subject
from raftmft.core.command import Handlers, Path
from raftmft.core.fs import downloads
from raftmft.core.fs.commands import DeferredOpen, EndedRead, OpenRead, ReadReport, RecordReads
from raftmft.core.fs.namespace import FILE, Namespace, entry_of, not_found
from raftmft.core.fs.open_journals import OpenJournals
from raftmft.core.fs.ranges import Range
from raftmft.core.identity.access.permissions import Principal, reader
from raftmft.core.identity.access.rights import READ, need
from raftmft.core.names import bytes_of, path_text, text_of
from raftmft.core.option_store import Options
from raftmft.core.outcome import Code, Rejection
from raftmft.core.state import Refuse, State
from raftmft.core.values import NoValue, OpenValue, VersionValue
from raftmft.text.display import clipped

MAX_OPENS_PER_SESSION = 2048
MAX_READ_ENDS = 10_000
MAX_RECORDS = 10_000
MAX_UNKNOWN_ENDS = 10_000
REPORT_LIMIT_MS = 60_000
SWEEP_AT_ONCE = 256
# The outcomes of `read_end`. They are part of the stored format, and cannot be reworded.
INCOMPLETE = "incomplete"
CONNECTION_LOST = "connection lost"
CHECKSUM = "checksum"
UNKNOWN = "finish unknown"
IN_ARCHIVE = "sent in a zip archive"
_COLUMNS = "id, session, member, user, address, inode, path, digest, version, at"
INSERT_OPEN = f"INSERT INTO opens ({_COLUMNS}, left_ms) VALUES (?,?,?,?,?,?,?,?,?,?,0)"
_OPEN_AND_FILE = (
    f"SELECT {_COLUMNS}, (SELECT i.version = o.version AND i.nlink > 0 FROM inodes i "
    "WHERE i.id = o.inode) FROM opens o WHERE session = ? AND id = ?"
)
"""An open, and whether its file still has that version and a name."""
_OUTCOMES = {
    downloads.CLOSED: INCOMPLETE,
    downloads.LOST: CONNECTION_LOST,
    downloads.STALLED: CONNECTION_LOST,
    downloads.CHECKSUM: CHECKSUM,
    downloads.UNKNOWN: UNKNOWN,
    downloads.ARCHIVED: IN_ARCHIVE,
}
"""The audit outcomes of reads that do not complete a download. Any other ending is recorded as "failed"."""
_OPENED_AT = ", opened at "
"""It is part of the stored format, and cannot be reworded."""
_Row = tuple[Any, ...]
"""The _COLUMNS of an open."""


def opened_at(outcome: str) -> str:
    """Returns the ISO 8601 time in the audit outcome of a journaled open, or "" for any other open."""
    return outcome.partition(_OPENED_AT)[2]


class Opens:
    """The open reads of all sessions."""

    def __init__(self, state: State, options: Options, namespace: Namespace, audit: AuditWriter) -> None:
        self._state = state
        self._options = options
        self._namespace = namespace
        self._audit = audit
        self.downloads = downloads.Downloads(state)
        self.journals = OpenJournals(state, audit, self._record_replayed)
        self.handlers: Handlers = {
            OpenRead: self.open,
            ReadReport: self.report,
            RecordReads: self.record_reads,
            **self.journals.handlers,
        }

    def count(self) -> int:
        """Returns the number of recorded opens whose end has not been recorded."""
        return int(self._state.db.execute("SELECT count(*) FROM opens").fetchone()[0])

    def oldest(self, member: str) -> int | None:
        """Returns the Raft index of the oldest state that any open of the member, recorded or not, can be reading.
        Returns None if it can have no opens.
        """
        (at,) = self._state.db.execute("SELECT min(at) FROM opens WHERE member = ?", (member,)).fetchone()
        marks = [mark for mark in (at, self.reads_from(member)) if mark]
        return min(marks, default=None)

    def reads_from(self, member: str) -> int:
        """Returns the member's watermark for unrecorded opens, or 0 if it can have none."""
        row = self._state.db.execute("SELECT reads_from FROM members WHERE id = ?", (member,)).fetchone()
        return 0 if row is None else int(row[0])

    def recorded(self, member: str) -> int:
        """Returns the sequence number of the member's last deferred open that is recorded, or 0."""
        row = self._state.db.execute("SELECT opens_recorded FROM members WHERE id = ?", (member,)).fetchone()
        return 0 if row is None else int(row[0])

    def look(self, session: int, path: Path) -> tuple[VersionValue, Principal, str] | Rejection:
        """Resolves an open without recording it. Returns the version, the principal, and the resolved path.

        The caller must record the open later, and must not call this while the state machine is applying a batch.
        """
        try:
            return self.resolve(session, path)
        except Refuse as refusal:
            return refusal.rejection

    def deferred(self, value: VersionValue, who: Principal, path: str, at: int, now_ms: int) -> DeferredOpen:
        """Returns the record for what `look` has just found in the state at the Raft index `at`."""
        return (
            who.session,
            who.user,
            who.address,
            value["file"],
            value["version"],
            path,
            value["size"],
            value["digest"],
            at,
            self.label(who.user, path) or "",
            now_ms if self._options.opens_are_journaled else 0,
        )

    # --- apply ---------------------------------------------------------------------------------------------------
    def open(self, command: OpenRead) -> OpenValue:
        """Resolves a path to the published version, pins it, and audits the open."""
        value, principal, path = self.resolve(command.session, command.path)
        return self.pin(principal, path, value)

    def pin(self, principal: Principal, path: str, value: VersionValue, outcome: str = "ok") -> OpenValue:
        """Records an open of the version in `value`. Raises Refuse(LIMIT)."""
        self.check_count(principal.session)
        self._state.db.execute(INSERT_OPEN, self.audit_open(principal, path, value, outcome))
        return {"open": self._state.index, **value}

    def check_count(self, session: int) -> None:
        """Raises Refuse(LIMIT) unless the session may open another file."""
        (count,) = self._state.db.execute("SELECT count(*) FROM opens WHERE session = ?", (session,)).fetchone()
        if count >= MAX_OPENS_PER_SESSION:
            raise Refuse(Code.LIMIT, f"a session has at most {MAX_OPENS_PER_SESSION} files open to read")

    def audit_open(self, principal: Principal, path: str, value: VersionValue, outcome: str = "ok") -> _Row:
        """Writes the audit record of an open by the current entry, and returns the values for INSERT_OPEN."""
        session, member, address, _, user = principal[:5]
        index = self._state.index
        digest = value["digest"]
        self._audit.record(
            "open",
            user=user,
            path=path,
            member=member,
            address=address,
            session=session,
            size=value["size"],
            digest=digest,
            target=self.label(user, path),
            outcome=outcome,
        )
        return index, session, member, user, address, value["file"], path, digest, value["version"], index

    def record_reads(self, command: RecordReads) -> NoValue:
        """Applies RecordReads. Most small downloads begin and end in one batch, and need no row."""
        rows = self._record_deferred(command.member, command.opens, command.reads_from)
        self.journals.advance(command.journals)
        ending = {end[:2] for end in command.ends}
        self._insert([row for row in rows if (row[1], row[0]) not in ending])
        self._report(command.ends, {(row[1], row[0]): row for row in rows if (row[1], row[0]) in ending})
        return {}

    def report(self, command: ReadReport) -> NoValue:
        """Records how reads ended, and skips those that are not open. Only a complete download has the outcome "ok"."""
        self._report(command.ends, {})
        return {}

    # --- for other handlers --------------------------------------------------------------------------------------
    def end(self, session: int, number: int, size: int, outcome: str) -> None:
        """Ends an open without judging whether it completes a download. Does nothing if it has ended already."""
        row = self._state.db.execute(
            f"SELECT {_COLUMNS} FROM opens WHERE session = ? AND id = ?", (session, number)
        ).fetchone()
        if row is not None:
            self._end(row, size=size, outcome=outcome)

    def leave(self, session: int) -> None:
        """Marks the opens of a session that has ended. Its member is alive and will still report how they ended."""
        self._state.db.execute("UPDATE opens SET left_ms = ? WHERE session = ?", (max(1, self._state.now_ms), session))

    def member_begins(self, member: str) -> None:
        """Sets the watermark of a member that begins a boot epoch, if it may answer opens before they are recorded."""
        if self._options.opens_are_deferred:
            self._state.db.execute("UPDATE members SET reads_from = ? WHERE id = ?", (self._state.index, member))

    def member_gone(self, member: str) -> None:
        """Ends the opens of a member that will send no more reports, with the outcome "finish unknown". Those in excess
        of MAX_UNKNOWN_ENDS share one audit record.
        """
        self._state.db.execute("UPDATE members SET reads_from = 0 WHERE id = ?", (member,))
        rows = self._state.db.execute(
            f"SELECT {_COLUMNS} FROM opens WHERE member = ? ORDER BY at, session, id DESC", (member,)
        ).fetchall()
        for row in rows[:MAX_UNKNOWN_ENDS]:
            self._end_unknown(row)
        more = rows[MAX_UNKNOWN_ENDS:]
        if more:
            self._audit.record("read_end", member=member, outcome=f"{UNKNOWN}, {len(more)} more reads")
            for row in more:
                self._forget(row[0], row[1], row[5])

    def end_some(self, member: str, count: int) -> bool:
        """Ends `count` opens as `member_gone` does, if the member has more than that. Returns whether it has."""
        rows = self._state.db.execute(
            f"SELECT {_COLUMNS} FROM opens WHERE member = ? ORDER BY at, session, id LIMIT ?", (member, count + 1)
        ).fetchall()
        if len(rows) <= count:
            return False
        for row in rows[:count]:
            self._end_unknown(row)
        return True

    def sweep(self) -> bool:
        """Ends the opens that are still unreported REPORT_LIMIT_MS after their session ended. Returns True if there may
        be more.
        """
        rows = self._state.db.execute(
            f"SELECT {_COLUMNS} FROM opens WHERE left_ms > 0 AND left_ms <= ? ORDER BY left_ms, session, id LIMIT ?",
            (self._state.now_ms - REPORT_LIMIT_MS, SWEEP_AT_ONCE),
        ).fetchall()
        for row in rows:
            self._end_unknown(row)
        return len(rows) == SWEEP_AT_ONCE

    def end_left(self, file: int, version: int, limit: int) -> int:
        """Ends some opens of a file or version whose sessions have ended, without a report. Returns their number."""
        rows = self._state.db.execute(
            f"SELECT {_COLUMNS} FROM opens WHERE left_ms > 0 AND (+inode = ? OR version = ?) ORDER BY 2, 1 LIMIT ?",
            (file, version, limit),
        ).fetchall()
        for row in rows:
            self._end(row, size=None, outcome=UNKNOWN)
        return len(rows)

    # --- helpers -------------------------------------------------------------------------------------------------
    def _record_deferred(self, member: str, opens: Sequence[tuple[int, DeferredOpen]], reads_from: int) -> list[_Row]:
        """Audits the opens that are not recorded yet, advances the watermark, and returns the rows to insert."""
        state = self._state
        row = state.db.execute("SELECT opens_recorded, reads_from FROM members WHERE id = ?", (member,)).fetchone()
        if row is None:
            raise Refuse(Code.NOT_FOUND, f"{clipped(member, 64)} is no member of this cluster")
        if len(opens) > MAX_RECORDS:
            raise Refuse(Code.INVALID, f"at most {MAX_RECORDS} opens at once")
        recorded, watermark = row
        rows = []
        for number, opened in opens:
            if number <= recorded:
                continue  # recorded by an earlier proposal whose outcome the member did not learn
            *_, at, _, _ = opened
            if not 0 < at <= state.index:
                raise Refuse(Code.INVALID, "an open cannot have read a state that is still to come")
            recorded = number
            rows.append(self._record_open(member, -number, opened))
        is_over = not self._options.opens_are_deferred and reads_from >= self._options.opens_since
        state.db.execute(
            "UPDATE members SET opens_recorded = ?, reads_from = ? WHERE id = ?",
            (recorded, 0 if is_over else max(watermark, reads_from), member),
        )
        return rows

    def _record_open(self, member: str, number: int, opened: DeferredOpen) -> _Row:
        session, user, address, inode, version, path, size, digest, at, label, time_ms = opened
        when = _OPENED_AT + iso(time_ms) if time_ms > 0 else ""
        self._audit.record(
            "open",
            user=user,
            path=path,
            member=member,
            address=address,
            session=session,
            size=size,
            digest=digest,
            outcome=f"{AS_OF_INDEX}{at}{when}",
            target=label or None,
        )
        return number, session, member, user, address, inode, path, digest, version, at

    def _record_replayed(self, member: str, opened: DeferredOpen) -> None:
        """Records an open whose process has died. It counts as an interrupted download only if it can be resumed."""
        _, user, _, inode, version, _, _, digest, _, _, time_ms = opened
        row = self._record_open(member, 0, opened)
        content = self._namespace.content(inode)
        if (
            content is not None
            and (content[0], content[2]) == (version, digest)
            and self._namespace.profiles.get(user)
            and time_ms > self._state.now_ms - downloads.KEEP_MS
        ):
            self._judge(row, None, 0, downloads.UNKNOWN, ())
        else:
            self._record_end(row, None, UNKNOWN)

    def _insert(self, rows: Sequence[_Row]) -> None:
        for row in rows:
            self._state.db.execute(
                f"INSERT INTO opens ({_COLUMNS}, left_ms) VALUES (?1,?2,?3,?4,?5,?6,?7,?8,?9,?10, "
                "?11 * (NOT EXISTS (SELECT 1 FROM sessions WHERE id = ?2 AND member = ?3)))",
                (*row, max(1, self._state.now_ms)),
            )

    def _report(self, ends: Sequence[EndedRead], unstored: dict[tuple[int, int], _Row]) -> None:
        """Records ends of reads. `unstored` has those of their opens that are not in the table, by session and ID."""
        if len(ends) > MAX_READ_ENDS:
            raise Refuse(Code.INVALID, f"at most {MAX_READ_ENDS} ends of reads at once")
        for session, number, sent, size, ending, ranges in ends:
            if unstored and (ending != downloads.CLOSED or ranges != ((0, size),)):
                self._insert([*unstored.values()])  # the outcome of a partial read depends on the other opens
                unstored.clear()
            if (row := unstored.pop((session, number), None)) is not None:
                self._judge(row, max(0, sent), size, ending, ranges)
            elif found := self._state.db.execute(_OPEN_AND_FILE, (session, number)).fetchone():
                self._forget(number, session, found[5], is_unchanged=found[-1])
                self._judge(found[:-1], max(0, sent), size, ending, ranges, is_unchanged=found[-1])

    def resolve(self, session: int, path: Path) -> tuple[VersionValue, Principal, str]:
        """Like `look`, but raises Refuse."""
        visitors = self._namespace.visitors
        principal = reader(self._state, session, visitors.check_link)
        if principal.is_visitor:
            visitors.check_read(principal, path)
        if not path:
            raise Refuse(Code.IS_A_DIRECTORY, "the home is a directory")
        resolved = self._namespace.find(principal.user, path)
        need(resolved.rights, READ)
        if resolved.kind is None:
            raise not_found(path)
        if resolved.kind != FILE:
            raise Refuse(Code.IS_A_DIRECTORY, f"{text_of(resolved.name)} is a directory")
        return self.describe(principal, resolved.inode), principal, path_text(resolved.path)

    def describe(self, principal: Principal, file: int) -> VersionValue:
        """Returns the file's current version."""
        row = self._state.db.execute(
            "SELECT id, kind, mode, uid, gid, atime, mtime, size, nlink, version, depth, ids, digest "
            "FROM inodes WHERE id = ?",
            (file,),
        ).fetchone()
        depth, ids, digest = row[10:]
        attrs = entry_of(row, principal.uid)
        return {
            "file": file,
            "version": attrs["version"],
            "size": attrs["size"],
            "depth": depth,
            "ids": ids,
            "digest": digest,
            "attrs": attrs,
        }

    def label(self, user: str, path: str) -> str | None:
        """Returns where a path of the user is stored, for the audit log, or None if the user has only a home."""
        profile = self._namespace.profiles.get(user)
        if profile is None or not (profile.view.depth or profile.view.mounts[()].folder):
            return None
        return profile.view.label(tuple(bytes_of(path).split(b"/")[1:]))

    def _end(self, row: _Row, *, size: int | None, outcome: str) -> None:
        self._forget(row[0], row[1], row[5])
        self._record_end(row, size, outcome)

    def _end_unknown(self, row: _Row) -> None:
        if self._namespace.fresh.is_on:
            self._forget(row[0], row[1], row[5])
            self._judge(row, None, 0, downloads.UNKNOWN, ())
        else:
            self._end(row, size=None, outcome=UNKNOWN)

    def _judge(
        self,
        row: _Row,
        sent: int | None,
        size: int,
        ending: str,
        ranges: tuple[Range, ...],
        *,
        is_unchanged: bool = False,
    ) -> None:
        """Records the outcome of an open that is not in the table. An interrupted read that is reported after its
        resume gets two records: one for its own end, and one for the completed download. `is_unchanged` means that
        the file is known to have a name and the version that was read.
        """
        _, session, member, user, _, inode, path, _, version, at = row
        is_complete = self.downloads.completes(
            downloads.FinishedRead(user, session, at, inode, version, size, ending, ranges)
        )
        if not is_complete or ending != downloads.CLOSED:
            self._record_end(row, sent, _OUTCOMES.get(ending, "failed"))
        if is_complete:
            self._record_end(
                row,
                sent if ending == downloads.CLOSED else None,
                "ok",
                Subject(inode if is_unchanged or self._namespace.is_current(inode, version) else 0),
            )
            content = self._namespace.content_of_version(version) if ending == downloads.UNKNOWN else None
            self.downloads.on_complete(session, member, path, content.size if content else size)

    def _record_end(self, row: _Row, size: int | None, outcome: str, subject: Subject | None = None) -> None:
        _, session, member, user, address, _, path, digest, _, _ = row
        self._audit.record(
            "read_end",
            user=user,
            path=path,
            member=member,
            address=address,
            session=session,
            size=size,
            digest=digest,
            outcome=outcome,
            subject=subject,
        )

    def _forget(self, number: int, session: int, inode: int, *, is_unchanged: bool = False) -> None:
        self._state.db.execute("DELETE FROM opens WHERE session = ? AND id = ?", (session, number))
        if not is_unchanged:
            self._namespace.forget_if_unused(inode)
