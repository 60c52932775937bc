"""Creates, revokes and expires share links."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import RELEASE_0_4, RELEASE_0_5, Handlers
from raftmft.core.fs.namespace import FILE, VIRTUAL, Namespace, Resolved, not_found
from raftmft.core.fs.private_paths import is_private
from raftmft.core.identity.access.fields import REQUEST
from raftmft.core.identity.access.permissions import Principal, reader, writer
from raftmft.core.identity.access.rights import need
from raftmft.core.identity.managers import Managers
from raftmft.core.identity.sessions import Sessions
from raftmft.core.links.commands import ShareLinkCreate, ShareLinkRefused, ShareLinkRevoke, ShareLinkSend
from raftmft.core.links.contents import MAX_SENT_ENTRIES, MAX_SHARED_ENTRIES
from raftmft.core.links.finished import TEMPORARY
from raftmft.core.links.history import LINK_ENDED, OWNER_REMOVED, REVOKED, ShareLinkHistory
from raftmft.core.links.records import (
    CREATED,
    DAY_MS,
    FAILED,
    INCLUDES,
    SENT,
    ShareLink,
    ShareLinkRecords,
    lacking_protection,
    rights_needed,
)
from raftmft.core.mail.outbox import Outbox
from raftmft.core.names import check_path
from raftmft.core.outcome import Code
from raftmft.core.rules.events import WAITING
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped, counted
from raftmft.text.mail_addresses import is_link_address

MAX_LINKS_PER_USER = 500
MAX_EMAILS = 20
MAX_DOWNLOADS = 1_000_000
MAX_HASH_CHARS = 512
EXPIRE_AT_ONCE = 20
PURGE_AT_ONCE = 2000
"""A link has up to 1,500 selected entries and uses, and one entry can delete 500 links, so the sweep deletes the rest.
"""
_EMAIL = re.compile(r"[a-z0-9_.!#$%&'*+/=?^`|~-]{1,64}@[a-z0-9_.-]{1,189}")


class ShareLinkRegistry:
    """Applies the commands that begin and end links."""

    def __init__(
        self,
        state: State,
        records: ShareLinkRecords,
        namespace: Namespace,
        sessions: Sessions,
        managers: Managers,
        outbox: Outbox,
        audit: AuditWriter,
        history: ShareLinkHistory,
    ) -> None:
        self._state = state
        self._records = records
        self._namespace = namespace
        self._history = history
        self._sessions = sessions
        self._managers = managers
        self._outbox = outbox
        self._audit = audit
        self.handlers: Handlers = {
            ShareLinkCreate: self._create,
            ShareLinkRevoke: self._revoke,
            ShareLinkRefused: self._refused,
        }

    def sweep(self) -> bool:
        """Deletes expired links. Returns True if there may be more."""
        now_ms = self._state.now_ms
        more = False
        for column, limit_ms in (("expires_ms", now_ms), ("created_ms", now_ms - self._records.max_age_ms)):
            due = list(self._records.select(f"{column} <= ? ORDER BY {column}, id LIMIT ?", limit_ms, EXPIRE_AT_ONCE))
            for link in due:
                self._records.record(link, f"link {link.id} expired")
                self._delete(link)
            more = more or len(due) == EXPIRE_AT_ONCE
        self._state.db.execute("DELETE FROM share_link_mail WHERE busy_ms <= ?", (now_ms,))
        return any([self._history.sweep(), self._purge(), more])

    def removing_user(self, uid: int) -> None:
        """Deletes the links of a user who is about to be removed, and whose sessions have ended."""
        for link in list(self._records.select("uid = ? ORDER BY id", uid)):
            self._records.record(link, f"link {link.id} deleted with its owner")
            self._delete(link, OWNER_REMOVED)
        self._begin_purge()

    def revoke_all_of(self, uid: int, actor: str) -> list[int]:
        """Deletes a user's links, and returns their IDs.

        The caller revokes the user's sessions, and so the visitors'.
        """
        links = list(self._records.select("uid = ? ORDER BY id", uid))
        for link in links:
            self._records.record(link, f"link {link.id} revoked by {clipped(actor) or 'an administrator'}")
            self._delete(link)
        self._begin_purge()
        return [link.id for link in links]

    def _create(self, command: ShareLinkCreate) -> dict[str, Any]:
        return {"id": self.create(command).id}

    def create(self, command: ShareLinkCreate, more_terms: Sequence[object] = (), is_draft: bool = False) -> ShareLink:
        """Stores a link without details. Its audit record also has those of `more_terms` that are not empty."""
        state = self._state
        kind = command.kind
        owner = self.check_allowed(command)
        found = self._target(owner, command)
        if is_private(found) and not is_draft:
            raise Refuse(Code.INVALID, "sent and requested files cannot have another link; copy them to a folder first")
        self.check_count(owner)
        if self._records.by_token_hash(command.token_hash) is not None:
            raise Refuse(Code.EXISTS, "another link has this token; try again")
        content = self._namespace.content(found.inode)
        emails = sorted(set(command.emails))
        state.db.execute(
            "INSERT INTO share_links (id, token_hash, uid, kind, path, inode, version, created_ms, expires_ms, "
            "password_hash, emails, max_downloads) VALUES (?,?,?,?,?,?,?,?,?,?,?,?)",
            (
                state.index,
                command.token_hash,
                owner.uid,
                kind,
                b"/".join(found.path),
                found.inode,
                content[0] if content else 0,
                state.now_ms,
                command.expires_ms,
                command.password_hash,
                " ".join(emails),
                command.max_downloads,
            ),
        )
        terms = [
            kind,
            f"expires {iso(command.expires_ms)}",
            command.password_hash and "password",
            command.max_downloads and f"at most {counted(command.max_downloads, 'download')}",
            emails and f"code to {' '.join(emails)}",
            *more_terms,
        ]
        (link,) = self._records.select("id = ?", state.index)
        self._records.record(
            link,
            f"link {link.id} {CREATED}{', '.join(str(term) for term in terms if term)}",
            member=owner.member,
            address=owner.address,
            session=owner.session,
            has_terms=True,
        )
        names, recipients = (command.names, command.recipients) if isinstance(command, ShareLinkSend) else ((), ())
        is_sent = recipients or self._records.is_private(link)
        self._history.contents.record(link, MAX_SENT_ENTRIES if is_sent else MAX_SHARED_ENTRIES, names)
        for name in sorted(set(names)) if self._history.is_on else ():  # for the timelines of the selected files
            self._records.record(link, f"link {link.id} {INCLUDES} this entry", path=(*link.path, name))
        return link

    def check_allowed(self, command: ShareLinkCreate) -> Principal:
        """Returns the owner of a new link. Raises Refuse unless they may create one with these terms."""
        state = self._state
        kind = command.kind
        owner = (writer if kind == REQUEST else reader)(state, command.session)
        if kind not in self._records.kinds_of(owner.user):
            raise Refuse(
                Code.PERMISSION, f"you are not allowed to create {clipped(kind, 16)} links; ask an administrator"
            )
        self._check_terms(command)
        if lacking := lacking_protection(
            self._records.protections_of(owner.user), bool(command.password_hash), bool(command.emails)
        ):
            raise Refuse(Code.PERMISSION, f"an administrator requires {lacking} for your links")
        return owner

    def check_count(self, owner: Principal) -> None:
        """Raises Refuse(LIMIT) unless a user may have another link."""
        state = self._state
        (count,) = state.db.execute(
            "SELECT count(*) FROM share_links WHERE uid = ? AND expires_ms > ?", (owner.uid, state.now_ms)
        ).fetchone()
        if count >= MAX_LINKS_PER_USER:
            raise Refuse(Code.LIMIT, f"a user can have at most {MAX_LINKS_PER_USER} links; revoke some first")

    def _check_terms(self, command: ShareLinkCreate) -> None:
        now_ms = self._state.now_ms
        max_age_ms = self._records.max_age_ms
        if not now_ms < command.expires_ms <= now_ms + max_age_ms:
            raise Refuse(
                Code.INVALID, f"a link must expire in the future, and within {counted(max_age_ms // DAY_MS, 'day')}"
            )
        if command.max_downloads and command.kind == REQUEST:
            raise Refuse(Code.INVALID, "a request link has no downloads; omit max_downloads")
        if not 0 <= command.max_downloads <= MAX_DOWNLOADS:
            raise Refuse(Code.INVALID, f"max_downloads must be 1 to {MAX_DOWNLOADS}; omit it for no limit")
        allows_utf8 = self._namespace.profiles.catalog.level >= RELEASE_0_5
        if len(command.emails) > MAX_EMAILS or not all(
            _EMAIL.fullmatch(one) or (allows_utf8 and is_link_address(one, True)) for one in command.emails
        ):
            raise Refuse(Code.INVALID, f"emails must be at most {MAX_EMAILS} addresses like name@example.org")
        if not 0 < len(command.token_hash) <= MAX_HASH_CHARS or len(command.password_hash) > MAX_HASH_CHARS:
            raise Refuse(Code.INVALID, f"a hash has at most {MAX_HASH_CHARS} characters")

    def _target(self, owner: Principal, command: ShareLinkCreate) -> Resolved:
        found = self._namespace.find(owner.user, command.path)
        check_path(found.path)  # symbolic links can lead deeper than any valid path
        need(found.rights, rights_needed(command.kind, found))
        if found.kind is None or found.inode == VIRTUAL:
            raise not_found(command.path)
        if command.kind == REQUEST and found.kind == FILE:
            raise Refuse(Code.INVALID, "a request link needs a folder, not a file")
        if self._records.is_temporary(found):
            raise Refuse(Code.INVALID, TEMPORARY)
        return found

    def managed(self, number: int, session: int, actor: str) -> tuple[ShareLink, Principal | None]:
        """Returns a link and its owner's session, or a link that an administrator may manage. Raises Refuse."""
        link = self._records.get(number)
        owner = reader(self._state, session) if session else None
        if link is None or not (
            owner.uid == link.uid if owner else self._managers.has(self._managers.part_of(actor), link.user)
        ):
            raise Refuse(Code.NOT_FOUND, f"there is no link {number}")
        return link, owner

    def record_change(self, link: ShareLink, what: str, owner: Principal | None, actor: str) -> None:
        """Audits what the owner, or else an administrator, has done to a link."""
        if owner:
            self._records.record(
                link,
                f"link {link.id} {what} by its owner",
                member=owner.member,
                address=owner.address,
                session=owner.session,
            )
        else:
            self._records.record(link, f"link {link.id} {what} by {clipped(actor) or 'an administrator'}")

    def _revoke(self, command: ShareLinkRevoke) -> dict[str, Any]:
        link, owner = self.managed(command.link, command.session, command.actor)
        if not owner:
            self._audit.admin(f"link revoke {link.id}", actor=command.actor)
        self.record_change(link, "revoked", owner, command.actor)
        sessions = self._sessions.end_by_source(link.source, "link revoked")
        self._delete(link)
        self._begin_purge()
        return {"id": link.id, "sessions": sessions}

    def _refused(self, command: ShareLinkRefused) -> dict[str, Any]:
        if (link := self._records.get(command.link)) is not None:
            times = f" ({command.times} times)" if command.times > 1 else ""
            self._records.record(
                link,
                f"refused: link {link.id}{times}: {command.reason}",
                member=command.member,
                address=command.address,
            )
        return {}

    def _begin_purge(self) -> None:
        if self._purge():
            self._state.next_sweep_ms = self._state.now_ms

    def _purge(self) -> bool:
        """Deletes about PURGE_AT_ONCE selected entries and uses of deleted links. Returns True if there may be more."""
        if self._history.is_on:
            return self._history.purge(PURGE_AT_ONCE)
        if self._namespace.profiles.catalog.level < RELEASE_0_4:
            return False
        db = self._state.db
        deleted = 0
        links = db.execute("SELECT link FROM deleted_links ORDER BY link LIMIT ?", (EXPIRE_AT_ONCE,)).fetchall()
        for link in links:
            deleted += sum(
                db.execute(f"DELETE FROM {table} WHERE link = ?", link).rowcount
                for table in ("link_files", "link_uses", "deleted_links")
            )
            if deleted >= PURGE_AT_ONCE:
                return True
        return len(links) == EXPIRE_AT_ONCE

    def _delete(self, link: ShareLink, reason: str = REVOKED) -> None:
        """Ends a link. The `reason` is recorded only if it has not expired."""
        db = self._state.db
        if self._history.is_on:
            self._history.keep(link, reason)
        for table, column in (("share_links", "id"), ("share_link_downloads", "link"), ("share_link_codes", "link")):
            db.execute(f"DELETE FROM {table} WHERE {column} = ?", (link.id,))
        if self._namespace.profiles.catalog.level >= RELEASE_0_4:
            for (message,) in db.execute(
                "SELECT message FROM link_recipients WHERE link = ? AND state != ?", (link.id, SENT)
            ).fetchall():
                self._outbox.withdraw(message)
            if self._history.is_on:  # these messages will never be sent
                db.execute(
                    "UPDATE link_recipients SET state = ?, mail_problem = ? WHERE link = ? AND state = ?",
                    (FAILED, LINK_ENDED, link.id, WAITING),
                )
            else:
                for table in ("link_details", "link_recipients"):
                    db.execute(f"DELETE FROM {table} WHERE link = ?", (link.id,))
            db.execute("INSERT INTO deleted_links VALUES (?)", (link.id,))
        self._namespace.releases += db.execute(
            "DELETE FROM resumable WHERE uid = ? AND link = ?", (link.uid, link.source)
        ).rowcount
