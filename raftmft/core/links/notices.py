"""Tells the owner of a link by mail that files were downloaded or have arrived, or that a recipient got no mail.

A notice waits for a few seconds, and a link's next one for NEXT_AFTER_MS. Whatever happens meanwhile is added to it, so
a thousand files cause one or two messages. At the limit of the owner's address, one notice is delayed, and collects
the facts of all links, so that no user can fill the queue.
"""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_4
from raftmft.core.identity.access.fields import EMAIL
from raftmft.core.identity.access.profiles import Profiles
from raftmft.core.links.records import ShareLink
from raftmft.core.mail.outbox import MailMessage
from raftmft.core.mail.wiring import MailDomain
from raftmft.core.state import State

TEMPLATE = "link-notice"
DOWNLOADED = "downloaded"
UPLOADED = "uploaded"
REFUSED = "refused"
UNDELIVERED = "undelivered"
FIRST_AFTER_MS = 5000
NEXT_AFTER_MS = 300_000
MAX_LISTED = 20


class Notices:
    """Queues and extends the notices of links."""

    def __init__(self, state: State, profiles: Profiles, mail: MailDomain) -> None:
        self._state = state
        self._profiles = profiles
        self._outbox = mail.outbox
        self._limits = mail.limits

    def add(self, link: ShareLink, what: str, who: str, name: str = "", *, member: str = "") -> None:
        """Reports one fact about a link that has details, if its owner has an address. This never raises Refuse."""
        if not (address := self._profiles.of(link.user).own.get(EMAIL)):
            return
        db = self._state.db
        now_ms = self._state.stamp_ms
        fact = [what, who, name]
        limit = self._limits.of_address(TEMPLATE, address)
        number, due_ms = db.execute("SELECT notice, notice_ms FROM link_details WHERE link = ?", (link.id,)).fetchone()
        if self._extend(number, due_ms, link, address, fact):
            return
        latest = db.execute("SELECT notice, notice_ms FROM link_notices WHERE uid = ?", (link.uid,)).fetchone()
        if latest and self._limits.wait_ms(limit) and self._extend(latest[0], latest[1], link, address, fact):
            return
        if not self._outbox.is_full:
            delay_ms = max(
                FIRST_AFTER_MS, min(NEXT_AFTER_MS, due_ms + NEXT_AFTER_MS - now_ms), self._limits.reserve(limit)
            )
            values = {"link": link.id, "facts": [fact], "more": 0}
            number = self._outbox.add(MailMessage(TEMPLATE, address, link.user, values), member, delay_ms)
            db.execute(
                "UPDATE link_details SET notice = ?, notice_ms = ? WHERE link = ?", (number, now_ms + delay_ms, link.id)
            )
            db.execute("INSERT OR REPLACE INTO link_notices VALUES (?,?,?)", (link.uid, number, now_ms + delay_ms))

    def removing_user(self, uid: int) -> None:
        """Withdraws the latest notices of a user who is about to be removed, and who still has their links."""
        if self._profiles.catalog.level >= RELEASE_0_4:
            db = self._state.db
            for (number,) in db.execute(
                "SELECT notice FROM share_links JOIN link_details ON link = id WHERE uid = ?1 "
                "UNION SELECT notice FROM link_notices WHERE uid = ?1 ORDER BY 1",
                (uid,),
            ).fetchall():
                self._outbox.withdraw(number)
            db.execute("DELETE FROM link_notices WHERE uid = ?", (uid,))

    def _extend(self, number: int, due_ms: int, link: ShareLink, address: str, fact: list[str]) -> bool:
        """Adds a fact to a notice, and returns whether that was possible.

        A notice about several links has the link 0.
        """
        # A notice that is due may be on its way, and would be sent again for each addition.
        if self._state.stamp_ms >= due_ms or (notice := self._outbox.waiting(number)) is None or notice.to != address:
            return False
        values = notice.values
        what, who, _ = fact
        if not (what == DOWNLOADED and who and values["link"] == link.id and fact in values["facts"]):
            facts = [*values["facts"], fact]
            self._outbox.replace(
                number,
                notice._replace(
                    values={
                        "link": link.id if values["link"] == link.id else 0,
                        "facts": facts[:MAX_LISTED],
                        "more": values["more"] + len(facts[MAX_LISTED:]),
                    }
                ),
            )
        return True
