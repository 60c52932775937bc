"""Queues our asynchronous MDNs as events of the built-in rule MDN (rules/store.py).

They therefore have takeover, retries, `raftmft event` and the pause after a restore. Each partner is a destination of
its own. An event has the signed MDN until it is done, but no URL: each attempt uses the partner's current `mdn_url`.
"""

from __future__ import annotations

import base64
from typing import Any

from raftmft.core.as2.commands import As2MdnQueue
from raftmft.core.command import Handlers
from raftmft.core.outcome import Code
from raftmft.core.rules.destinations.names import MDN_URL
from raftmft.core.rules.events import DONE, WAITING, Event
from raftmft.core.rules.store import MDN, MDN_RULE
from raftmft.core.rules.wiring import RulesDomain
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.text.display import clipped

MAX_WAITING = 10_000
"""For each partner."""


def mdn_of(event: Event) -> bytes:
    """Returns the MDN of an event that is not done, as a MIME file."""
    return base64.b64decode(event.facts["mdn"])


class MdnOutbox:
    """Queues the MDNs."""

    def __init__(self, context: Context, rules: RulesDomain) -> None:
        self._registry = rules.registry
        self._events = rules.events
        self._events.on_built_in[MDN] = self._changed
        self.handlers: Handlers = {As2MdnQueue: self._queue}

    def add(self, partner: str, message_id: str, mdn: bytes, member: str) -> None:
        """Queues an MDN, which `member` should send. Raises Refuse(LIMIT)."""
        if (
            self._registry.counts(MDN)[WAITING] >= MAX_WAITING
            and self._events.destinations.waiting(MDN_URL + partner, MAX_WAITING) >= MAX_WAITING
        ):
            raise Refuse(
                Code.LIMIT,
                f"{MAX_WAITING} receipts (MDNs) are waiting for the {MDN_URL}{partner}; see "
                f"raftmft event list --rule {MDN}",
            )
        facts = {
            **self._registry.facts(),
            "detail": f"for {clipped(message_id, 200)} to {partner}",
            "partner": partner,
            "mdn": base64.b64encode(mdn).decode(),
        }
        self._events.add_built_in(MDN_RULE, facts, member)

    def sweep(self) -> bool:
        """Deletes the MDNs that failed long ago. Returns True if there may be more."""
        return self._events.sweep_built_in(MDN_RULE)

    def _queue(self, command: As2MdnQueue) -> dict[str, Any]:
        self.add(command.partner, command.message_id, command.mdn, command.member)
        return {}

    def _changed(self, event: Event, state: str, _error: str) -> None:
        if state == DONE:
            self._events.restate(event, event.facts | {"mdn": ""})
