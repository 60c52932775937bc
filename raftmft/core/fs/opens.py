"""Tracks the files that are open for reading. Each *open* is pinned to one version of its file, and is audited.

By default, an open is one log entry (OpenRead), so it is resolved, pinned and recorded before the client gets an
answer. Its ID is the Raft index of that entry. If `audit.opens` is relaxed, the member answers from its own state after
a read barrier, and records its opens in batches within a second (RecordOpens). The ID of such an open is the negated
sequence number that the member gave it.

Which content may be deleted depends on the oldest state that is still being read; see "Copies and deletion" in
docs/contract.md. A recorded open stores the Raft index of that state in `at`. For opens that are not recorded yet, each
member has a watermark, `reads_from`: none of its current or future unrecorded opens reads an older state.

- The watermark is set by the entry that makes opens relaxed, which a member has applied before it answers such an open.
  It is also set when a member boots while opens are relaxed.
- The member advances it with each batch.
- It is reset to 0 when it reaches the entry that made opens strict again, because the member answers no unrecorded
  opens after that entry.
- It is also reset, and the member's recorded opens are ended, when the member is declared dead.

The ends of reads are reported in batches, so an open outlives its session until its member reports how it ended. If the
member fails first, or sends no report within REPORT_LIMIT_MS after the session has ended, "finish unknown" is recorded.
"""

from __future__ import annotations

from typing import Any

from raftmft.core.audit.log import AuditWriter, Subject
from raftmft.core.command import Handlers, Path
from raftmft.core.fs import downloads
from raftmft.core.fs.commands import OpenRead, ReadEnd, ReadReport, RecordOpens
from raftmft.core.fs.namespace import FILE, Namespace, entry_of, not_found
from raftmft.core.fs.ranges import Range
from raftmft.core.identity.access.permissions import Principal, reader
from raftmft.core.identity.access.rights import READ, need
from raftmft.core.names import bytes_of, path_text, text_of
from raftmft.core.options import Options
from raftmft.core.outcome import Code, Rejection
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped

MAX_OPENS_PER_SESSION = 2048
MAX_READ_ENDS = 10_000
MAX_RECORDS = 10_000
MAX_UNKNOWN_ENDS = 10_000
REPORT_LIMIT_MS = 60_000
SWEEP_AT_ONCE = 256
UNKNOWN, IN_ARCHIVE = "finish unknown", "sent in a zip archive"
_COLUMNS = "id, session, member, user, address, inode, path, digest, version, at"
_OUTCOMES = {downloads.CLOSED: "incomplete", downloads.LOST: "connection lost", downloads.STALLED: "connection lost",
             downloads.CHECKSUM: "checksum", downloads.UNKNOWN: UNKNOWN, downloads.ARCHIVED: IN_ARCHIVE}
"""The audit outcomes of reads that do not complete a download. Any other ending is recorded as "failed"."""


class Opens:
    """The open reads of all sessions."""

    def __init__(self, state: State, options: Options, namespace: Namespace, audit: AuditWriter) -> None:
        self._state, self._options, self._namespace, self._audit = state, options, namespace, audit
        self.downloads = downloads.Downloads(state)
        self.handlers: Handlers = {
            OpenRead: self.open, ReadEnd: self.read_end, RecordOpens: self.record, ReadReport: self.report}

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
        """Returns the sequence number of the member's last open that RecordOpens has recorded, or 0."""
        row = self._state.db.execute("SELECT opens_recorded FROM members WHERE id = ?", (member,)).fetchone()
        return 0 if row is None else int(row[0])

    def look(self, session: int, path: Path) -> tuple[dict[str, Any], Principal, str] | Rejection:
        """Resolves an open without recording it. Returns OpenRead's value without the ID, the principal, and the
        resolved path.

        The caller must record the open later with RecordOpens, and must not call this while the state machine is
        applying a batch.
        """
        try:
            return self._resolve(session, path)
        except Refuse as refusal:
            return refusal.rejection

    # --- apply ---------------------------------------------------------------------------------------------------
    def open(self, command: OpenRead) -> dict[str, Any]:
        """Resolves a path to the published version, pins it, and audits the open."""
        value, principal, path = self._resolve(command.session, command.path)
        return self.pin(principal, path, value)

    def pin(self, principal: Principal, path: str, value: dict[str, Any], outcome: str = "ok") -> dict[str, Any]:
        """Records an open of the version in `value`, which has the format of `describe`. Raises Refuse(LIMIT)."""
        state = self._state
        (count,) = state.db.execute("SELECT count(*) FROM opens WHERE session = ?", (principal.session,)).fetchone()
        if count >= MAX_OPENS_PER_SESSION:
            raise Refuse(Code.LIMIT, f"a session has at most {MAX_OPENS_PER_SESSION} files open to read")
        digest = value["digest"]
        state.db.execute("INSERT INTO opens VALUES (?,?,?,?,?,?,?,?,?,?,0)",
                         (principal.session, state.index, principal.member, principal.user, principal.address,
                          value["file"], value["version"], path, digest, state.index))
        self._audit.record("open", user=principal.user, path=path, member=principal.member, address=principal.address,
                           session=principal.session, size=value["size"], digest=digest,
                           target=self._label(principal.user, path), outcome=outcome)
        return {"open": state.index, **value}

    def record(self, command: RecordOpens) -> dict[str, Any]:
        """Records opens that were already answered, each only once, and advances the member's watermark."""
        state, member = self._state, command.member
        row = state.db.execute("SELECT opens_recorded, reads_from FROM members WHERE id = ?", (member,)).fetchone()
        if row is None:
            raise Refuse(Code.NOT_FOUND, f"{clipped(member, 64)} is no member of this cluster")
        if len(command.opens) > MAX_RECORDS:
            raise Refuse(Code.INVALID, f"at most {MAX_RECORDS} opens at once")
        recorded, reads_from = row
        lives = {session: state.db.execute("SELECT 1 FROM sessions WHERE id = ? AND member = ?",
                                           (session, member)).fetchone()
                 for session in {one[1] for one in command.opens}}
        for number, session, user, address, inode, version, path, size, digest, at in command.opens:
            if number <= recorded:
                continue  # recorded by an earlier proposal whose outcome the member did not learn
            if not 0 < at <= state.index:
                raise Refuse(Code.INVALID, "an open cannot have read a state that is still to come")
            recorded = number
            state.db.execute("INSERT INTO opens VALUES (?,?,?,?,?,?,?,?,?,?,?)",
                             (session, -number, member, user, address, inode, version, path, digest, at,
                              0 if lives[session] else max(1, state.now_ms)))
            self._audit.record("open", user=user, path=path, member=member, address=address, session=session,
                               size=size, digest=digest, outcome=f"ok, as of index {at}",
                               target=self._label(user, path))
        is_over = not self._options.opens_are_relaxed and command.reads_from >= self._options.opens_since
        state.db.execute("UPDATE members SET opens_recorded = ?, reads_from = ? WHERE id = ?",
                         (recorded, 0 if is_over else max(reads_from, command.reads_from), member))
        return {}

    def read_end(self, command: ReadEnd) -> dict[str, Any]:
        """Records how reads ended. A read that is not open is skipped, because its end has already been recorded."""
        if len(command.ends) > MAX_READ_ENDS:
            raise Refuse(Code.INVALID, f"at most {MAX_READ_ENDS} ends of reads at once")
        for session, number, size, is_ok in command.ends:
            row = self._state.db.execute(
                f"SELECT {_COLUMNS} FROM opens WHERE session = ? AND id = ?", (session, number)).fetchone()
            if row is not None:
                self._end(row, size=max(0, size), outcome="ok" if is_ok else "failed")
        return {}

    def report(self, command: ReadReport) -> dict[str, Any]:
        """Like `read_end`, but only a read that completes a download has the outcome "ok"."""
        if len(command.ends) > MAX_READ_ENDS:
            raise Refuse(Code.INVALID, f"at most {MAX_READ_ENDS} ends of reads at once")
        for session, number, sent, size, ending, ranges in command.ends:
            row = self._state.db.execute(
                f"SELECT {_COLUMNS} FROM opens WHERE session = ? AND id = ?", (session, number)).fetchone()
            if row is not None:
                self._judge(row, max(0, sent), size, ending, ranges)
        return {}

    # --- for other handlers --------------------------------------------------------------------------------------
    def leave(self, session: int) -> None:
        """Marks the opens of a session that has ended. Its member is alive and will still report how they ended."""
        self._state.db.execute("UPDATE opens SET left_ms = ? WHERE session = ?",
                               (max(1, self._state.now_ms), session))

    def member_begins(self, member: str) -> None:
        """Sets the watermark of a member that begins a boot epoch, if it may answer opens before they are recorded."""
        if self._options.opens_are_relaxed:
            self._state.db.execute("UPDATE members SET reads_from = ? WHERE id = ?", (self._state.index, member))

    def member_gone(self, member: str) -> None:
        """Ends the opens of a member that will send no more reports, with the outcome "finish unknown". Those in excess
        of MAX_UNKNOWN_ENDS share one audit record.
        """
        self._state.db.execute("UPDATE members SET reads_from = 0 WHERE id = ?", (member,))
        rows = self._state.db.execute(
            f"SELECT {_COLUMNS} FROM opens WHERE member = ? ORDER BY at, session, id DESC", (member,)).fetchall()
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
            f"SELECT {_COLUMNS} FROM opens WHERE member = ? ORDER BY at, session, id LIMIT ?",
            (member, count + 1)).fetchall()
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
            (self._state.now_ms - REPORT_LIMIT_MS, SWEEP_AT_ONCE)).fetchall()
        for row in rows:
            self._end_unknown(row)
        return len(rows) == SWEEP_AT_ONCE

    # --- helpers -------------------------------------------------------------------------------------------------
    def _resolve(self, session: int, path: Path) -> tuple[dict[str, Any], Principal, str]:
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

    def describe(self, principal: Principal, file: int) -> dict[str, Any]:
        """Returns the file's current version in the format of OpenRead's value, without the ID of the open."""
        row = self._state.db.execute(
            "SELECT id, kind, mode, uid, gid, atime, mtime, size, nlink, version, depth, ids, digest "
            "FROM inodes WHERE id = ?", (file,)).fetchone()
        depth, ids, digest = row[10:]
        attrs = entry_of(row, principal.uid)
        return {"file": file, "version": attrs["version"], "size": attrs["size"], "depth": depth, "ids": ids,
                "digest": digest, "attrs": attrs}

    def _label(self, user: str, path: str) -> str | None:
        profile = self._namespace.profiles.get(user)
        if profile is None or not (profile.view.depth or profile.view.mounts[()].folder):
            return None
        return profile.view.label(tuple(bytes_of(path).split(b"/")[1:]))

    def _end(self, row: tuple[Any, ...], *, size: int | None, outcome: str) -> None:
        self._forget(row[0], row[1], row[5])
        self._record_end(row, size, outcome)

    def _end_unknown(self, row: tuple[Any, ...]) -> None:
        if self._namespace.fresh.is_on:
            self._judge(row, None, 0, downloads.UNKNOWN, ())
        else:
            self._end(row, size=None, outcome=UNKNOWN)

    def _judge(self, row: tuple[Any, ...], sent: int | None, size: int, ending: str, ranges: tuple[Range, ...]) -> None:
        """Ends an open and records its outcome. An interrupted read that is reported after its resume gets two records:
        one for its own end, and one for the completed download.
        """
        number, session, _, user, _, inode, _, _, version, at = row
        self._forget(number, session, inode)
        is_complete = self.downloads.completes(downloads.Read(user, session, at, inode, version, size, ending, ranges))
        if not is_complete or ending != downloads.CLOSED:
            self._record_end(row, sent, _OUTCOMES.get(ending, "failed"))
        if is_complete:
            self._record_end(row, sent if ending == downloads.CLOSED else None, "ok",
                             Subject(inode if self._namespace.is_current(inode, version) else 0))

    def _record_end(self, row: tuple[Any, ...], size: int | None, outcome: str, subject: Subject | None = None) -> None:
        _, session, member, user, address, _, path, digest, _, _ = row
        self._audit.record("read_end", user=user, path=path, member=member, address=address, session=session,
                           size=size, digest=digest, outcome=outcome, subject=subject)

    def _forget(self, number: int, session: int, inode: int) -> None:
        self._state.db.execute("DELETE FROM opens WHERE session = ? AND id = ?", (session, number))
        self._namespace.forget_if_unused(inode)
