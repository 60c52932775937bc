"""One attempt to send a queued message. delivery.py starts it, and commits its result."""

from __future__ import annotations

import json
from collections.abc import Callable

from raftmft.core.machine.state_machine import Machine
from raftmft.core.mail.outbox import SEALED_AS, MailMessage, concerns_only_user, message_of
from raftmft.core.rules.commands import EventProgress
from raftmft.core.rules.events import Event
from raftmft.errors import RaftmftError
from raftmft.features.mail.letter import LetterDraft
from raftmft.features.mail.mailer import Mailer, NotAccepted, site_of
from raftmft.features.mail.templates import TEMPLATES
from raftmft.node.egress.answers import sanitized
from raftmft.node.egress.errors import Failed
from raftmft.node.host.clock import now_ms
from raftmft.node.keys.vault import Sealer
from raftmft.node.runtime.epoch import Epoch

EXPIRED = "the message expired before it could be sent"
"""It is part of the stored format, and cannot be reworded."""


class MessageAttempt:
    """Has the interface of an attempt at a rule's action (attempt.py)."""

    input_step = 0

    def __init__(self, machine: Machine, epoch: Epoch, vault: Sealer, mailer: Mailer, event: Event) -> None:
        self._machine = machine
        self._vault = vault
        self._mailer = mailer
        self._event = event
        self._epoch = epoch
        self._message = message_of(event)
        self._cause = event.progress
        self.on_connected: Callable[[], None] = lambda: None
        self.label = f"mail {event.facts['detail']}"
        self.answer = ""

    @property
    def concerns_only_user(self) -> bool:
        """Whether the failure is no matter for administrators."""
        return concerns_only_user(self._message.template, self._cause)

    async def run(self) -> None:
        """Raises Failed or RaftmftError."""
        message = self._message
        error = self._event.error
        if 0 < message.expires_ms <= now_ms():
            raise Failed(error if error.startswith(EXPIRED) else f"{EXPIRED}{error and ': '}{error}", final=True)
        try:
            await self._send(message)
        except Failed as failure:
            cause = failure.cause if isinstance(failure, NotAccepted) else ""
            if cause != self._cause:
                try:
                    await self._epoch.value(EventProgress(self._event.id, self._event.turn, cause))
                    self._cause = cause
                except RaftmftError:
                    failure.final = False  # it must not fail with the wrong cause
            raise

    async def _send(self, message: MailMessage) -> None:
        if obstacle := self._machine.mail.outbox.obstacle(message):
            raise Failed(obstacle)
        if (template := TEMPLATES.get(message.template)) is None:
            raise Failed(f"this member's version cannot compose the message {message.template}; upgrade it")
        secret = self._vault.open(SEALED_AS, message.sealed).decode() if message.sealed else ""
        letter = template(LetterDraft(message.values, secret, message.expires_ms, site_of(self._machine)))
        # Mailboxes discard a second message with the same ID, so one that was replaced in the queue gets another.
        key = json.dumps([self._event.facts["key"], self._event.facts["time"], message.values], sort_keys=True)
        self.answer = sanitized(
            await self._mailer.send(
                message.template,
                letter,
                message.to,
                secret=secret,
                key=key + message.sealed.hex(),
                connected=self.on_connected,
            )
        )

    def sanitized(self, text: str) -> str:
        """Returns a text about this attempt for the audit log. The mailer has already removed the secrets."""
        return sanitized(text)
