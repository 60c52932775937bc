"""Remembers who has received or sent which file through a link, for its owner. Requires feature level 13.

A download is listed once it is complete (fs/downloads.py), and each file of a zip archive is listed by itself. An
upload is listed once it is published. While it awaits inspection, it only counts toward the link's size limit. Only a
link's latest MAX_USES are kept. The audit log has all of them.
"""

from __future__ import annotations

from typing import NamedTuple

from raftmft.core.identity.access.fields import SHARE
from raftmft.core.links.identities import Identities, Visitor
from raftmft.core.links.notices import DOWNLOADED, REFUSED, UPLOADED, Notices
from raftmft.core.links.records import ShareLink, ShareLinkRecords
from raftmft.core.names import path_text, text_of
from raftmft.core.state import State
from raftmft.text.display import clipped

MAX_USES, MAX_PATH_CHARS = 1000, 1000
"""A link's uses must fit into one reply to a worker."""


class Use(NamedTuple):
    """A file that was transferred. `path` is relative to the link's folder. `email` and `name` are the visitor's."""

    time_ms: int
    email: str
    name: str
    path: str
    size: int


class _Pending(NamedTuple):
    link: ShareLink
    visitor: Visitor
    member: str
    name: str
    size: int


class Uses:
    """Records and lists the uses of links."""

    def __init__(self, state: State, records: ShareLinkRecords, identities: Identities, notices: Notices) -> None:
        self._state, self._records, self._identities, self._notices = state, records, identities, notices

    def of(self, link: int) -> list[Use]:
        """Returns a link's uses, newest first."""
        return [Use(*row) for row in self._state.db.execute(
            "SELECT time_ms, email, name, path, size FROM link_uses WHERE link = ? ORDER BY number DESC", (link,))
        ] if self._identities.is_on else []

    def downloaded(self, session: int, member: str, path: str, size: int) -> None:
        """Notes a complete download of any session."""
        visitor = self._identities.visitor_of(session)
        if visitor is not None and (link := self._records.get(visitor.link)) is not None:
            folder = path_text(link.path[:-1] if link.version else link.path)
            self._add(link, visitor, member, path.removeprefix(folder).removeprefix("/"), size)

    def uploaded(self, link: ShareLink, visitor: Visitor, member: str, name: bytes, size: int, *,
                 is_pending: bool) -> None:
        """Notes the file that this entry has published, or has left pending."""
        self._charge(link, size)
        if is_pending:
            self._state.db.execute("INSERT INTO link_pending VALUES (?,?,?,?)",
                                   (self._state.index, link.id, visitor.email, visitor.name))
        else:
            self._add(link, visitor, member, text_of(name), size)

    def released(self, number: int) -> None:
        """Notes that a pending file of any session is being published."""
        if (file := self._pending(number)) is not None:
            self._add(*file)

    def refused(self, number: int, _reason: str) -> None:
        """Notes that a pending file of any session is being deleted. Its visitor has left, so only the owner learns it.
        """
        if (file := self._pending(number)) is not None:
            self._charge(file.link, -file.size)
            if file.link.details.notifies:
                self._notices.add(file.link, REFUSED, file.visitor.label, file.name, member=file.member)

    def _pending(self, number: int) -> _Pending | None:
        row = self._identities.is_on and self._state.db.execute(
            "SELECT link, email, p.name, member, held.name, size FROM link_pending p CROSS JOIN held USING (id) "
            "CROSS JOIN inodes USING (id) WHERE p.id = ?", (number,)).fetchone()
        if not row or (link := self._records.get(row[0])) is None:
            return None
        _, email, visitor_name, member, name, size = row
        return _Pending(link, Visitor("", link.id, email, visitor_name), member, text_of(name), size)

    def _charge(self, link: ShareLink, size: int) -> None:
        self._state.db.execute("UPDATE link_details SET used_bytes = used_bytes + ? WHERE link = ?", (size, link.id))

    def _add(self, link: ShareLink, visitor: Visitor, member: str, path: str, size: int) -> None:
        db, path = self._state.db, clipped(path, MAX_PATH_CHARS)
        is_repeated = link.kind == SHARE and db.execute("SELECT 1 FROM link_uses WHERE link = ? AND email = ? AND "
                                                        "path = ?", (link.id, visitor.email, path)).fetchone()
        (last,) = db.execute("SELECT coalesce(max(number), 0) FROM link_uses WHERE link = ?", (link.id,)).fetchone()
        db.execute("INSERT INTO link_uses VALUES (?,?,?,?,?,?,?)",
                   (link.id, last + 1, self._state.now_ms, visitor.email, visitor.name, path, size))
        db.execute("DELETE FROM link_uses WHERE link = ? AND number = ?", (link.id, last + 1 - MAX_USES))
        db.execute("UPDATE link_recipients SET files = files + ?, used_ms = ? WHERE link = ? AND email = ?",
                   (not is_repeated, self._state.now_ms, link.id, visitor.email))
        if link.details.notifies:
            self._notices.add(link, DOWNLOADED if link.kind == SHARE else UPLOADED, visitor.label, path, member=member)
