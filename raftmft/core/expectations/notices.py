"""Mails new and resolved misses to the addresses in an expectation's `notify`. Requires feature level 15.

The news for one address collects in its row of `miss_notices`, across all expectations. ExpectationsTick turns the row
into one message once the previous message has left the outbox, and the limit of the address allows another. A common
deadline, or an outage of the cluster or the mail server, therefore causes a few summaries instead of a flood. A queued
message never changes, so an addition cannot cause it to be sent twice.
"""

from __future__ import annotations

import json

from raftmft.core.command import RELEASE_0_6
from raftmft.core.expectations.store import ExpectationStore
from raftmft.core.mail.limits import HOUR_MS
from raftmft.core.mail.outbox import MAX_WAITING, MailMessage
from raftmft.core.mail.wiring import MailDomain
from raftmft.core.rules.registry import Facts
from raftmft.core.wiring import Context
from raftmft.text.mail_addresses import is_address

TEMPLATE = "expected-files"
GATHER_MS = 2000
MAX_LISTED = 20
"""The most misses of each trigger that a message describes. It only counts the others."""
MAX_QUEUED = 100
"""The most messages that one ExpectationsTick queues."""
_NO_NEWS = "{}"


class MissNotices:
    """Collects and queues the messages. Their values are {trigger: {"count": int, "listed": [facts]}}."""

    def __init__(self, context: Context, store: ExpectationStore, mail: MailDomain) -> None:
        self._state = context.state
        self._settings = context.settings
        self._store = store
        self._mail = mail

    @property
    def exist(self) -> bool:
        """Whether ExpectationsTick has work now, or will have some."""
        return self._settings.level >= RELEASE_0_6 and bool(self._store.rows("SELECT 1 FROM miss_notices LIMIT 1"))

    def due(self, now_ms: int) -> list[tuple[str, str]]:
        """Returns the address and news of up to MAX_QUEUED rows that are waiting for ExpectationsTick."""
        # The other half of the outbox is left for invitations and password resets.
        if not self.exist or self._mail.outbox.waiting_count >= MAX_WAITING // 2:
            return []
        return self._store.rows(  # a time that is hours ahead means that the clock was set back
            "SELECT address, news FROM miss_notices WHERE due_ms NOT BETWEEN ? AND ? AND NOT EXISTS "
            "(SELECT 1 FROM events WHERE id = message AND state = 'waiting') ORDER BY address LIMIT ?",
            now_ms + 1,
            now_ms + 2 * HOUR_MS,
            MAX_QUEUED,
        )

    # --- apply ---------------------------------------------------------------------------------------------------
    def add(self, name: str, trigger: str, facts: Facts) -> None:
        """Adds a new or resolved miss of the expectation `name` to the news of its addresses."""
        expectation = self._store.get(name) if self._settings.level >= RELEASE_0_6 else None
        addresses = expectation.spec.get("notify") if expectation else None
        for address in addresses if isinstance(addresses, list) else ():
            if not isinstance(address, str) or not is_address(address):
                continue
            self._state.db.execute(
                "INSERT OR IGNORE INTO miss_notices VALUES (?,?,?,0)",
                (address, _NO_NEWS, self._state.stamp_ms + GATHER_MS),
            )
            news = json.loads(self._store.rows("SELECT news FROM miss_notices WHERE address = ?", address)[0][0])
            part = news.setdefault(trigger, {"count": 0, "listed": []})
            part["count"] += 1
            if len(part["listed"]) < MAX_LISTED:
                part["listed"].append({fact: facts[fact] for fact in ("name", "user", "detail")})
            self._state.db.execute("UPDATE miss_notices SET news = ? WHERE address = ?", (json.dumps(news), address))

    def queue_due(self) -> int:
        """Queues the messages that are due, and returns the number of rows that it has handled."""
        db = self._state.db
        limits = self._mail.limits
        rows = self.due(self._state.stamp_ms)
        for address, news in rows:
            # Addresses that differ in a tag, such as edi+acme@, must not wait for each other.
            limit = limits.of_address(f"{TEMPLATE} {address}", address)
            if news == _NO_NEWS:
                db.execute("DELETE FROM miss_notices WHERE address = ?", (address,))
            elif wait_ms := limits.wait_ms(limit):
                due_ms = self._state.stamp_ms + min(wait_ms, HOUR_MS)
                db.execute("UPDATE miss_notices SET due_ms = ? WHERE address = ?", (due_ms, address))
            else:
                limits.take(limit)
                number = self._mail.outbox.add(MailMessage(TEMPLATE, address, "", json.loads(news)), member="")
                db.execute(
                    "UPDATE miss_notices SET news = ?, message = ? WHERE address = ?", (_NO_NEWS, number, address)
                )
        return len(rows)
