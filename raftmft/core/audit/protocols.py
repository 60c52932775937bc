"""Derives the protocol of an audit record.

The hashed fields of a record are fixed, so the protocol is not among them. The chain states it in two other ways:

- A login through another protocol than SSH is followed, in the same Raft entry, by a record of the kind `protocol`.
  A session's id is the index of that entry, so every record of the session leads to it. Without such a record, the
  session used SFTP. This also holds for all records from before feature level 11.
- A refused login has no session. Its `target` is the protocol, or is empty for SFTP.

The state has no table of past sessions, because it would grow without bound. The login of an old session is looked up
in its pack instead, unless the pack's Bloom filter shows that it has no `protocol` record.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Sequence

from raftmft.core.audit.kinds import PROTOCOL
from raftmft.core.audit.packs import Pack, PackUnreadable, ReadChunk, listed, may_hold, unpack
from raftmft.core.audit.query import Record
from raftmft.core.audit.removed import summary_in
from raftmft.core.protocols import SFTP

MAX_CACHED_PACKS = 256
MAX_CACHED_SESSIONS = 20_000
ADMIN_PREFIX = "admin:"
"""Begins the `user` of a refused sign-in to the control panel."""
_KIND_IN_LINE = f',"{PROTOCOL}",'.encode()


def protocol_of_refusal(record: Record) -> str | None:
    """Returns the protocol of a `login_refused` record, or None for a sign-in to the control panel."""
    return record["target"] or (None if (record["user"] or "").startswith(ADMIN_PREFIX) else SFTP)


class RecordProtocols:
    """Finds the protocols of records. Its caches are valid as long as the log is only appended to."""

    def __init__(self, db: sqlite3.Connection, read: ReadChunk) -> None:
        self._db = db
        self._read = read
        self._sessions: dict[int, str | None] = {}
        self._packs: dict[Pack, dict[int, str] | None] = {}

    def of(self, record: Record) -> str | None:
        """Returns a record's protocol. It is None if the record does not belong to a user's session or login, or if
        the pack with the login is removed or cannot be read. This may block while a pack is fetched.
        """
        if record["kind"] == "login_refused":
            return protocol_of_refusal(record)
        if not (session := record["session"]):
            return None
        if session not in self._sessions:
            if len(self._sessions) >= MAX_CACHED_SESSIONS:
                self._sessions.clear()
            self._sessions[session] = self._of_session(session)
        return self._sessions[session]

    def learn(self, pack: Pack, lines: Sequence[tuple[bytes, bytes]]) -> None:
        """Notes the `protocol` records of a pack that a query has read, so that it is not read a second time."""
        if pack not in self._packs and may_hold(self._db, pack, [PROTOCOL]):
            self._keep(pack, _protocols_in(lines))

    def _of_session(self, session: int) -> str | None:
        rows = self._db.execute("SELECT kind, target FROM audit WHERE idx = ?", (session,)).fetchall()
        unpacked: dict[str, str] = dict(rows)
        if PROTOCOL in unpacked or "login" in unpacked:
            return unpacked.get(PROTOCOL, SFTP)
        is_known = session > summary_in(self._db).last
        for pack in listed(self._db, "version >= ?1 AND ?1 BETWEEN first AND last", session):  # an index can span packs
            if (protocols := self._in_pack(pack)) is None:
                is_known = False
            elif session in protocols:
                return protocols[session]
        return SFTP if is_known else None

    def _in_pack(self, pack: Pack) -> dict[int, str] | None:
        if pack not in self._packs:
            try:
                may_have = may_hold(self._db, pack, [PROTOCOL])
                self._keep(pack, _protocols_in(unpack(pack, self._read)) if may_have else {})
            except PackUnreadable:  # the records that were asked for are still readable, so the query must not fail
                self._keep(pack, None)
        return self._packs[pack]

    def _keep(self, pack: Pack, protocols: dict[int, str] | None) -> None:
        if len(self._packs) >= MAX_CACHED_PACKS:
            del self._packs[next(iter(self._packs))]
        self._packs[pack] = protocols


def _protocols_in(lines: Sequence[tuple[bytes, bytes]]) -> dict[int, str]:
    records = (json.loads(line.decode()) for line, _ in lines if _KIND_IN_LINE in line)
    return {index: target for index, _, kind, _, _, target, *_ in records if kind == PROTOCOL}
