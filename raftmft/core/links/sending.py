"""Creates links with details, mails them to their recipients, and withdraws recipients. Requires feature level 13.

Each recipient has a token of its own for the same link. A visitor who presents it counts as that recipient, so the
owner can see who has used the link, and can lock one of them out.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from raftmft.core.command import RELEASE_0_5, Handlers
from raftmft.core.fs.namespace import DIRECTORY, FILE, Namespace, Resolved
from raftmft.core.identity.access.fields import REQUEST, SHARE
from raftmft.core.identity.access.permissions import Principal, session_of
from raftmft.core.identity.access.rights import need
from raftmft.core.identity.sessions import Sessions
from raftmft.core.links.commands import Addressee, ShareLinkSend, ShareLinkSendLimited, ShareLinkWithdraw
from raftmft.core.links.drafts import Drafts
from raftmft.core.links.finished import TEMPORARY
from raftmft.core.links.identities import Identities
from raftmft.core.links.notices import UNDELIVERED, Notices
from raftmft.core.links.recipient_limits import check_limit, limit_text
from raftmft.core.links.records import (
    FAILED,
    SELECTED,
    SENT,
    SENT_TO,
    Details,
    ShareLink,
    ShareLinkRecords,
    rights_needed,
)
from raftmft.core.links.registry import MAX_EMAILS, MAX_HASH_CHARS, ShareLinkRegistry
from raftmft.core.links.selection import MAX_SELECTED, Selected
from raftmft.core.mail.outbox import MailMessage
from raftmft.core.mail.wiring import MailDomain
from raftmft.core.manifest import MAX_FILE_SIZE
from raftmft.core.names import check_path, text_of
from raftmft.core.outcome import Code
from raftmft.core.rules.events import DONE, WAITING
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.text.display import clipped, counted
from raftmft.text.mail_addresses import is_link_address

MAX_MESSAGE_CHARS = 2000
MAX_NAMED_IN_MAIL = 10
_ABOUT = "recipient"


class Sending:
    """Applies ShareLinkSend and ShareLinkWithdraw, and follows the recipients' messages."""

    def __init__(
        self,
        context: Context,
        records: ShareLinkRecords,
        registry: ShareLinkRegistry,
        namespace: Namespace,
        sessions: Sessions,
        identities: Identities,
        mail: MailDomain,
        notices: Notices,
        drafts: Drafts,
    ) -> None:
        self._drafts = drafts
        self._state = context.state
        self._settings = context.settings
        self._records = records
        self._registry = registry
        self._namespace = namespace
        self._sessions = sessions
        self._identities = identities
        self._notices = notices
        self._outbox = mail.outbox
        self._limits = mail.limits
        self._outbox.observers[_ABOUT] = self._mail_changed
        self._outbox.obstacles[_ABOUT] = self._obstacle
        self.handlers: Handlers = {
            ShareLinkSend: self._send,
            ShareLinkSendLimited: self._send,
            ShareLinkWithdraw: self.withdraw,
        }

    def _send(self, command: ShareLinkSend) -> dict[str, Any]:
        draft = self._drafts.sent_by(command)
        self._check(command)
        most = _limit_of(command)
        recipients = " ".join(recipient.email for recipient in command.recipients)
        link = self._registry.create(
            command,
            [
                command.names and f"{counted(len(command.names), 'entry', 'entries')}{SELECTED}",
                command.max_bytes and f"at most {counted(command.max_bytes, 'byte')}",
                most and limit_text(most),
                recipients and f"{SENT_TO}{recipients}",
            ],
            is_draft=draft is not None,
        )
        selected = [self._selected(link, found) for found in self._resolved(link, sorted(set(command.names)))]
        self._records.selections.add(link.id, selected)
        details = Details(
            command.message,
            bool(command.shows_sender or command.recipients or command.message),
            command.notifies,
            command.asks_name,
            command.max_bytes,
            0,
            len(selected),
            most,
        )
        self._records.add_details(link.id, details)
        if draft is not None:
            self._drafts.bind(draft, link)
        if command.recipients:
            owner = session_of(self._state, command.session)
            self.mail(replace(link, details=details), command.recipients, owner, selected)
        return {"id": link.id}

    def check_in_advance(self, command: ShareLinkSend) -> None:
        """Raises Refuse if the command would now be refused whatever its path. Changes nothing."""
        self._check(command)
        owner = self._registry.check_allowed(command)
        self._registry.check_count(owner)
        if command.recipients:
            self._outbox.check_space()
            self._limits.check(self._limits.of_user(owner.uid), len(command.recipients))
        limits = [self._limits.of_address("link", recipient.email) for recipient in command.recipients]
        for limit in limits:  # several addresses can share a mailbox
            self._limits.check(limit, sum(other.key == limit.key for other in limits))

    def check_recipients(self, addresses: list[str]) -> None:
        """Raises Refuse unless a link can have these recipients."""
        if len(addresses) > MAX_EMAILS:
            raise Refuse(Code.INVALID, f"a link can have at most {MAX_EMAILS} recipients")
        allows_utf8 = self._settings.level >= RELEASE_0_5
        if len(set(addresses)) < len(addresses) or not all(is_link_address(one, allows_utf8) for one in addresses):
            raise Refuse(Code.INVALID, "recipients must be different addresses like name@example.org")

    def _check(self, command: ShareLinkSend) -> None:
        addresses = [recipient.email for recipient in command.recipients]
        self.check_recipients(addresses)
        check_limit(_limit_of(command), command.kind, has_addresses=bool(addresses or command.emails))
        if addresses and command.emails and not set(addresses) <= set(command.emails):
            raise Refuse(Code.INVALID, "emails must include every recipient, or they could not get a code")
        if addresses and self._settings.is_paused:
            raise Refuse(Code.CONFLICT, "no mail is sent while the server is paused after a restore; try again later")
        if len(command.message) > MAX_MESSAGE_CHARS:
            raise Refuse(Code.INVALID, f"the message can have at most {MAX_MESSAGE_CHARS} characters")
        if len(command.names) > MAX_SELECTED:
            raise Refuse(Code.INVALID, f"at most {MAX_SELECTED} entries can be selected; share their folder instead")
        if command.names and command.kind != SHARE:
            raise Refuse(Code.INVALID, "only a share link can select entries; omit names")
        if (command.max_bytes or command.asks_name) and command.kind != REQUEST:
            raise Refuse(Code.INVALID, "only a request link has uploads; omit max_bytes and ask_name")
        if not 0 <= command.max_bytes <= MAX_FILE_SIZE:
            raise Refuse(Code.INVALID, f"max_bytes must be 1 to {MAX_FILE_SIZE}; omit it for no limit")

    def _resolved(self, link: ShareLink, names: list[bytes]) -> Iterator[Resolved]:
        """Resolves the folder only once, because its path may have 2,000 names."""
        if not names:
            return
        if link.version:
            raise Refuse(Code.INVALID, "names select the entries of a folder, but the path is that of a file")
        namespace = self._namespace
        check_path((*link.path, max(names, key=len)))
        folder = namespace.find(link.user, link.path)
        ruled = namespace.view(link.user).ways.get(link.path, ())
        for name in names:
            check_path((name,))
            path = (*link.path, name)
            inode, kind = namespace.lookup(link.inode, name) or (0, None)
            yield (
                namespace.find(link.user, path, follow=False)
                if name in ruled
                else folder._replace(path=path, parent=link.inode, name=name, inode=inode, kind=kind)
            )

    def _selected(self, link: ShareLink, found: Resolved) -> Selected:
        name = found.name
        namespace = self._namespace
        if (
            found.kind is None
            and self._state.db.execute(
                "SELECT 1 FROM held WHERE parent = ? AND name = ?", (link.inode, name)
            ).fetchone()
        ):
            raise Refuse(Code.BUSY, f"{text_of(name)} is still being inspected; try again in a moment")
        if found.kind is None:
            raise Refuse(Code.NOT_FOUND, f"{text_of(name)} does not exist; it may have been moved or deleted")
        is_same_mount = found.rule.mount == namespace.view(link.user).rule(link.path).mount
        if found.kind not in (FILE, DIRECTORY) or not is_same_mount:
            raise Refuse(Code.INVALID, f"{text_of(name)} is a shared folder or a symbolic link; share it by itself")
        need(found.rights, rights_needed(SHARE, found))
        if self._records.is_temporary(found):
            raise Refuse(Code.INVALID, f"{text_of(name)}: {TEMPORARY}")
        content = namespace.content(found.inode)
        return Selected(name, found.inode, content[0] if content else 0)

    def _entries(self, link: ShareLink) -> list[Selected]:
        """Returns the files and folders that a message about the link names."""
        if link.kind == SHARE and self._records.is_private(link):
            return self._drafts.entries(link.inode)
        if link.details.selected:
            return self._records.selections.current(link.id, link.inode)
        return [Selected(name, link.inode, link.version) for name in link.path[-1:] if link.kind == SHARE]

    def mail(
        self, link: ShareLink, recipients: Sequence[Addressee], owner: Principal, selected: Sequence[Selected] = ()
    ) -> None:
        """Queues a message for each recipient, and stores those who are new with their tokens. Raises Refuse."""
        self._limits.take(self._limits.of_user(owner.uid), len(recipients))
        sender, reply_to = self._records.sender_of(link)
        shown = selected or self._entries(link)
        values = {
            "sender": sender,
            "reply_to": reply_to,
            "message": link.details.message,
            "count": len(shown),
            "entries": [self._described(entry) for entry in shown[:MAX_NAMED_IN_MAIL]],
            "max_bytes": link.details.max_bytes,
            "has_password": bool(link.password_hash),
            "needs_code": bool(link.emails),
        }
        if link.details.max_per_recipient:
            values["max_per_recipient"] = link.details.max_per_recipient
        for recipient in recipients:
            self._add_recipient(link, recipient, values, owner.member)

    def _described(self, entry: Selected) -> tuple[str, int | None]:
        content = self._namespace.content(entry.inode)
        return text_of(entry.name), content[1].size if content else None

    def _add_recipient(self, link: ShareLink, recipient: Addressee, values: dict[str, Any], member: str) -> None:
        if not 0 < len(recipient.token_hash) <= MAX_HASH_CHARS or self._records.by_token_hash(recipient.token_hash):
            raise Refuse(Code.EXISTS, "another link has this token; try again")
        self._limits.take(self._limits.of_address("link", recipient.email))
        number = self._outbox.add(
            MailMessage(
                f"link-{link.kind}",
                recipient.email,
                link.user,
                values,
                recipient.sealed,
                link.expires_ms,
                f"{_ABOUT}:{link.id}",
            ),
            member,
        )
        self._state.db.execute(
            "INSERT INTO link_recipients (link, email, token_hash, message, state, is_withdrawn, files, used_ms) "
            "VALUES (?1,?2,?3,?4,?5,0,0,0) ON CONFLICT (link, email) DO UPDATE SET message = ?4, state = ?5",
            (link.id, recipient.email, recipient.token_hash, number, WAITING),
        )

    def _obstacle(self, message: MailMessage) -> str:
        """Disabling an account that sends spam must also stop what it has queued."""
        link = self._records.get(int(message.about.partition(":")[2]))
        problem = link and self._records.owner_problem(link, self._state.now_ms)
        return f"the link is not sent while {problem}" if problem else ""

    def _mail_changed(self, message: MailMessage, state: str, _error: str) -> None:
        link = self._records.get(int(message.about.partition(":")[2]))
        state = {WAITING: WAITING, DONE: SENT}.get(state, FAILED)
        is_news = (
            link is not None
            and self._state.db.execute(
                "UPDATE link_recipients SET state = ?1 WHERE link = ?2 AND email = ?3 AND state != ?1",
                (state, link.id, message.to),
            ).rowcount
        )
        if link is not None and is_news and state == FAILED:
            self._notices.add(link, UNDELIVERED, message.to)

    def withdraw(self, command: ShareLinkWithdraw) -> dict[str, Any]:
        """Applies ShareLinkWithdraw."""
        link, owner = self._registry.managed(command.link, command.session, command.actor)
        row = self._state.db.execute(
            "SELECT message, is_withdrawn FROM link_recipients WHERE link = ? AND email = ?", (link.id, command.email)
        ).fetchone()
        if row is None:
            raise Refuse(Code.NOT_FOUND, f"link {link.id} was not sent to {clipped(command.email)}")
        if row[1]:
            return {"sessions": []}
        self._state.db.execute(
            "UPDATE link_recipients SET is_withdrawn = 1 WHERE link = ? AND email = ?", (link.id, command.email)
        )
        self._outbox.withdraw(row[0])
        self._registry.record_change(link, f"withdrawn from {command.email}", owner, command.actor)
        self._namespace.releases += self._identities.drop_uploads(link.source, command.email)
        sessions = self._identities.sessions_of(link.source, command.email)
        return {"sessions": self._sessions.end_each(sessions, "link withdrawn")}


def _limit_of(command: ShareLinkSend) -> int:
    return command.max_per_recipient if isinstance(command, ShareLinkSendLimited) else 0
