"""Limits the guesses of a link's password and codes in the whole cluster, and makes each code work only once.

Both limits are token buckets, stored as the time at which the bucket is full again. A node commits an attempt before it
checks a password, so more nodes or addresses do not give more attempts. A wrong guess also counts toward a ban of its
address. Anyone who has the token can use up the attempts, which delays only the visitors who have not unlocked the link
yet.

Mail is limited for each address of a link, and for all links of an owner together. From feature level 13, it is also
limited for each address across all links (mail/limits.py).
"""

from __future__ import annotations

import hmac
from typing import Any

from raftmft.core.command import RELEASE_0_4, Handlers
from raftmft.core.identity.brute_force import BruteForceProtection
from raftmft.core.links.commands import (
    ShareLinkCodeRedeem,
    ShareLinkCodeSend,
    ShareLinkTried,
    ShareLinkTry,
    ShareLinkWrongPassword,
)
from raftmft.core.links.records import ShareLink, ShareLinkRecords
from raftmft.core.mail.outbox import MailMessage
from raftmft.core.mail.wiring import MailDomain
from raftmft.core.outcome import Code
from raftmft.core.rules.events import FAILED
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context

MAX_GUESSES = 10
GUESS_EVERY_MS = 60_000
CODE_LIFETIME_MS = 600_000
CODE_EVERY_MS = 60_000
TEMPLATE = "link-code"
MAX_MAILS = 60
MAIL_EVERY_MS = 120_000
TOO_MANY_GUESSES = "too many wrong passwords or codes were tried for this link; try again in a minute"


def has_attempt(link: ShareLink, now_ms: int) -> bool:
    """Returns whether a password or code may be tried."""
    return link.guesses_ms - now_ms <= (MAX_GUESSES - 1) * GUESS_EVERY_MS


class Unlocking:
    """Applies the commands about passwords and codes."""

    def __init__(
        self, context: Context, records: ShareLinkRecords, brute_force: BruteForceProtection, mail: MailDomain
    ) -> None:
        self._state = context.state
        self._settings = context.settings
        self._records = records
        self._brute_force = brute_force
        self._mail = mail
        mail.outbox.observers[TEMPLATE] = self._mail_changed
        self.handlers: Handlers = {
            ShareLinkTry: self._try,
            ShareLinkTried: self._tried,
            ShareLinkWrongPassword: self._tried,
            ShareLinkCodeSend: self._send,
            ShareLinkCodeRedeem: self._redeem,
        }

    def may_mail(self, link: ShareLink, email: str, now_ms: int) -> bool:
        """Returns whether the address is one of the link's, and the limits allow a code to be sent to it."""
        is_recent = self._state.db.execute(
            "SELECT 1 FROM share_link_codes WHERE link = ? AND email = ? AND sent_ms > ?",
            (link.id, email, now_ms - CODE_EVERY_MS),
        ).fetchone()
        return (
            email in link.emails
            and not is_recent
            and not self._records.is_withdrawn(link.id, email)
            and self._mail_busy_ms(link.uid) - now_ms <= (MAX_MAILS - 1) * MAIL_EVERY_MS
        )

    def may_send(self, link: ShareLink, email: str, now_ms: int) -> bool:
        """Like `may_mail`, with the limits that ShareLinkCodeSend adds, so that a refused request needs no commit."""
        outbox = self._mail.outbox
        limits = self._mail.limits
        return self.may_mail(link, email, now_ms) and (
            self._settings.level < RELEASE_0_4
            or not (outbox.is_full or limits.wait_ms(limits.of_address(TEMPLATE, email), now_ms))
        )

    def _try(self, command: ShareLinkTry) -> dict[str, Any]:
        self._spend(self._with_attempt(command.link))
        return {}

    def _tried(self, command: ShareLinkTried) -> dict[str, Any]:
        link = self._records.usable(command.link)
        if command.is_correct:
            self._refund(link)
            self._record(link, command, f"link {link.id}: password accepted")
        else:
            self._wrong(link, command, "wrong password")
        return {}

    def issue(self, command: ShareLinkCodeSend) -> None:
        """Stores the hash of a code, if the limits allow one."""
        link = self._records.usable(command.link)
        db = self._state.db
        now_ms = self._state.access_ms
        if not self.may_mail(link, command.email, now_ms):
            raise Refuse(Code.LIMIT, "no code may be sent to this address now")
        db.execute(
            "INSERT OR REPLACE INTO share_link_codes VALUES (?,?,?,?)",
            (link.id, command.email, command.code_hash, now_ms),
        )
        db.execute(
            "INSERT OR REPLACE INTO share_link_mail VALUES (?,?)",
            (link.uid, max(now_ms, self._mail_busy_ms(link.uid)) + MAIL_EVERY_MS),
        )
        self._record(link, command, f"link {link.id}: code requested for {command.email}")

    def _send(self, command: ShareLinkCodeSend) -> dict[str, Any]:
        self.issue(command)
        self._mail.limits.take(self._mail.limits.of_address(TEMPLATE, command.email))
        link = self._records.usable(command.link)
        self._mail.outbox.add(
            MailMessage(
                TEMPLATE,
                command.email,
                link.user,
                {},
                command.sealed,
                self._state.access_ms + CODE_LIFETIME_MS,
                f"{TEMPLATE}:{link.id}",
            ),
            command.member,
        )
        return {}

    def _mail_changed(self, message: MailMessage, state: str, error: str) -> None:
        if state == FAILED and (link := self._records.get(int(message.about.partition(":")[2]))) is not None:
            self._records.record(link, f"refused: link {link.id}: no code was sent to {message.to}: {error}")

    def _redeem(self, command: ShareLinkCodeRedeem) -> dict[str, Any]:
        link = self._with_attempt(command.link)
        db = self._state.db
        row = db.execute(
            "SELECT code_hash FROM share_link_codes WHERE link = ? AND email = ? AND sent_ms > ? AND code_hash != ''",
            (link.id, command.email, self._state.access_ms - CODE_LIFETIME_MS),
        ).fetchone()
        if row is None or not hmac.compare_digest(row[0].encode(), command.code_hash.encode()):
            self._spend(link)
            self._wrong(
                link,
                command,
                f"wrong code for {command.email}"
                if command.email in link.emails
                else "code for an address that is not listed",
            )
            return {"is_correct": False}
        # The row stays, because it also limits the rate of mail.
        db.execute("UPDATE share_link_codes SET code_hash = '' WHERE link = ? AND email = ?", (link.id, command.email))
        self._record(link, command, f"link {link.id}: code accepted from {command.email}")
        return {"is_correct": True}

    def _with_attempt(self, number: int) -> ShareLink:
        link = self._records.usable(number)
        if not has_attempt(link, self._state.access_ms):
            raise Refuse(Code.LIMIT, TOO_MANY_GUESSES)
        return link

    def _spend(self, link: ShareLink) -> None:
        self._state.db.execute(
            "UPDATE share_links SET guesses_ms = ? WHERE id = ?",
            (max(link.guesses_ms, self._state.access_ms) + GUESS_EVERY_MS, link.id),
        )

    def _refund(self, link: ShareLink) -> None:
        self._state.db.execute(
            "UPDATE share_links SET guesses_ms = guesses_ms - ? WHERE id = ?", (GUESS_EVERY_MS, link.id)
        )

    def _wrong(self, link: ShareLink, command: ShareLinkTried | ShareLinkCodeRedeem, reason: str) -> None:
        self._record(link, command, f"refused: link {link.id}: {reason}")
        fingerprint = command.fingerprint if isinstance(command, ShareLinkWrongPassword) else b""
        self._brute_force.sweep()
        # No user name has a colon, so these guesses do not delay anybody's logins.
        if not self._brute_force.fail(command.address, link.source, fingerprint):
            self._refund(link)

    def _record(
        self, link: ShareLink, command: ShareLinkTried | ShareLinkCodeSend | ShareLinkCodeRedeem, outcome: str
    ) -> None:
        self._records.record(link, outcome, member=command.member, address=command.address)

    def _mail_busy_ms(self, uid: int) -> int:
        row = self._state.db.execute("SELECT busy_ms FROM share_link_mail WHERE uid = ?", (uid,)).fetchone()
        return int(row[0]) if row else 0
