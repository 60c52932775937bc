"""Queues the cluster's own messages as events of the built-in rule MAIL (rules/store.py).

A message therefore has what every event has: an owner whose work another member takes over, retries, audit records,
`raftmft event`, and the pause after a restore. The built-in rule has no row in `rules`, so that a cluster without rules
keeps its fast paths for small files.

The state has only a template's name and values. The text is composed when it is sent (features/mail/templates/). A
token for the message's URL is sealed, and is erased with the values as soon as the mail server has accepted it.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable
from typing import Any, NamedTuple

from raftmft.core.outcome import Code
from raftmft.core.rules.events import DONE, FAILED, WAITING, Event
from raftmft.core.rules.store import MAIL, MAIL_RULE
from raftmft.core.rules.wiring import RulesDomain
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context

SEALED_AS = "secret of a message"
MAX_WAITING = 10_000

# The causes of an error that lie in the recipient's address. With ADDRESS, the server's reply was about that mailbox,
# and with NEEDS_UTF8, the server lacks SMTPUTF8. From feature level 14, the cause of a message's last error is the
# `progress` of its event.
ADDRESS = "address"
NEEDS_UTF8 = "utf8"

UNEXPLAINED = "unexplained"
"""The cause if the server refuses a recipient without a status, as Exim does for a typo and if it will not relay."""
MAX_UNEXPLAINED = 2
"""Up to this many different addresses in a row that are refused without a status are assumed to be typos."""
_UNEXPLAINED_SETTING = "mail_unexplained"
_ADDRESSED_BY_USERS = ("link-share", "link-request", "link-code")
_FACT = "message"


class MailMessage(NamedTuple):
    """One message to one address. `values` are JSON. `sealed` is a secret for the template, sealed as SEALED_AS.

    `user` is the account that it concerns. It is not sent after `expires_ms`, unless that is 0. `about` is "KIND:ID",
    and selects the observer that learns its state.
    """

    template: str
    to: str
    user: str
    values: dict[str, Any]
    sealed: bytes = b""
    expires_ms: int = 0
    about: str = ""


def message_of(event: Event) -> MailMessage:
    """Returns the message of an event of the rule MAIL that is not done."""
    stored = event.facts[_FACT]
    return MailMessage(**{**stored, "sealed": bytes.fromhex(stored["sealed"])})


def concerns_only_user(template: str, cause: str) -> bool:
    """Whether an error is due to an address that a user has typed. Administrators are not alerted to those."""
    return cause in (ADDRESS, NEEDS_UTF8) and template in _ADDRESSED_BY_USERS


class Outbox:
    """Queues, changes and withdraws messages. They are identified by the IDs of their events."""

    def __init__(self, context: Context, rules: RulesDomain) -> None:
        self._registry = rules.registry
        self._events = rules.events
        self._settings = context.settings
        self.observers: dict[str, Callable[[MailMessage, str, str], None]] = {}
        """For each kind of `about`: gets the message, its new state (or events.DROPPED), and the last error."""
        self.obstacles: dict[str, Callable[[MailMessage], str]] = {}
        """For each kind of `about`: see `obstacle`."""
        self.on_turn: Callable[[Event, MailMessage, str], None] = lambda event, message, state: None
        """Like an observer, for all messages."""
        self._events.on_built_in[MAIL] = self._changed

    @property
    def waiting_count(self) -> int:
        """The number of messages that are still going to be sent."""
        return self._registry.counts(MAIL)[WAITING]

    @property
    def is_full(self) -> bool:
        """Whether `add` would refuse a message."""
        return self.waiting_count >= MAX_WAITING

    def check_space(self) -> None:
        """Raises Refuse(LIMIT) if the queue is full."""
        if self.is_full:
            raise Refuse(Code.LIMIT, "too many messages are waiting for the mail server; tell an administrator")

    def add(self, message: MailMessage, member: str, delay_ms: int = 0) -> int:
        """Queues a message, which `member` should send. The caller checks the limits. Raises Refuse(LIMIT)."""
        self.check_space()
        facts = {
            **self._registry.facts(user=message.user),
            "detail": f"{message.template} to {message.to}",
            _FACT: _stored(message),
        }
        return self._events.add_built_in(MAIL_RULE, facts, member, delay_ms)

    def waiting(self, number: int) -> MailMessage | None:
        """Returns a message that is still going to be sent, or None."""
        event = self._event(number)
        return message_of(event) if event is not None and event.state == WAITING else None

    def obstacle(self, message: MailMessage) -> str:
        """Returns why a waiting message must not be sent at the moment, or ""."""
        check = self.obstacles.get(message.about.partition(":")[0])
        return check(message) if check else ""

    def replace(self, number: int, message: MailMessage) -> None:
        """Changes a waiting message. If it is being sent at this moment, the new one is sent as well."""
        if (event := self._event(number)) is not None and event.state == WAITING:
            self._events.restate(event, {**event.facts, _FACT: _stored(message)})

    def withdraw(self, number: int) -> None:
        """Deletes a message that is waiting or has failed, because it has become pointless. No observer is called."""
        if (event := self._event(number)) is not None and event.state != DONE:
            self._events.delete(event)

    def sweep(self) -> bool:
        """Deletes the messages that failed more than KEEP_FAILED_MS ago. Returns True if there may be more."""
        return self._events.sweep_built_in(MAIL_RULE)

    def _event(self, number: int) -> Event | None:
        event = self._events.get(number) if number else None
        return event if event is not None and event.rule == MAIL else None

    def _changed(self, event: Event, state: str, error: str) -> None:
        message = message_of(event)
        if observer := self.observers.get(message.about.partition(":")[0]):
            observer(message, state, error)
        self.on_turn(event, message, state)
        may_be_typo = message.template in _ADDRESSED_BY_USERS and self._count_unexplained(event, message.to, state)
        if state == FAILED and (may_be_typo or concerns_only_user(message.template, event.progress)):
            self.withdraw(event.id)
        elif state == DONE:
            self._events.restate(event, {name: fact for name, fact in event.facts.items() if name != _FACT})

    def _count_unexplained(self, event: Event, address: str, state: str) -> bool:
        """Records the result for an address that a user has typed, and returns whether to assume a typo."""
        refused = self._settings.get(_UNEXPLAINED_SETTING, "").split()
        if state == DONE and refused:
            self._settings.put(_UNEXPLAINED_SETTING, "")
        if (state, event.progress) != (FAILED, UNEXPLAINED):
            return False
        refused = sorted({*refused, str(zlib.crc32(address.encode()))})
        self._settings.put(_UNEXPLAINED_SETTING, " ".join(refused[: MAX_UNEXPLAINED + 1]))
        return len(refused) <= MAX_UNEXPLAINED


def _stored(message: MailMessage) -> dict[str, Any]:
    return {**message._asdict(), "sealed": message.sealed.hex()}
