"""Chooses the server for a message, logs in, and sends it."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any
from urllib.parse import urlsplit

import trio

from raftmft.core.machine.state_machine import Machine
from raftmft.core.mail.server import stored_server
from raftmft.core.options import LINK_MAIL_KEY, PUBLIC_URL_KEY, SITE_NAME_KEY
from raftmft.core.rules.destinations.mail import LINK_TEMPLATES
from raftmft.features.mail import model, render, smtp
from raftmft.features.mail.letter import Letter
from raftmft.features.mail.oauth import AccessTokens, token_url_of
from raftmft.features.mail.recipients import Recipients
from raftmft.features.mail.refresh_tokens import RefreshTokens
from raftmft.node.egress.errors import Failed, UntrustedCertificate
from raftmft.node.host.settings import Settings
from raftmft.node.keys.vault import Sealer
from raftmft.node.runtime.epoch import Epoch
from raftmft.text.display import clipped
from raftmft.text.mail_addresses import address_of

Options = Mapping[str, Any]
"""The settings of a server with its secrets, under the names of model.py."""
MAX_SEND_S = 60.0
NO_SERVER = "the cluster has no mail server; an administrator must set one with raftmft mail set"
NO_URL = f"mail cannot contain a link until an administrator sets the option {PUBLIC_URL_KEY}"
NO_RULE = f"the option {LINK_MAIL_KEY} names no rule with a mail action; an administrator must correct or unset it"
PAUSED = "the cluster is paused after a restore and sends no mail; run raftmft resume"


class NotAccepted(Failed):
    """The server has refused or deferred one message. For `cause`, see core/mail/outbox.py."""

    def __init__(self, server: str, recipients: Recipients) -> None:
        super().__init__(f"{server} {recipients.summary()}", final=bool(recipients.refused))
        self.cause = recipients.cause


def site_of(machine: Machine) -> str:
    """Returns the name under which the cluster appears in mail."""
    return str(
        machine.options.get(SITE_NAME_KEY) or urlsplit(machine.options.get(PUBLIC_URL_KEY)).hostname or "raftmft"
    )


class Mailer:
    """Sends mail from this member. It needs `epoch` to keep a rotated refresh token.

    The feature of rules sets `link_action`. It returns the options of the mail action that links.mail_rule selects, or
    None if there is none. They include the password only if it gets the vault.
    """

    def __init__(self, machine: Machine, vault: Sealer, settings: Settings, epoch: Epoch | None = None) -> None:
        self._machine = machine
        self._vault = vault
        self._settings = settings
        self._tokens = AccessTokens(machine, settings, RefreshTokens(machine, epoch, vault).exchange if epoch else None)
        self.link_action: Callable[[Sealer | None], Options | None] = lambda vault: None

    def obstacle(self, template: str, *, has_button: bool = True) -> str:
        """Returns why the messages of a template cannot be sent, or "" if they can."""
        try:
            self.server_for(template, with_secrets=False)
        except Failed as failure:
            return str(failure)
        return NO_URL if has_button and not self._machine.options.get(PUBLIC_URL_KEY) else ""

    def server_for(self, template: str, *, with_secrets: bool = True) -> Options:
        """Returns the server for the messages of a template. Raises Failed, and as Vault.open."""
        if not (template.startswith(LINK_TEMPLATES) and self._machine.options.get(LINK_MAIL_KEY)):
            return self.cluster_server(with_secrets=with_secrets)
        if (action := self.link_action(self._vault if with_secrets else None)) is None:
            raise Failed(NO_RULE)
        if not action["from"].isascii():
            action = {**action, "from": address_of(action["from"])}
        return action if action["server"] else self.cluster_server(action["from"], with_secrets=with_secrets)

    def cluster_server(self, sender: str = "", *, with_secrets: bool = True) -> Options:
        """Returns the cluster's server, optionally with another sender. Raises Failed, and as Vault.open."""
        if (stored := stored_server(self._machine.settings)) is None:
            raise Failed(NO_SERVER)
        spec = stored.spec
        return {
            **spec,
            **(model.secrets_of(stored, self._vault) if with_secrets else {}),
            "from": sender or spec["from"],
            "user": spec["user"] or (spec["from"] if token_url_of(spec) else ""),
        }

    async def send(
        self,
        template: str,
        letter: Letter,
        to: str,
        *,
        key: str = "",
        secret: str = "",
        connected: Callable[[], None] = lambda: None,
    ) -> str:
        """Sends a letter now, and returns the server's reply. Raises Failed or RaftmftError.

        Only a refusal of the recipient or the content is final. The same `key` gives the same Message-ID. The `secret`
        and the letter's code never appear in the reply or an error.
        """
        options = self.server_for(template)
        site = site_of(self._machine)
        if not (origin := self._machine.options.get(PUBLIC_URL_KEY)) and letter.button:
            raise Failed(NO_URL)
        message = render.with_headers(
            render.content_of(letter, site, origin),
            key or secrets.token_hex(16),
            clipped(render.plain(letter.subject), render.MAX_SUBJECT_CHARS),
            options["from"],
            [to],
            name=render.name_of(letter, site),
            reply_to=letter.reply_to,
        )
        recipients = Recipients([to], "", connected)
        with trio.move_on_after(MAX_SEND_S) as limit:
            await self.transmit(options, message, recipients, [secret, letter.code])
        if recipients.confirmation:
            return f"SMTP {recipients.confirmation}"
        if limit.cancelled_caught:
            raise Failed(
                f"{options['server']} did not finish within {MAX_SEND_S:.0f} s; check its port and encryption",
                unavailable=True,
            )
        raise NotAccepted(options["server"], recipients)

    async def transmit(
        self, options: Options, message: bytes, recipients: Recipients, tokens: Sequence[str] = ()
    ) -> None:
        """Like smtp.send, but its errors are never final, because an administrator can correct the settings."""
        if self._machine.settings.is_paused:
            raise Failed(PAUSED)
        try:
            await self._transmit(options, message, recipients, tokens)
        except UntrustedCertificate as failure:
            if "secrets" in options:  # only the cluster's server has that key
                text = failure.advising("give its CA with raftmft mail set --ca-file")
                raise Failed(text).caused_by(failure) from None
            raise

    async def _transmit(self, options: Options, message: bytes, recipients: Recipients, tokens: Sequence[str]) -> None:
        uses_oauth = bool(token_url_of(options))
        may_be_revoked = uses_oauth and bool(self._tokens.cached(options))
        try:
            access_token = await self._tokens.get(options) if uses_oauth else ""
        except Failed as failure:
            failure.unavailable = True
            raise
        server = replace(smtp.SmtpServer.of(options), access_token=access_token)
        try:
            await smtp.send(self._machine, self._settings, server, message, recipients, tokens=tokens, is_shared=True)
        except smtp.SessionRefused as refusal:
            if refusal.final or refusal.login_refused:
                self._tokens.forget(access_token)
            hint = "check the login and the sender, then run raftmft mail test" if refusal.final else "see its log"
            # After the refusal of a cached token, the next probe follows promptly with a new one.
            raise Failed(
                f"{refusal}; {hint}", unavailable=True, login_refused=refusal.login_refused and not may_be_revoked
            ) from None
