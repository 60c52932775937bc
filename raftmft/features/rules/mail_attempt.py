"""One attempt to send a queued message. delivery.py starts it, and commits its result."""

from __future__ import annotations

import json

from raftmft.core.machine.state_machine import Machine
from raftmft.core.mail.outbox import SEALED_AS, message_of
from raftmft.core.rules.events import Event
from raftmft.features.mail.letter import Draft
from raftmft.features.mail.mailer import Mailer, site_of
from raftmft.features.mail.templates import TEMPLATES
from raftmft.node.egress.answers import sanitized
from raftmft.node.egress.errors import Failed
from raftmft.node.host.clock import now_ms
from raftmft.node.keys.vault import Sealer

EXPIRED = "the message expired before it could be sent"


class MessageAttempt:
    """Has the interface of an attempt at a rule's action (attempt.py)."""

    input_step = 0

    def __init__(self, machine: Machine, vault: Sealer, mailer: Mailer, event: Event) -> None:
        self._machine, self._vault, self._mailer, self._event = machine, vault, mailer, event
        self._message = message_of(event)
        self.label, self.answer = f"mail {event.facts['detail']}", ""

    async def run(self) -> None:
        """Raises Failed or RaftmftError."""
        message, error = self._message, self._event.error
        if 0 < message.expires_ms <= now_ms():
            raise Failed(error if error.startswith(EXPIRED) else f"{EXPIRED}{error and ': '}{error}", final=True)
        if obstacle := self._machine.mail.outbox.obstacle(message):
            raise Failed(obstacle)
        if (template := TEMPLATES.get(message.template)) is None:
            raise Failed(f"this member's version cannot compose the message {message.template}; upgrade it")
        secret = self._vault.open(SEALED_AS, message.sealed).decode() if message.sealed else ""
        letter = template(Draft(message.values, secret, message.expires_ms, site_of(self._machine)))
        # Mailboxes discard a second message with the same ID, so one that was replaced in the queue gets another.
        key = json.dumps([self._event.facts["key"], self._event.facts["time"], message.values], sort_keys=True)
        self.answer = sanitized(await self._mailer.send(message.template, letter, message.to,
                                                        key=key + message.sealed.hex(), secret=secret))

    def sanitized(self, text: str) -> str:
        """Returns a text about this attempt for the audit log. The mailer has already removed the secrets."""
        return sanitized(text)
