"""Connects a sent message to the event that awaits its asynchronous MDN (rules/waits.py).

The MDN's verdict and the beginning of the wait can be committed in either order. The second one settles the event.
"""

from __future__ import annotations

from typing import Any

from raftmft.core.as2.commands import As2Await, As2MdnIgnored
from raftmft.core.as2.messages import AWAITING, DELIVERED, FAILED, MESSAGE_LABEL, SENDING, As2Message, MessageStore
from raftmft.core.command import Handlers
from raftmft.core.outcome import Code
from raftmft.core.rules.event import Wait
from raftmft.core.rules.wiring import RulesDomain
from raftmft.core.state import Refuse


class AwaitedMdns:
    """Applies As2Await and As2MdnIgnored."""

    def __init__(self, rules: RulesDomain, messages: MessageStore) -> None:
        self._events = rules.events
        self._waits = rules.waits
        self._messages = messages
        self._waits.on_timeout = self._timed_out
        self.handlers: Handlers = {As2Await: self._await, As2MdnIgnored: self._ignored}

    def settle(self, message: As2Message) -> None:
        """Completes or fails the step that awaits a message's verdict, if there are both."""
        if (event := self._waits.find(message.event, message.id)) is None:
            return
        detail = message.explanation if self._messages.has_outcomes else message.detail
        if message.state in DELIVERED:
            self._waits.complete(event, f"{event.wait.text} has arrived" + (detail and f": {detail}"))
        elif message.state == FAILED:
            self._waits.fail(event, f"AS2 partner {message.partner}: {detail}")

    def _await(self, command: As2Await) -> dict[str, Any]:
        event = self._events.in_turn(command.event, command.turn)
        if (message := self._messages.get(command.message)) is None or message.event != event.id:
            raise Refuse(Code.NOT_FOUND, f"event {event.id} has no AS2 message {command.message}")
        if message.state == SENDING:
            message = self._messages.set_state(message, AWAITING)
        text = f"the receipt (MDN) of {message.partner} for {MESSAGE_LABEL}{message.id}"
        self._waits.begin(event, Wait(message.id, text, command.action, command.result), command.timeout_ms)
        self.settle(message)
        return {}

    def _ignored(self, command: As2MdnIgnored) -> dict[str, Any]:
        if (event := self._waits.find(command.event, command.message)) is not None and not event.error:
            self._waits.remark(event, f"a receipt was ignored: {command.reason}")
        return {}

    def _timed_out(self, number: int, error: str) -> str:
        if (message := self._messages.get(number)) is not None:
            message = self._messages.set_state(message, FAILED, error)
        return message.explanation if message and self._messages.has_outcomes else error
