"""Tells the owner of a link why the mail server has not accepted a message. Requires feature level 14.

The owner never sees the server's reply, which may name internal hosts and accounts.
"""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_5
from raftmft.core.links import unlocking
from raftmft.core.links.history import LINK_ENDED
from raftmft.core.links.notices import UNDELIVERED, Notices
from raftmft.core.links.records import ShareLinkRecords
from raftmft.core.mail.outbox import ADDRESS, NEEDS_UTF8, UNEXPLAINED, MailMessage, Outbox
from raftmft.core.rules.events import FAILED, WAITING, Event
from raftmft.core.wiring import Context

_OF_CAUSE = {
    (WAITING, ADDRESS): "The mail server does not accept this address at the moment. It will be tried again.",
    (FAILED, ADDRESS): "The mail server has refused this address. Check it, and tell an administrator if it is right.",
    (FAILED, UNEXPLAINED): "The mail server has refused the message. The cause may be the address or the server's "
    "settings, so tell an administrator if the address is right.",
    (FAILED, LINK_ENDED): "The link ended before the mail server had accepted the latest message.",
    (FAILED, NEEDS_UTF8): "The mail server does not support international characters before the @. Ask the recipient "
    "for another address.",
}
_OTHERWISE = {
    WAITING: "The mail server has not accepted the message yet. It will be tried again.",
    FAILED: "The message was not sent. An administrator can look up the reason.",
}


class MailProblems:
    """Keeps the cause of each recipient's last error, because it outlives the message's event."""

    def __init__(self, context: Context, records: ShareLinkRecords, outbox: Outbox, notices: Notices) -> None:
        self._state = context.state
        self._settings = context.settings
        self._records = records
        self._notices = notices
        outbox.on_turn = self._attempted

    def of(self, link: int, email: str) -> str:
        """Returns a sentence about a recipient's message, or "" if it has no problem."""
        row = (
            self._settings.level >= RELEASE_0_5
            and self._state.db.execute(
                "SELECT r.state, mail_problem FROM link_recipients r LEFT JOIN events ON id = message "
                "LEFT JOIN destinations ON name = destination WHERE link = ? AND email = ? AND NOT is_withdrawn "
                "AND (r.state = 'failed' OR attempts OR failures)",
                (link, email),
            ).fetchone()
        )
        return _OF_CAUSE.get(row, _OTHERWISE.get(row[0], "")) if row else ""

    def _attempted(self, event: Event, message: MailMessage, state: str) -> None:
        db = self._state.db
        kind, _, number = message.about.partition(":")
        if self._settings.level < RELEASE_0_5 or not number.isdecimal():
            return
        db.execute(
            "UPDATE link_recipients SET mail_problem = ? WHERE link = ? AND email = ? AND message = ?",
            (event.progress, number, message.to, event.id),
        )
        if (
            kind == unlocking.TEMPLATE
            and state == FAILED
            and event.progress
            and (link := self._records.get(int(number)))
        ):
            self._records.add_details(link.id, link.details)
            self._notices.add(link, UNDELIVERED, message.to)
