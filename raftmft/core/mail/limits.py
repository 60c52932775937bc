"""Limits the mail that users and anonymous clients can cause, in the whole cluster.

Each limit is a token bucket, stored as the time at which it is full again. Each purpose has its own buckets, so that a
flood of password resets cannot keep an invitation or a colleague's files from the same address.
"""

from __future__ import annotations

from typing import NamedTuple

from raftmft.core.options import MAIL_ADDRESS_KEY, MAIL_USER_KEY
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.text.ages import age_text
from raftmft.text.mail_addresses import mailbox_of

HOUR_MS = 3_600_000
EXPIRE_AT_ONCE = 500


class Limit(NamedTuple):
    """Allows `most` messages at once, and as many in each `period_ms`. `refusal` says what was exceeded."""

    key: str
    most: int
    period_ms: int
    refusal: str

    @property
    def step_ms(self) -> int:
        """The time after which one more message is allowed."""
        return max(1, self.period_ms // self.most)


class MailLimits:
    """The buckets. Only those that are not full have a row."""

    def __init__(self, context: Context) -> None:
        self._state = context.state
        self._options = context.options

    def of_user(self, uid: int) -> Limit:
        """Returns the limit on the messages that a user sends to other people."""
        most = self._options.get(MAIL_USER_KEY)
        return Limit(f"user {uid}", most, 24 * HOUR_MS, f"you can send mail to {most} recipients a day")

    def of_address(self, purpose: str, address: str, most: int = 0) -> Limit:
        """Returns the limit on the messages of one purpose to an address. `most` can only lower the option's value."""
        allowed = self._options.get(MAIL_ADDRESS_KEY)
        return Limit(
            f"{purpose} {mailbox_of(address)}",
            min(most or allowed, allowed),
            HOUR_MS,
            f"too many messages were sent to {address}",
        )

    def wait_ms(self, limit: Limit, now_ms: int = 0, count: int = 1) -> int:
        """Returns how long it takes until the limit allows `count` messages, or 0 if it does."""
        busy_ms = max(0, self._full_ms(limit) - max(now_ms, self._state.access_ms))
        return max(0, busy_ms - (limit.most - count) * limit.step_ms)

    def take(self, limit: Limit, count: int = 1) -> None:
        """Counts messages. Raises Refuse(LIMIT) if the limit does not allow them."""
        self.check(limit, count)
        self.reserve(limit, count)

    def check(self, limit: Limit, count: int = 1) -> None:
        """Like `take`, but counts nothing."""
        if count > limit.most:
            raise Refuse(Code.LIMIT, limit.refusal)
        if wait_ms := self.wait_ms(limit, count=count):
            raise Refuse(Code.LIMIT, f"{limit.refusal}; try again in {age_text(wait_ms // 1000 + 1)}")

    def reserve(self, limit: Limit, count: int = 1) -> int:
        """Counts messages even beyond the limit, and returns the time for which they must then be delayed."""
        wait_ms = self.wait_ms(limit, count=count)
        self._state.db.execute(
            "INSERT OR REPLACE INTO mail_limits VALUES (?,?)",
            (limit.key, max(self._full_ms(limit), self._state.access_ms) + count * limit.step_ms),
        )
        return wait_ms

    def sweep(self) -> bool:
        """Deletes the rows of full buckets. Returns True if there may be more."""
        return (
            EXPIRE_AT_ONCE
            == self._state.db.execute(
                "DELETE FROM mail_limits WHERE key IN (SELECT key FROM mail_limits WHERE full_ms <= ? "
                "ORDER BY full_ms, key LIMIT ?)",
                (self._state.access_ms, EXPIRE_AT_ONCE),
            ).rowcount
        )

    def _full_ms(self, limit: Limit) -> int:
        row = self._state.db.execute("SELECT full_ms FROM mail_limits WHERE key = ?", (limit.key,)).fetchone()
        return int(row[0]) if row else 0
