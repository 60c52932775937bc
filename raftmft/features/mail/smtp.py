"""The SMTP client, for the cluster's own messages and for the actions of rules."""

from __future__ import annotations

import re
from base64 import b64encode
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache, partial
from typing import Any

import trio

from raftmft.core.machine.state_machine import Machine
from raftmft.core.mail.outbox import NEEDS_UTF8
from raftmft.core.rules.destinations.mail import MAX_SESSIONS, PORTS
from raftmft.features.mail.recipients import Recipients, reply_text
from raftmft.features.mail.replies import ACCOUNT, AUTH, CONNECT, DATA, MAIL, RCPT, ReplyVerdict, classify
from raftmft.immutable import immutable
from raftmft.node.egress import allowed_addresses, asyncio_bridge
from raftmft.node.egress.answers import HIDDEN, MIN_PART_CHARS, without_secrets
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import Settings

_NO_UTF8 = "the server lacks SMTPUTF8, which this address needs"
MAX_KNOWN_LOGINS = 1000


@immutable
class SmtpServer:
    """A mail server and its login. `access_token` is for XOAUTH2, in place of the password."""

    address: str
    sender: str
    tls: str
    ca: str = ""
    user: str = ""
    password: str = field(default="", repr=False)
    access_token: str = field(default="", repr=False)

    @classmethod
    def of(cls, options: Mapping[str, Any]) -> SmtpServer:
        """Reads the options of an action, or the settings of the cluster's server."""
        return cls(
            options["server"],
            options["from"],
            options["tls"],
            options["ca"],
            options["user"],
            options.get("password", "").rstrip("\r\n"),
        )

    @property
    def endpoint(self) -> tuple[str, int]:
        """The host and the port. Raises ValueError."""
        return allowed_addresses.server_of(self.address, PORTS[self.tls])


class SessionRefused(Failed):
    """The server has refused the connection, the login or the sender. A quota is never `final`."""


async def send(
    machine: Machine,
    settings: Settings,
    server: SmtpServer,
    message: bytes,
    recipients: Recipients,
    *,
    tokens: Sequence[str] = (),
    is_shared: bool = False,
) -> None:
    """Sends a message, and records the replies in `recipients`. Raises Failed if it fails for all of them.

    `tokens` are secrets in the message, which are removed from the replies. The sessions are limited if the server
    has a login, or `is_shared` by the whole cluster.
    """
    hide = partial(_hidden, server, tokens)
    login = replace(server, sender=server.sender.rpartition("@")[2])
    try:
        await asyncio_bridge.run(
            machine,
            settings,
            "aiosmtplib",
            server.endpoint[0],
            partial(_session, server, message, recipients, hide),
            login,
            (server.endpoint, server.user),
            MAX_SESSIONS if is_shared or server.user else 0,
        )
    except Failed as failure:
        raise type(failure)(hide(failure.args[0]), final=failure.final).caused_by(failure) from None


async def reach(machine: Machine, settings: Settings, server: SmtpServer) -> None:
    """Raises Failed unless the server greets this member, and its certificate is trusted. It does not log in."""

    async def greet(_: asyncio_bridge.BridgeSession) -> None:
        import aiosmtplib

        async with _new_client(aiosmtplib.SMTP, server):
            pass

    await asyncio_bridge.run(machine, settings, "aiosmtplib", server.endpoint[0], greet, None)


def _new_client(kind: Callable[..., Any], server: SmtpServer) -> Any:
    host, port = server.endpoint
    return kind(
        hostname=host,
        port=port,
        use_tls=server.tls == "implicit",
        start_tls=server.tls == "starttls",
        tls_context=None if server.tls == "no" else allowed_addresses.tls_context(server.ca),
        local_hostname=server.sender.split("@")[1],
        timeout=None,
    )


async def _session(
    server: SmtpServer,
    message: bytes,
    recipients: Recipients,
    hide: Callable[[str], str],
    session: asyncio_bridge.BridgeSession,
) -> None:
    """Servers limit the messages of a session with all kinds of replies, so only a new session's refusal counts."""
    import aiosmtplib

    class Client(aiosmtplib.SMTP):
        last_reply: aiosmtplib.SMTPResponse | None = None

        async def execute_command(self, *arguments: bytes, **more: Any) -> aiosmtplib.SMTPResponse:
            self.last_reply = await super().execute_command(*arguments, **more)
            return self.last_reply

    def refusal(code: int, text: str) -> Failed:
        return SessionRefused(
            f"{host} answered {reply_text(code, hide(text))}",
            unavailable=True,
            final=classify(stage, code, text).is_final,
            login_refused=stage == AUTH and code >= 500,
        )

    def reject(addresses: list[str], code: int, text: str) -> None:
        if session.client:
            raise asyncio_bridge.Stale("the server refuses a further message")
        if (verdict := classify(stage, code, text, addresses[0])).cause == ACCOUNT:
            raise refusal(code, text) from None
        recipients.reject(addresses, verdict, reply_text(code, hide(text)))

    host = server.endpoint[0]
    client = session.client or _new_client(Client, server)
    stage = CONNECT
    try:
        if session.client:
            await asyncio_bridge.first_answer(_begin(client, server.sender, recipients))
            trio.from_thread.run_sync(recipients.connected)
        else:
            await client.connect()
            session.goodbye = client.quit
            try:
                await client.ehlo()
            except aiosmtplib.SMTPHeloError:
                await client.helo()
            stage = AUTH
            await _log_in(client, server)
            stage = MAIL
            trio.from_thread.run_sync(recipients.connected)
            await _begin(client, server.sender, recipients)
    except aiosmtplib.SMTPResponseException as error:
        raise refusal(error.code, error.message) from None
    except aiosmtplib.SMTPServerDisconnected:
        # The alternative to a refused EHLO or AUTH would lose that reply if the server has hung up.
        if client.last_reply and client.last_reply.code >= 400:
            raise refusal(client.last_reply.code, client.last_reply.message) from None
        raise
    stage = RCPT
    envelope = []
    for address in recipients.pending():
        try:
            await client.rcpt(address, encoding="utf-8")
            envelope.append(address)
        except aiosmtplib.SMTPRecipientRefused as error:
            reject([address], error.code, error.message)
    if envelope:
        stage = DATA
        try:
            reply = await client.data(message)
            recipients.accept(envelope, reply.code, hide(reply.message))
            session.client = None if recipients.refused or recipients.deferred else client  # servers count errors
        except aiosmtplib.SMTPDataError as error:
            reject(envelope, error.code, error.message)
    else:
        session.client = None  # its transaction is still open


@dataclass(slots=True)
class _LoginHistory:
    """The mechanism with which a password has worked in this process, and the number of its refusals."""

    mechanism: str = ""
    refusals: int = 0


@lru_cache(maxsize=MAX_KNOWN_LOGINS)
def login_history(_address: str, _user: str, _password: str) -> _LoginHistory:
    """Returns the same object for each use of a login."""
    return _LoginHistory()


async def _log_in(client: Any, server: SmtpServer) -> None:
    """Tries each mechanism only at the first use of a password, and one afterwards.

    Some servers offer a mechanism that does not work, but every refusal counts toward a lockout.
    """
    import aiosmtplib

    if server.access_token:
        await client.auth_xoauth2(server.user, server.access_token)
    elif server.password:
        mechanisms = {"plain": client.auth_plain, "login": client.auth_login, "cram-md5": client.auth_crammd5}
        if not (names := [name for name in mechanisms if name in client.server_auth_methods]):
            raise Failed(f"{server.address} offers no AUTH with a password; check its port", unavailable=True)
        history = login_history(server.address, server.user, server.password)
        if history.mechanism in names:
            names = [history.mechanism]
        elif history.refusals:
            names = [names[history.refusals % len(names)]]
        for name in names:
            try:
                await mechanisms[name](server.user, server.password)
                history.mechanism = name
                return
            except aiosmtplib.SMTPAuthenticationError as error:
                history.refusals += error.code >= 500
                if error.code < 500 or name == names[-1]:
                    raise


async def _begin(client: Any, sender: str, recipients: Recipients) -> None:
    """Sends MAIL. It asks for SMTPUTF8 (RFC 6531) only if necessary, because every relay must then have it."""
    international = [address for address in (sender, *recipients.pending()) if not address.isascii()]
    options = []
    if international and client.supports_extension("smtputf8"):
        options = ["SMTPUTF8", *["BODY=8BITMIME"] * client.supports_extension("8bitmime")]
    elif sender in international:
        raise Failed(f"{sender}: {_NO_UTF8}; choose another sender", unavailable=True)
    elif international:
        recipients.reject(international, ReplyVerdict(NEEDS_UTF8, True), _NO_UTF8)
    await client.mail(sender, options=options, encoding="utf-8")


def _hidden(server: SmtpServer, tokens: Sequence[str], text: str) -> str:
    """A server may quote a command or the message, also wrapped or cut off, so any longer part of a token counts."""
    if server.access_token:
        login = f"user={server.user}\1auth=Bearer {server.access_token}\1\1"
        tokens = [*tokens, server.access_token, b64encode(login.encode()).decode()]
    elif server.password:
        tokens = [*tokens, b64encode(f"\0{server.user}\0{server.password}".encode()).decode()]
    parts = {token[at : at + MIN_PART_CHARS] for token in tokens for at in range(len(token) - MIN_PART_CHARS + 1)}

    def shown(match: re.Match[str]) -> str:
        word = match[0]
        return HIDDEN if any(word[at : at + MIN_PART_CHARS] in parts for at in range(len(word))) else word

    return re.sub(r"\S+", shown, without_secrets(text[:4096], [server.password, *tokens]))
