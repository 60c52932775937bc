"""The SMTP client, for the cluster's own messages and for the actions of rules."""

from __future__ import annotations

import re
from base64 import b64encode
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from raftmft.core.machine.state_machine import Machine
from raftmft.features.mail.recipients import Recipients, is_permanent, reply_text
from raftmft.node.egress import allowed_addresses, asyncio_bridge
from raftmft.node.egress.answers import HIDDEN, MIN_PART_CHARS, without_secrets
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import Settings

PORTS = {"starttls": 587, "implicit": 465, "no": 25}
_LOGIN_CODES = (530, 534, 535, 538)
_ABOUT_SENDER = re.compile(
    r"(?i)relay|sender|authenticat|send ?as|not verified|sending (quota|limit)|client host|\b(helo|ehlo)\b")
_UNKNOWN_MAILBOX = "5.1.1 "


@dataclass(frozen=True, slots=True)
class Server:
    """A mail server and its login. `access_token` is for XOAUTH2, in place of the password."""

    address: str
    sender: str
    tls: str
    ca: str = ""
    user: str = ""
    password: str = field(default="", repr=False)
    access_token: str = field(default="", repr=False)

    @classmethod
    def of(cls, options: Mapping[str, Any]) -> Server:
        """Reads the options of an action, or the settings of the cluster's server."""
        return cls(options["server"], options["from"], options["tls"], options["ca"], options["user"],
                   options.get("password", "").rstrip("\r\n"))

    @property
    def endpoint(self) -> tuple[str, int]:
        """The host and the port. Raises ValueError."""
        return allowed_addresses.server_of(self.address, PORTS[self.tls])


class SessionRefused(Failed):
    """The server has refused the connection, the login or the sender. It is `final` after a 5xx reply."""


async def send(machine: Machine, settings: Settings, server: Server, message: bytes, recipients: Recipients, *,
               tokens: Sequence[str] = (), checks_sender: bool = False) -> None:
    """Sends a message, and records the replies in `recipients`. Raises Failed if it fails for all of them.

    `tokens` are secrets in the message, which are removed from the replies. With `checks_sender`, a refusal of a
    recipient or of the content that is really about the sender raises SessionRefused.
    """
    hide = partial(_hidden, server, tokens)
    try:
        await asyncio_bridge.run(machine, settings, "aiosmtplib", server.endpoint[0],
                                 partial(_session, server, message, recipients, hide, checks_sender), server)
    except Failed as failure:
        raise type(failure)(hide(str(failure)), final=failure.final).caused_by(failure) from None


async def _session(server: Server, message: bytes, recipients: Recipients, hide: Callable[[str], str],
                   checks_sender: bool, session: asyncio_bridge.Session) -> None:
    """Servers limit the messages of a session with all kinds of replies, so only a new session's refusal counts."""
    import aiosmtplib

    class Client(aiosmtplib.SMTP):
        last_reply: aiosmtplib.SMTPResponse | None = None

        async def execute_command(self, *arguments: bytes, **more: Any) -> aiosmtplib.SMTPResponse:
            self.last_reply = await super().execute_command(*arguments, **more)
            return self.last_reply

    def refusal(code: int, text: str) -> Failed:
        return SessionRefused(f"{host} answered {reply_text(code, hide(text))}", final=is_permanent(code),
                              unavailable=code == 421 or not recipients.has_session, login_refused=code in (534, 535))

    def reject(addresses: list[str], code: int, text: str) -> None:
        if session.client:
            raise asyncio_bridge.Stale("the server refuses a further message")
        if checks_sender and _is_about_sender(code, text):
            raise refusal(code, text) from None
        recipients.reject(addresses, code, hide(text))

    host, port = server.endpoint
    client = session.client or Client(
        hostname=host, port=port, use_tls=server.tls == "implicit", start_tls=server.tls == "starttls", timeout=None,
        tls_context=None if server.tls == "no" else allowed_addresses.tls_context(server.ca),
        username=server.user if server.password else None, password=server.password or None,
        local_hostname=server.sender.split("@")[1])
    try:
        if session.client:
            await asyncio_bridge.first_answer(client.mail(server.sender))
            recipients.has_session = True
        else:
            await client.connect()
            if server.access_token:
                await client.auth_xoauth2(server.user, server.access_token)
            recipients.has_session = True
            await client.mail(server.sender)
    except aiosmtplib.SMTPResponseException as error:
        raise refusal(error.code, error.message) from None
    except aiosmtplib.SMTPServerDisconnected:
        # After a refused EHLO or AUTH the library tries an alternative, and so loses the reply if the server hangs up.
        if client.last_reply and client.last_reply.code >= 400:
            raise refusal(client.last_reply.code, client.last_reply.message) from None
        raise
    envelope = []
    for address in recipients.pending():
        try:
            await client.rcpt(address)
            envelope.append(address)
        except aiosmtplib.SMTPRecipientRefused as error:
            reject([address], error.code, error.message)
    if envelope:
        try:
            reply = await client.data(message)
            recipients.accept(envelope, reply.code, hide(reply.message))
            session.client = None if recipients.refused or recipients.deferred else client  # servers count errors
        except aiosmtplib.SMTPDataError as error:
            reject(envelope, error.code, error.message)
    session.goodbye = client.quit


def _is_about_sender(code: int, text: str) -> bool:
    """Postfix refuses a sender or its host only at RCPT, and Exchange after DATA. No code identifies these replies."""
    words = " ".join(word for word in text.split() if "@" not in word)
    return code in _LOGIN_CODES or (
        is_permanent(code) and not text.startswith(_UNKNOWN_MAILBOX) and bool(_ABOUT_SENDER.search(words)))


def _hidden(server: Server, tokens: Sequence[str], text: str) -> str:
    """A server may quote a command or the message, also wrapped or cut off, so any longer part of a token counts."""
    if server.access_token:
        login = f"user={server.user}\1auth=Bearer {server.access_token}\1\1"
        tokens = [*tokens, server.access_token, b64encode(login.encode()).decode()]
    elif server.password:
        tokens = [*tokens, b64encode(f"\0{server.user}\0{server.password}".encode()).decode()]
    parts = {token[at:at + MIN_PART_CHARS] for token in tokens for at in range(len(token) - MIN_PART_CHARS + 1)}

    def shown(match: re.Match[str]) -> str:
        word = match[0]
        return HIDDEN if any(word[at:at + MIN_PART_CHARS] in parts for at in range(len(word))) else word

    return re.sub(r"\S+", shown, without_secrets(text[:4096], [server.password, *tokens]))
