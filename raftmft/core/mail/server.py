"""Stores the cluster's mail server. Only the node interprets its settings (features/mail/)."""

from __future__ import annotations

import json
from typing import Any, NamedTuple

from raftmft.core.command import Handlers
from raftmft.core.mail.commands import MailServerSet, MailTokenLease, MailTokenRelease
from raftmft.core.outcome import Code
from raftmft.core.rules.destinations.mail import SERVER_SETTING
from raftmft.core.rules.events import Events
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.text.display import clipped

_SPEC = SERVER_SETTING
_SEALED = "sealed_mail_server"
_ROTATED = "sealed_mail_token"
_HOLDER = "mail_token_holder"
_LEASED_AT = "mail_token_leased_ms"
LEASE_MS = 60_000


class StoredServer(NamedTuple):
    """The settings of the mail server, and its sealed secrets."""

    spec: dict[str, Any]
    sealed: bytes


def stored_server(settings: ClusterSettings) -> StoredServer | None:
    """Returns the cluster's mail server, or None if it has none."""
    spec = settings.get(_SPEC, "")
    return StoredServer(json.loads(spec), settings.get(_SEALED, b"")) if spec else None


def rotated_token(settings: ClusterSettings) -> bytes:
    """Returns the newest refresh token that a provider has issued, sealed (features/mail/refresh_tokens.py), or b""."""
    return settings.get(_ROTATED, b"")


class MailServerStore:
    """Applies MailServerSet. New settings may end an outage, so the waiting messages are retried."""

    def __init__(self, context: Context, events: Events) -> None:
        self._settings = context.settings
        self._audit = context.audit
        self._events = events
        self._state = context.state
        self.handlers: Handlers = {
            MailServerSet: self._set,
            MailTokenLease: self._lease,
            MailTokenRelease: self._release,
        }

    def _lease(self, command: MailTokenLease) -> dict[str, Any]:
        settings = self._settings
        now_ms = self._state.stamp_ms
        has_expired = abs(now_ms - settings.get(_LEASED_AT, 0)) >= LEASE_MS  # also if the clocks were set back
        if granted := has_expired or settings.get(_HOLDER, "") in ("", command.holder):
            settings.put(_HOLDER, command.holder)
            settings.put(_LEASED_AT, now_ms)
        return {"granted": granted}

    def _release(self, command: MailTokenRelease) -> dict[str, Any]:
        """A token that arrives after its lease has ended is still kept, unless another has been stored since."""
        settings = self._settings
        if is_holder := settings.get(_HOLDER, "") == command.holder:
            settings.put(_HOLDER, "")
        if command.after and self._uses_refresh_token() and (is_holder or rotated_token(settings) == command.before):
            settings.put(_ROTATED, command.after)
        return {}

    def _uses_refresh_token(self) -> bool:
        stored = stored_server(self._settings)
        return stored is not None and "refresh_token" in stored.spec.get("secrets", ())

    def _set(self, command: MailServerSet) -> dict[str, Any]:
        try:
            what = f"set {clipped(json.loads(command.spec)['server'])}" if command.spec else "remove"
        except ValueError, TypeError, KeyError, AttributeError:
            raise Refuse(Code.INVALID, "these are not the settings of a mail server") from None
        self._settings.put(_SPEC, command.spec)
        self._settings.put(_SEALED, command.sealed if command.spec else b"")
        if rotated_token(self._settings) and not self._uses_refresh_token():
            self._settings.put(_ROTATED, b"")
        self._audit.admin(f"mail {what}", actor=command.actor)
        if command.spec:
            self._events.hasten_mail()
        return {}
