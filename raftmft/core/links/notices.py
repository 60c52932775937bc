"""Tells the owner of a link by mail that files were downloaded or have arrived, or that a recipient got no mail.

A notice waits for a few seconds, and a link's next one for NEXT_AFTER_MS. Whatever happens meanwhile is added to it, so
a thousand files cause one or two messages. At the limit of the owner's address, a notice is delayed, and never dropped.
"""

from __future__ import annotations

from raftmft.core.identity.access.fields import EMAIL
from raftmft.core.identity.access.profiles import Profiles
from raftmft.core.links.records import ShareLink
from raftmft.core.mail.outbox import Message
from raftmft.core.mail.wiring import MailDomain
from raftmft.core.state import State

TEMPLATE = "link-notice"
DOWNLOADED, UPLOADED, UNDELIVERED = "downloaded", "uploaded", "undelivered"
FIRST_AFTER_MS, NEXT_AFTER_MS = 5000, 300_000
MAX_LISTED = 20


class Notices:
    """Queues and extends the notices of links."""

    def __init__(self, state: State, profiles: Profiles, mail: MailDomain) -> None:
        self._state, self._profiles, self._outbox, self._limits = state, profiles, mail.outbox, mail.limits

    def add(self, link: ShareLink, what: str, who: str, name: str = "", *, member: str = "") -> None:
        """Reports one fact about a link that has details, if its owner has an address. This never raises Refuse."""
        if not (address := self._profiles.of(link.user).own.get(EMAIL)):
            return
        db, now_ms = self._state.db, self._state.stamp_ms
        number, due_ms = db.execute("SELECT notice, notice_ms FROM link_details WHERE link = ?", (link.id,)).fetchone()
        # A notice that is due may be on its way, and would be sent again for each addition.
        if now_ms < due_ms and (notice := self._outbox.waiting(number)) is not None:
            facts = [*notice.values["facts"], [what, who, name]]
            more = notice.values["more"] + len(facts[MAX_LISTED:])
            self._outbox.replace(number, notice._replace(
                values={**notice.values, "facts": facts[:MAX_LISTED], "more": more}))
        elif not self._outbox.is_full:
            delay_ms = max(FIRST_AFTER_MS, min(NEXT_AFTER_MS, due_ms + NEXT_AFTER_MS - now_ms),
                           self._limits.reserve(self._limits.of_address(TEMPLATE, address)))
            values = {"link": link.id, "kind": link.kind, "facts": [[what, who, name]], "more": 0}
            number = self._outbox.add(Message(TEMPLATE, address, link.user, values), member, delay_ms)
            db.execute("UPDATE link_details SET notice = ?, notice_ms = ? WHERE link = ?",
                       (number, now_ms + delay_ms, link.id))
