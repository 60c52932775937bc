"""Keeps the record of a link after its end: who was sent what, and who fetched it when. Requires feature level 14.

When a link ends, its row moves from `share_links` to `ended_links` without its hashes, so nothing that admits visitors
can find it. Its details, recipients and uses stay in their tables. A record belongs to a uid, which is never reused.

A record is deleted KEEP_DAYS after the end, but not while the link has private content or any legal hold exists.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from raftmft.core.audit.kinds import SHARE_LINK
from raftmft.core.command import RELEASE_0_5
from raftmft.core.fs.namespace import Namespace
from raftmft.core.identity.access.private_storage import STORAGE
from raftmft.core.links.contents import Contents
from raftmft.core.links.records import DAY_MS, ShareLink, ShareLinkRecords
from raftmft.core.links.selection import MAX_SELECTED
from raftmft.core.names import path_text, text_of
from raftmft.core.wiring import Context

EXPIRED, REVOKED, OWNER_REMOVED = END_REASONS = ("expired", "revoked", "owner_removed")
_PROBLEMS = {EXPIRED: "the link has expired", REVOKED: "the link was revoked", OWNER_REMOVED: "the owner was removed"}
LINK_ENDED = "ended"
"""The `mail_problem` of a recipient whose message was still waiting."""
KEEP_DAYS = 1096
RECHECK_DAYS = 30
FORGET_AT_ONCE = 20
MAX_LATE_ENTRIES = 20
"""The files of a link from before level 14 are recorded at its end, and one entry can end 500 links."""
_PARTS = {
    "link_details": "link",
    "link_recipients": "email",
    "link_files": "name",
    "link_uses": "number",
    "link_use_counts": "email",
    "link_contents": "number",
    "link_listings": "link",
}
"""The other tables of a record, each with the column that distinguishes the rows of one link."""
_LEFTOVERS = {"link_counts": "email, renewed, inode", "deleted_links": "link"}
"""The same for the rows that are deleted as soon as a link has ended."""


class ShareLinkHistoryEntry(NamedTuple):
    """A link that may have ended. `reason` is one of END_REASONS, or "" while it is active.

    Without `has_owner`, the name `link.user` may belong to another user by now.
    """

    link: ShareLink
    location: str
    ended_ms: int = 0
    reason: str = ""
    has_owner: bool = True

    @property
    def problem(self) -> str:
        """The reason as a sentence, or ""."""
        return _PROBLEMS.get(self.reason, "")


class ShareLinkHistory:
    """Stores, finds and finally deletes the records of links."""

    def __init__(self, context: Context, records: ShareLinkRecords, namespace: Namespace) -> None:
        self._state = context.state
        self._settings = context.settings
        self._audit = context.audit
        self._records = records
        self._namespace = namespace
        self.contents = Contents(context, namespace)

    @property
    def is_on(self) -> bool:
        """Whether the cluster is at feature level 14 or above."""
        return self._settings.level >= RELEASE_0_5

    def get(self, number: int, now_ms: int = 0) -> ShareLinkHistoryEntry | None:
        """Returns the record of a link. One that has expired by `now_ms` has ended, even before the sweep finds it."""
        if (link := self._records.get(number)) is not None:
            if link.expires_ms > now_ms:
                return ShareLinkHistoryEntry(link, self._location(link))
            return ShareLinkHistoryEntry(link, self._location(link), link.expires_ms, EXPIRED) if self.is_on else None
        if not self.is_on or (link := next(self._records.select("id = ?", number, has_ended=True), None)) is None:
            return None
        expires_ms, location, ended_ms, reason, has_owner = self._state.db.execute(
            "SELECT expires_ms, location, ended_ms, reason, uid IN (SELECT uid FROM users) FROM ended_links "
            "WHERE id = ?",
            (number,),
        ).fetchone()
        return ShareLinkHistoryEntry(replace(link, expires_ms=expires_ms), location, ended_ms, reason, bool(has_owner))

    def numbers(self, user: str | None, before: int, limit: int) -> list[int]:
        """Returns the IDs of active and ended links, newest first. `user` also matches removed users of that name."""
        active, ended = (
            ("1", "1") if user is None else ("uid = (SELECT uid FROM users WHERE name = :user)", "name = :user")
        )
        return [
            number
            for (number,) in self._state.db.execute(
                f"SELECT id FROM share_links WHERE {active} AND id < :before UNION ALL "
                f"SELECT id FROM ended_links WHERE {ended} AND id < :before ORDER BY id DESC LIMIT :limit",
                {"user": user, "before": before or self._state.index + 1, "limit": limit},
            )
        ]

    def search_terms(self, link: ShareLink, at_once: int) -> Iterator[list[str]]:
        """Yields the addresses, names and paths in a record. The caller may pause between the lists."""
        yield [
            "" if link.path[:1] == STORAGE else path_text(link.path),
            *map(text_of, self.names(link, MAX_SELECTED)[1]),
            *link.emails,
            *(one.email for one in self._records.recipients(link.id)),
        ]
        for table, columns in (("link_contents", "path"), ("link_uses", "path, email, name")):
            after = 0
            while rows := self._state.db.execute(
                f"SELECT number, {columns} FROM {table} WHERE link = ? AND number > ? ORDER BY number LIMIT ?",
                (link.id, after, at_once),
            ).fetchall():
                yield [term for row in rows for term in row[1:]]
                after = rows[-1][0]

    def names(self, link: ShareLink, limit: int) -> tuple[int, list[bytes]]:
        """Returns the number of entries that were selected or sent privately, and the first of their names."""
        count = link.details.selected or self.contents.sent_entries(link)
        return count, self._records.selections.names(link.id, limit) if count else []

    def has_content(self, number: int) -> bool:
        """Returns whether a link still has its private storage."""
        return bool(self._state.db.execute("SELECT 1 FROM sendings WHERE link = ?", (number,)).fetchone())

    def keep(self, link: ShareLink, reason: str) -> None:
        """Stores the record of a link whose row is about to be deleted."""
        db = self._state.db
        ended_ms = min(link.expires_ms, self._state.now_ms)
        self.contents.record(link, MAX_LATE_ENTRIES)
        db.execute(
            "INSERT INTO ended_links SELECT id, '', uid, ?, kind, path, inode, version, created_ms, ?, ?, emails, "
            "max_downloads, downloads, uploads, used_ms, 0, ?, ?, ?, ? FROM share_links WHERE id = ?",
            (
                link.user,
                link.expires_ms,
                link.password_hash and "removed",
                self._location(link),
                ended_ms,
                EXPIRED if ended_ms == link.expires_ms else reason,
                self._state.now_ms + KEEP_DAYS * DAY_MS,
                link.id,
            ),
        )
        db.execute("UPDATE link_recipients SET token_hash = link || ' ' || email WHERE link = ?", (link.id,))  # UNIQUE

    def sweep(self) -> bool:
        """Deletes some of the records that are due. Returns True if there may be more."""
        db = self._state.db
        now_ms = self._state.now_ms
        due = (
            []
            if not self.is_on or db.execute("SELECT 1 FROM holds LIMIT 1").fetchone()
            else db.execute(
                "SELECT id, name, keep_ms FROM ended_links WHERE keep_ms <= ? ORDER BY keep_ms, id LIMIT ?",
                (self._state.access_ms, FORGET_AT_ONCE),
            ).fetchall()
        )
        for number, user, keep_ms in due:
            # A record that is long overdue suggests a clock jump, which may still be corrected.
            if self.has_content(number) or keep_ms < now_ms - RECHECK_DAYS * DAY_MS:
                db.execute("UPDATE ended_links SET keep_ms = ? WHERE id = ?", (now_ms + RECHECK_DAYS * DAY_MS, number))
            else:
                db.execute("DELETE FROM ended_links WHERE id = ?", (number,))
                db.execute("INSERT OR IGNORE INTO deleted_links VALUES (?)", (number,))
                self._audit.record(SHARE_LINK, user=user, outcome=f"link {number} removed from the history")
        return len(due) == FORGET_AT_ONCE

    def purge(self, left: int) -> bool:
        """Deletes up to `left` rows that ended links and deleted records have left.

        Returns True if there may be more.
        """
        db = self._state.db
        links = db.execute("SELECT link FROM deleted_links ORDER BY link LIMIT ?", (FORGET_AT_ONCE,)).fetchall()
        for (number,) in links:
            is_kept = db.execute("SELECT 1 FROM ended_links WHERE id = ?", (number,)).fetchone()
            for table, key in (_LEFTOVERS if is_kept else _PARTS | _LEFTOVERS).items():
                left -= db.execute(
                    f"DELETE FROM {table} WHERE link = ?1 AND ({key}) IN (SELECT {key} FROM {table} "
                    f"WHERE link = ?1 ORDER BY {key} LIMIT ?2)",
                    (number, left),
                ).rowcount
                if not left:
                    return True
        return len(links) == FORGET_AT_ONCE

    def _location(self, link: ShareLink) -> str:
        return self._namespace.view(link.user).label(link.path) or f"/{link.user}{path_text(link.path)}"
