"""Remembers who has received or sent which file through a link, for its owner. Requires feature level 13.

A download is listed once it is complete (fs/downloads.py), and each file of a zip archive is listed by itself. An
upload is listed once it is published. While it awaits inspection, it only counts toward the link's size limit.

A link's latest MAX_USES are kept. From feature level 14, so are up to MAX_OLDER_USES of each address: its uploads, or
its first download of each file. A use is then also recorded if it completes after the end of its link. The audit log
has all uses.
"""

from __future__ import annotations

from dataclasses import replace
from itertools import chain, zip_longest
from typing import NamedTuple

from raftmft.core.identity.access.fields import SHARE
from raftmft.core.links.contents import MAX_PATH_CHARS, MAX_SENT_ENTRIES, PAGE_FILES, Files
from raftmft.core.links.history import ShareLinkHistory
from raftmft.core.links.identities import Identities, Visitor
from raftmft.core.links.notices import DOWNLOADED, REFUSED, UPLOADED, Notices
from raftmft.core.links.records import ShareLink
from raftmft.core.names import path_text, text_of
from raftmft.core.state import State
from raftmft.text.display import clipped

MAX_USES = 1000
MAX_OLDER_USES = MAX_SENT_ENTRIES


class Use(NamedTuple):
    """A file that was transferred. `path` is relative to the link's folder. `email` and `name` are the visitor's."""

    time_ms: int
    email: str
    name: str
    path: str
    size: int


class Activity(NamedTuple):
    """A page of a link's files and of its uses. `has_more` says that either continues on the next page."""

    files: Files
    uses: list[Use]
    has_more: bool


class _Pending(NamedTuple):
    link: ShareLink
    visitor: Visitor
    member: str
    name: str
    size: int


class Uses:
    """Records and lists the uses of links."""

    def __init__(self, state: State, history: ShareLinkHistory, identities: Identities, notices: Notices) -> None:
        self._state = state
        self._history = history
        self._identities = identities
        self._notices = notices

    def of(self, link: int, page: int = 1) -> list[Use]:
        """Returns up to MAX_USES uses, newest first. The addresses take turns to fill a page, so none hides another."""
        if not self._identities.is_on:
            return []
        db = self._state.db
        end = page * MAX_USES
        source = "FROM link_uses INDEXED BY link_uses_by_file WHERE link = ?"
        latest = [
            db.execute(
                f"SELECT number {source} AND email = ? ORDER BY number DESC LIMIT ?", (link, email, end)
            ).fetchall()
            for (email,) in db.execute(f"SELECT DISTINCT email {source} ORDER BY email", (link,)).fetchall()
        ]
        chosen = list(filter(None, chain(*zip_longest(*latest))))[end - MAX_USES : end]
        return [
            Use(*row)
            for row in db.execute(
                "SELECT time_ms, email, name, path, size FROM link_uses WHERE link = ? AND number IN "
                f"({','.join(str(number) for (number,) in chosen)}) ORDER BY number DESC",
                (link,),
            )
        ]

    def activity(self, link: ShareLink, page: int) -> Activity:
        """Returns a page, counted from 1, of what a link has offered and transferred."""
        files = self._history.contents.of(link, page)
        uses = self.of(link.id, page)
        has_more_uses = (
            len(uses) == MAX_USES
            and self._state.db.execute(
                "SELECT 1 FROM link_uses WHERE link = ? LIMIT 1 OFFSET ?", (link.id, page * MAX_USES)
            ).fetchone()
        )
        return Activity(files, uses, bool(has_more_uses) or files.total > page * PAGE_FILES)

    def downloaded(self, session: int, member: str, path: str, size: int) -> None:
        """Notes a complete download of any session."""
        visitor = self._identities.visitor_of(session)
        if visitor is not None and (link := self._link(visitor.link)) is not None:
            folder = path_text(link.path[:-1] if link.version else link.path)
            self._add(link, visitor, member, path.removeprefix(folder).removeprefix("/"), size)

    def uploaded(
        self, link: ShareLink, visitor: Visitor, member: str, name: bytes, size: int, *, is_pending: bool
    ) -> None:
        """Notes the file that this entry has published, or has left pending."""
        self._charge(link, size)
        if is_pending:
            self._state.db.execute(
                "INSERT INTO link_pending VALUES (?,?,?,?)", (self._state.index, link.id, visitor.email, visitor.name)
            )
        else:
            self._add(link, visitor, member, text_of(name), size)

    def released(self, number: int) -> None:
        """Notes that a pending file of any session is being published."""
        if (file := self._pending(number)) is not None:
            self._add(*file)

    def refused(self, number: int, _reason: str) -> None:
        """Notes that a pending file of any session is being deleted.

        Its visitor has left, so only the owner learns it.
        """
        if (file := self._pending(number)) is not None:
            self._charge(file.link, -file.size)
            if file.link.details.notifies:
                self._notices.add(file.link, REFUSED, file.visitor.label, file.name, member=file.member)

    def _link(self, number: int) -> ShareLink | None:
        """Returns an active or ended link. That of a removed owner notifies nobody."""
        if (record := self._history.get(number)) is None:
            return None
        link = record.link
        return link if record.has_owner else replace(link, details=link.details._replace(notifies=False))

    def _keeps(self, link: ShareLink, number: int) -> bool:
        """Decides whether a use stays although it is no longer among the latest, and counts it if so."""
        return (
            self._history.is_on
            and self._state.db.execute(
                "INSERT INTO link_use_counts SELECT link, email, 1 FROM link_uses u WHERE link = ?1 AND number = ?2 "
                "AND NOT (?3 AND EXISTS (SELECT 1 FROM link_uses INDEXED BY link_uses_by_file "
                "WHERE link = ?1 AND email = u.email AND path = u.path AND number < ?2)) "
                "ON CONFLICT (link, email) DO UPDATE SET kept = kept + 1 WHERE kept < ?4",
                (link.id, number, link.kind == SHARE, MAX_OLDER_USES),
            ).rowcount
            > 0
        )

    def _pending(self, number: int) -> _Pending | None:
        row = (
            self._identities.is_on
            and self._state.db.execute(
                "SELECT link, email, p.name, member, held.name, size FROM link_pending p CROSS JOIN held USING (id) "
                "CROSS JOIN inodes USING (id) WHERE p.id = ?",
                (number,),
            ).fetchone()
        )
        if not row or (link := self._link(row[0])) is None:
            return None
        _, email, visitor_name, member, name, size = row
        return _Pending(link, Visitor("", link.id, email, visitor_name), member, text_of(name), size)

    def _charge(self, link: ShareLink, size: int) -> None:
        self._state.db.execute("UPDATE link_details SET used_bytes = used_bytes + ? WHERE link = ?", (size, link.id))

    def _add(self, link: ShareLink, visitor: Visitor, member: str, path: str, size: int) -> None:
        db = self._state.db
        path = clipped(path, MAX_PATH_CHARS)
        is_repeated = (
            link.kind == SHARE
            and db.execute(
                "SELECT 1 FROM link_uses WHERE link = ? AND email = ? AND path = ?", (link.id, visitor.email, path)
            ).fetchone()
        )
        (last,) = db.execute("SELECT coalesce(max(number), 0) FROM link_uses WHERE link = ?", (link.id,)).fetchone()
        db.execute(
            "INSERT INTO link_uses VALUES (?,?,?,?,?,?,?)",
            (link.id, last + 1, self._state.now_ms, visitor.email, visitor.name, path, size),
        )
        if not self._keeps(link, last + 1 - MAX_USES):
            db.execute("DELETE FROM link_uses WHERE link = ? AND number = ?", (link.id, last + 1 - MAX_USES))
        db.execute(
            "UPDATE link_recipients SET files = files + ?, used_ms = ? WHERE link = ? AND email = ?",
            (not is_repeated, self._state.now_ms, link.id, visitor.email),
        )
        if link.details.notifies:
            self._notices.add(link, DOWNLOADED if link.kind == SHARE else UPLOADED, visitor.label, path, member=member)
