"""Upload attempts that have not finished. Below feature level 14, old_logs/overwrites.py stores them.

A client that resumes takes the size of whatever file has the name for its progress. The cluster therefore keeps one row
for each name and *sender*: a user, a host, and a protocol with the client's software. The row of an overwrite is
committed before its open is acknowledged, and that of a new name when the upload is interrupted. It has two effects:

- The *view* (files/sender_view.py) applies only to the sender, while the name has the version that it began to replace.
  It ends like a partial upload: when it is discarded, or after EXPIRE_AFTER_MS.
- The *guard* (files/write/resume_guard.py) refuses resumes. It belongs to the name, so nothing that replaces a file has
  to know of it. It lasts until the sender has uploaded the whole file, or else for GUARD_MS, which is renewed while the
  old version is in place. `_GUARDED` says to whom it applies.
"""

from __future__ import annotations

from raftmft.core.fs.commands import NoteOverwrite
from raftmft.core.fs.partials import EXPIRE_AFTER_MS, EXPIRE_AT_ONCE
from raftmft.core.protocols import FTPS, HTTPS, PULL
from raftmft.core.state import State
from raftmft.core.values import NoValue, Overwrite

GUARD_MS = 7 * EXPIRE_AFTER_MS
MAX_SENDERS = 16
"""How many interrupted attempts are kept for one user and name."""
HEAD_RESUMER = "lftp/"
"""The start of the User-Agent of the only HTTPS client that has a size query (wire/client_guesses.py)."""
_SOFTWARE = "s.protocol || ' ' || s.client"
_SENDER = f"rtrim(s.address, '0123456789') || {_SOFTWARE}"
_IS_SENDER = f"(a.uid = s.uid AND a.sender = {_SENDER})"
_WRITER = "coalesce((SELECT id FROM sessions WHERE id = a.session), 0)"
_IN_PLACE = (
    "EXISTS (SELECT 1 FROM dentries d JOIN inodes i ON i.id = d.inode WHERE d.parent = a.parent "
    "AND d.name = a.name AND i.id = a.file AND +i.version = a.version)"
)
_HIDES = f"(a.hides_size AND ({_IS_SENDER} OR (a.uid = s.uid AND a.software = '')) AND {_IN_PLACE})"
_GUARDED = (
    f"CASE WHEN a.uid != s.uid THEN a.file = :file AND a.since_ms > :now - {EXPIRE_AFTER_MS} "
    f"ELSE a.replacer = '' OR {_IS_SENDER} OR (a.software = {_SOFTWARE} AND a.replacer != {_SENDER}) END"
)
"""Other users are guarded for a day, unless the file is replaced. All clients of the user are guarded until one of
them, the `replacer`, has uploaded the whole file, and from then on only the others with the sender's software."""
_COLUMNS = "attempts (parent, name, uid, sender, software, id, since_ms, until_ms"
WITHOUT_BYTES = (
    "SELECT 'attempt' AS kind, id, uid, parent, name, 0 AS file, 0 AS size, since_ms, 0 AS upload, '' AS source FROM "
    f"attempts a WHERE hides_size AND NOT {_WRITER} AND {_IN_PLACE} "
    f"AND (software NOT GLOB '{HTTPS} *' OR software LIKE '{HTTPS} {HEAD_RESUMER}%') "
    f"AND since_ms > (SELECT time_ms FROM clock) - {EXPIRE_AFTER_MS} AND NOT EXISTS (SELECT 1 FROM partials p "
    "WHERE p.uid = a.uid AND p.parent = a.parent AND p.name = a.name AND p.begun = a.id)"
)
"""The query of unfinished.py for the views that have no partial upload."""


class UploadAttempts:
    """Stores the attempts. The methods that Overwrites has too are interchangeable with those."""

    def __init__(self, state: State) -> None:
        self._state = state

    def may_exist(self) -> bool:
        """Returns False if there is none, usually without a query."""
        return self._state.cache.may_have_rows["attempts"]

    def get(self, uid: int, session: int, file: int, parent: int, name: bytes, now_ms: int) -> Overwrite | None:
        """Returns the attempt that matters most to a session that finds `file` at a name."""
        row = (
            self.may_exist()
            and self._state.db.execute(
                f"SELECT {_WRITER} AS writer, {_HIDES} AS hides, fingerprint, since_ms, a.id * (software != ''), "
                "a.uid != :uid AS is_foreign FROM attempts a JOIN sessions s ON s.id = :session "
                f"WHERE parent = :parent AND name = :name AND {_GUARDED} "
                "ORDER BY hides DESC, writer > 0 AND NOT hides, is_foreign, a.id DESC, a.uid, sender LIMIT 1",
                {"uid": uid, "session": session, "file": file, "parent": parent, "name": name, "now": now_ms},
            ).fetchone()
        )
        return Overwrite(row[0], bool(row[1]), row[2], row[3], row[4], bool(row[5])) if row else None

    def has_any(self, parent: int, name: bytes) -> bool:
        """Returns whether any user has an attempt at the name."""
        return (
            self.may_exist()
            and self._state.db.execute(
                "SELECT 1 FROM attempts WHERE parent = ? AND name = ? LIMIT 1", (parent, name)
            ).fetchone()
            is not None
        )

    def files_in(self, uid: int, parent: int, limit: int) -> list[tuple[int, bytes]]:
        """Returns (file, name) for the names in a directory whose sizes may be hidden from a client of the user."""
        return self._state.db.execute(
            "SELECT file, name FROM attempts WHERE uid = ? AND parent = ? AND hides_size LIMIT ?", (uid, parent, limit)
        ).fetchall()

    # --- apply ---------------------------------------------------------------------------------------------------
    def begun(self, session: int, file: int, parent: int, name: bytes) -> None:
        """Records that this entry's upload replaces the file with this name, unless there is none or it is empty.

        `file` is the one that the upload is bound to, or 0. Another one may have taken the name since an inline open.
        """
        self._put(NoteOverwrite(session, parent, name, file, 0, True, b""))

    def note(self, command: NoteOverwrite) -> NoValue:
        """Applies NoteOverwrite."""
        self._put(command)
        return {}

    def _put(self, note: NoteOverwrite) -> None:
        """A fingerprint belongs to the session's current attempt, and a resume keeps the one that it has."""
        self._state.db.execute(
            f"INSERT INTO {_COLUMNS}, session, file, version, hides_size, fingerprint) SELECT d.parent, d.name, s.uid, "
            f"{_SENDER}, {_SOFTWARE}, ?1, ?2, ?2 + {GUARD_MS}, s.id, i.id, i.version * ?3, ?3, ?4 FROM dentries d "
            "JOIN inodes i ON i.id = d.inode JOIN sessions s ON s.id = ?5 WHERE d.parent = ?6 AND d.name = ?7 "
            f"AND i.ids != x'' AND s.protocol != '{PULL}' AND ?8 IN (0, i.id) AND ?9 IN (0, i.version) "
            "ON CONFLICT (parent, name, uid, sender) DO UPDATE SET since_ms = ?2, hides_size = ?3, "
            "id = CASE WHEN session = ?5 AND ?4 != x'' THEN id ELSE ?1 END, until_ms = excluded.until_ms, "
            "session = ?5, file = excluded.file, version = excluded.version, replacer = '', fingerprint = CASE WHEN "
            "EXISTS (SELECT 1 FROM partials WHERE upload = +?1 AND upload > 0) THEN fingerprint ELSE ?4 END",
            (
                self._state.index,
                self._state.stamp_ms,
                note.hides_size,
                note.fingerprint,
                note.session,
                note.parent,
                note.name,
                note.file,
                note.version,
            ),
        )

    def ended(self, uid: int, session: int, parent: int, name: bytes, *, is_refused: bool, truncates: bool) -> None:
        """Like `Overwrites.ended`. A sender that knows of its refusal is guarded for a day, and other users are not."""
        if self.may_exist():
            is_cut = f"(NOT ?2 OR software GLOB '{FTPS} *')"
            self._state.db.execute(
                f"UPDATE attempts AS a SET session = 0, since_ms = ?1, file = file * {is_cut}, "
                f"until_ms = ?1 + CASE WHEN {is_cut} THEN {GUARD_MS} ELSE {EXPIRE_AFTER_MS} END "
                "WHERE uid = ?3 AND parent = ?4 AND name = ?5 AND session = ?6 AND (?7 OR (fingerprint != x'' AND NOT "
                "EXISTS (SELECT 1 FROM uploads u WHERE u.session = ?6 AND +u.parent = ?4 AND u.name = ?5 "
                "AND u.truncate)))",
                (self._state.stamp_ms, is_refused, uid, parent, name, session, truncates),
            )

    def interrupted(self, upload: int, uid: int, session: int, parent: int, name: bytes) -> None:
        """Guards whatever has or gets the name of an upload that was meant to be the whole file."""
        db = self._state.db
        db.execute(
            f"INSERT INTO {_COLUMNS}) SELECT ?1, ?2, uid, {_SENDER}, {_SOFTWARE}, ?3, ?4, ?4 + {GUARD_MS} FROM "
            f"sessions s WHERE id = ?5 AND protocol != '{PULL}' AND source NOT GLOB 'link:*' ON CONFLICT (parent, "
            "name, uid, sender) DO UPDATE SET id = max(id, ?3), until_ms = excluded.until_ms, replacer = ''",
            (parent, name, upload, self._state.stamp_ms, session),
        )
        at = "FROM attempts WHERE parent = ?1 AND name = ?2 AND uid = ?3"
        db.execute(
            f"DELETE {at} AND id <= (SELECT id {at} ORDER BY id DESC LIMIT 1 OFFSET {MAX_SENDERS})", (parent, name, uid)
        )

    def displaced(self, uid: int, parent: int, name: bytes, upload: int) -> None:
        """Guards a name that loses the partial upload of `upload`, whose interruption may not be known yet."""
        self._state.db.execute(
            f"INSERT OR IGNORE INTO {_COLUMNS}) SELECT ?1, ?2, ?3, '', '', ?4, ?5, ?5 + {GUARD_MS} WHERE NOT EXISTS "
            "(SELECT 1 FROM attempts WHERE parent = ?1 AND name = ?2 AND id = ?4)",
            (parent, name, uid, upload, self._state.stamp_ms),
        )

    def take_over(self, session: int, parent: int, name: bytes, upload: int) -> bool:
        """Ends the attempt of `upload`, whose partial upload a session resumes. Returns False if the session means
        other bytes, because another sender has replaced its partial upload with this one.
        """
        rows = self._state.db.execute(
            f"SELECT {_IS_SENDER}, a.id = ? FROM attempts a JOIN sessions s ON s.id = ? AND s.uid = a.uid "
            "WHERE parent = ? AND name = ? AND replacer = ''",
            (upload, session, parent, name),
        ).fetchall()
        if (1, 0) in rows and (0, 1) in rows:
            return False
        self._state.db.execute("DELETE FROM attempts WHERE parent = ? AND name = ? AND id = ?", (parent, name, upload))
        return True

    def rolled_back(self, uid: int, session: int, upload: int, file: int, parent: int, name: bytes) -> None:
        """Records that a file has its old content again, after the session's upload in blocks has failed."""
        self._state.db.execute(
            f"INSERT OR REPLACE INTO {_COLUMNS}, file, version, hides_size) SELECT ?1, ?2, u.uid, "
            f"coalesce({_SENDER}, ''), coalesce({_SOFTWARE}, ''), ?3, ?4, ?4 + {GUARD_MS}, i.id, i.version, 1 FROM "
            "inodes i, users u LEFT JOIN sessions s ON s.id = ?5 WHERE i.id = ?6 AND i.size > 0 AND u.uid = ?7",
            (parent, name, upload, self._state.stamp_ms, session, file, uid),
        )

    def published(self, uid: int, session: int, file: int, parent: int, name: bytes, *, is_replaced: bool) -> None:
        """Ends the attempt that a session has finished or repeated, and narrows the guards of the other senders."""
        if not self.may_exist():
            return
        db = self._state.db
        at = "parent = ?1 AND name = ?2"
        values = (parent, name, session, uid)
        is_finished = db.execute(f"DELETE FROM attempts WHERE {at} AND session = ?3 AND uid = ?4", values).rowcount
        if (is_finished or is_replaced) and self.has_any(parent, name):
            # The session of a file that was pending inspection may have ended. It then counts as any client.
            db.execute(
                f"DELETE FROM attempts AS a WHERE {at} AND uid = ?4 AND NOT {_WRITER} AND (software = '' OR "
                f"coalesce((SELECT {_IS_SENDER} FROM sessions s WHERE s.id = ?3), 1))",
                values,
            )
            db.execute(
                f"UPDATE attempts AS a SET file = 0, replacer = coalesce((SELECT {_SENDER} FROM "
                f"sessions s WHERE s.id = ?3 AND a.uid = ?4), replacer) WHERE {at}",
                values,
            )

    def discarded(self, uid: int, parent: int, name: bytes, upload: int) -> None:
        """Ends the view of an attempt. Only its user stays guarded, whose client does not know of this."""
        self._state.db.execute(
            "UPDATE attempts SET hides_size = 0, session = 0, since_ms = 0 WHERE parent = ? "
            "AND name = ? AND uid = ? AND id = ?",
            (parent, name, uid, upload),
        )

    def sweep(self) -> bool:
        """Deletes or renews up to EXPIRE_AT_ONCE guards. Returns True if there may be more."""
        db = self._state.db
        now_ms = self._state.now_ms
        key = "parent, name, uid, sender"
        rows = db.execute(
            f"SELECT {_IN_PLACE} OR {_WRITER}, {key} FROM attempts a WHERE until_ms <= ? "
            f"ORDER BY until_ms, {key} LIMIT ?",
            (now_ms, EXPIRE_AT_ONCE),
        ).fetchall()
        for is_renewed, *values in rows:
            change = f"UPDATE attempts SET until_ms = {now_ms + GUARD_MS}" if is_renewed else "DELETE FROM attempts"
            db.execute(f"{change} WHERE ({key}) = (?,?,?,?)", values)
        return len(rows) == EXPIRE_AT_ONCE
