"""Lets the owner change the expiry, the recipients and their download limit of a link. Requires feature level 14.

Only the hash of a token is stored, so each message has a new token. Those of a recipient's earlier messages keep
working, unless the link was withdrawn from the recipient in between: a leaked message is one reason for that.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.core.command import Handlers
from raftmft.core.identity.access.permissions import Principal, reader
from raftmft.core.links.commands import Addressee, ShareLinkExtend, ShareLinkLimit, ShareLinkMail, ShareLinkWithdraw
from raftmft.core.links.recipient_limits import check_limit, limit_text
from raftmft.core.links.records import DAY_MS, ShareLink, ShareLinkRecords
from raftmft.core.links.registry import MAX_EMAILS, ShareLinkRegistry
from raftmft.core.links.sending import Sending
from raftmft.core.mail.outbox import Outbox
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped, counted

MAX_WITH_WITHDRAWN = 2 * MAX_EMAILS
MAX_RESENT = 100
"""Limits the additional tokens of one link."""


class ShareLinkChanges:
    """Applies ShareLinkExtend, ShareLinkMail and ShareLinkLimit."""

    def __init__(
        self, state: State, records: ShareLinkRecords, registry: ShareLinkRegistry, sending: Sending, outbox: Outbox
    ) -> None:
        self._state = state
        self._records = records
        self._registry = registry
        self._sending = sending
        self._outbox = outbox
        self.handlers: Handlers = {
            ShareLinkExtend: self._extend,
            ShareLinkMail: self._send,
            ShareLinkLimit: self._limit,
        }

    def _extend(self, command: ShareLinkExtend) -> dict[str, Any]:
        link, owner = self._own(command.link, command.session)
        db = self._state.db
        expires_ms = command.expires_ms
        max_age_ms = self._records.max_age_ms
        if expires_ms > link.created_ms + max_age_ms:
            raise Refuse(
                Code.INVALID,
                f"a link works for at most {counted(max_age_ms // DAY_MS, 'day')}, so this one "
                f"must expire by {iso(link.created_ms + max_age_ms)}; create a new link instead",
            )
        if expires_ms < link.expires_ms:
            raise Refuse(Code.INVALID, f"the link already works until {iso(link.expires_ms)}; choose a later time")
        if expires_ms == link.expires_ms:
            return {}
        db.execute("UPDATE share_links SET expires_ms = ? WHERE id = ?", (expires_ms, link.id))
        db.execute("UPDATE sendings SET delete_ms = ? WHERE link = ?", (expires_ms, link.id))
        for (number,) in db.execute("SELECT message FROM link_recipients WHERE link = ?", (link.id,)).fetchall():
            if (message := self._outbox.waiting(number)) is not None:
                self._outbox.replace(number, message._replace(expires_ms=expires_ms))
        self._registry.record_change(link, f"extended from {iso(link.expires_ms)} to {iso(expires_ms)}", owner, "")
        return {}

    def _send(self, command: ShareLinkMail) -> dict[str, Any]:
        link, owner = self._own(command.link, command.session)
        if not command.recipients:
            raise Refuse(Code.INVALID, "recipients is empty; give at least one address")
        value = (
            self._sending.withdraw(ShareLinkWithdraw(link.id, command.replaces, owner.session))
            if command.replaces
            else {"sessions": []}
        )
        if command.is_resend:
            for recipient in command.recipients:
                self._resend(link, recipient, owner)
        else:
            self._add(link, command.recipients, owner)
        return value

    def _resend(self, link: ShareLink, recipient: Addressee, owner: Principal) -> None:
        email = recipient.email
        if email not in self._current_recipients(link):
            raise Refuse(
                Code.NOT_FOUND,
                f"link {link.id} was not sent to {clipped(email)}, or was withdrawn; add the address as a recipient",
            )
        (resent,) = self._state.db.execute("SELECT count(*) FROM link_tokens WHERE link = ?", (link.id,)).fetchone()
        if resent >= MAX_RESENT:
            raise Refuse(Code.LIMIT, f"a link can be sent again at most {MAX_RESENT} times; create a new link")
        self._mail(link, [recipient], owner)
        self._state.db.execute("INSERT INTO link_tokens VALUES (?,?,?)", (recipient.token_hash, link.id, email))
        renewal = " with a renewed download limit" if link.details.max_per_recipient else ""
        self._registry.record_change(link, f"sent again to {email}{renewal}", owner, "")

    def _add(self, link: ShareLink, recipients: Sequence[Addressee], owner: Principal) -> None:
        db = self._state.db
        added = [recipient.email for recipient in recipients]
        current = self._current_recipients(link)
        if known := next((email for email in added if email in current), ""):
            raise Refuse(Code.CONFLICT, f"{known} is already a recipient; resend the link instead")
        self._sending.check_recipients([*current, *added])
        if len({*added, *(one.email for one in self._records.recipients(link.id))}) > MAX_WITH_WITHDRAWN:
            raise Refuse(
                Code.LIMIT,
                f"a link can have at most {MAX_WITH_WITHDRAWN} recipients, including withdrawn ones; create a new link",
            )
        if link.emails:
            self._allow_codes(link, added)
        self._mail(link, recipients, owner)
        for recipient in recipients:  # the tokens from before a withdrawal stay invalid
            db.execute("DELETE FROM link_tokens WHERE link = ? AND email = ?", (link.id, recipient.email))
            db.execute(
                "UPDATE link_recipients SET is_withdrawn = 0, token_hash = ? WHERE link = ? AND email = ?",
                (recipient.token_hash, link.id, recipient.email),
            )
            self._registry.record_change(link, f"sent to {recipient.email}", owner, "")

    def _limit(self, command: ShareLinkLimit) -> dict[str, Any]:
        link, owner = self._own(command.link, command.session)
        most = command.max_per_recipient
        check_limit(most, link.kind, has_addresses=bool(link.emails or self._current_recipients(link)))
        self._state.db.execute("UPDATE link_details SET max_per_recipient = ? WHERE link = ?", (most, link.id))
        self._registry.record_change(link, f"changed to {limit_text(most)}", owner, "")
        return {}

    def _own(self, number: int, session: int) -> tuple[ShareLink, Principal]:
        """Returns an unexpired link and its owner, and gives the link a row of details if it has none."""
        owner = reader(self._state, session)
        link = self._records.get(number)
        if link is None or link.uid != owner.uid or link.expires_ms <= self._state.now_ms:
            raise Refuse(Code.NOT_FOUND, f"link {number} does not exist or has ended; create a new link")
        if problem := self._records.owner_problem(link, self._state.now_ms):
            raise Refuse(Code.PERMISSION, f"{problem}; ask an administrator")
        self._records.add_details(link.id, link.details)
        return link, owner

    def _current_recipients(self, link: ShareLink) -> list[str]:
        return [one.email for one in self._records.recipients(link.id) if not one.is_withdrawn]

    def _allow_codes(self, link: ShareLink, added: list[str]) -> None:
        emails = {*added, *(email for email in link.emails if not self._records.is_withdrawn(link.id, email))}
        if len(emails) > MAX_EMAILS:
            raise Refuse(Code.INVALID, f"at most {MAX_EMAILS} addresses can get the codes of a link; create a new link")
        self._state.db.execute("UPDATE share_links SET emails = ? WHERE id = ?", (" ".join(sorted(emails)), link.id))

    def _mail(self, link: ShareLink, recipients: Sequence[Addressee], owner: Principal) -> None:
        """Queues messages in place of those that are waiting or have failed, and renews the download limits."""
        if problem := self._records.status(link, self._state.now_ms):
            raise Refuse(Code.CONFLICT, f"the link would not work, because {problem}; fix that, or create a new link")
        db = self._state.db
        keys = [(link.id, recipient.email) for recipient in recipients]
        for key in keys:
            if row := db.execute("SELECT message FROM link_recipients WHERE link = ? AND email = ?", key).fetchone():
                self._outbox.withdraw(row[0])
        self._sending.mail(link, recipients, owner)
        db.executemany("UPDATE link_recipients SET renewed = renewed + 1 WHERE link = ? AND email = ?", keys)
