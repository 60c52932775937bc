"""A real SMTP server on loopback that keeps the messages it receives. It runs in a thread of its own."""

from __future__ import annotations

import asyncio
import email
import email.policy
import re
import threading
from base64 import b64decode
from collections import defaultdict
from email.message import EmailMessage
from typing import Any, NamedTuple

from aiosmtpd.smtp import SMTP, AuthResult

from raftmft.features.mail.smtp import login_history
from tests.support.rules.action_world import server_tls

PASSWORD = "sesame"
SENDER = "files@example.org"
GUARD_S = 120


class Received(NamedTuple):
    """One message for one recipient of its envelope. `message` has the headers."""

    to: str
    message: EmailMessage
    raw: bytes

    @property
    def subject(self) -> str:
        return str(self.message["Subject"])

    @property
    def text(self) -> str:
        return self._part("plain")

    @property
    def html(self) -> str:
        return self._part("html")

    @property
    def url(self) -> str:
        """The URL of the button."""
        return re.findall(r"(?m)^https://\S+$", self.text)[-1]

    def _part(self, subtype: str) -> str:
        part: Any = self.message.get_body([subtype])
        return part.get_content().replace("\r\n", "\n")


class _Session(SMTP):
    """Allows the length that RFC 4954 asks for in AUTH, because Microsoft's access tokens have about 2,000 bytes."""

    line_length_limit = 12_288

    def __init__(self, *arguments: Any, **more: Any) -> None:
        super().__init__(*arguments, **more)
        self.command_size_limits = defaultdict(lambda: self.line_length_limit)
        self._is_counted = True
        mailbox = self.event_handler
        mailbox.connections += 1
        mailbox.most_connections = max(mailbox.most_connections, mailbox.connections)

    async def smtp_QUIT(self, argument: str) -> None:
        self._end()
        await super().smtp_QUIT(argument)

    def connection_lost(self, error: Exception | None) -> None:
        self._end()
        super().connection_lost(error)

    def _end(self) -> None:
        self.event_handler.connections -= self._is_counted
        self._is_counted = False


class Mailbox:
    """A context manager. `server` is its HOST:PORT, which the option rules.allowed_hosts must allow.

    `replies` has the replies to give in place of 250, by the recipient's address, or for "MAIL", any "RCPT" or "DATA":
    "451 later" defers, and "550 unknown" refuses. `seen` has every message that was transmitted, accepted or not.
    """

    def __init__(self, tls: str = "no") -> None:
        self.tls = tls
        self.server = ""
        self.received: list[Received] = []
        self.seen: list[EmailMessage] = []
        self.asked: list[str] = []
        self.replies: dict[str, str] = {}
        self.logins: list[str] = []
        self.broken_mechanism = ""
        login_history.cache_clear()  # an earlier server may have had the same port
        self.access_tokens: set[str] = set()
        self.has_utf8 = True
        self.connections = 0
        self.most_connections = 0
        self._taken: set[int] = set()
        self._arrived = threading.Condition()

    def __enter__(self) -> Mailbox:
        self._loop = asyncio.SelectorEventLoop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()
        self._listener = asyncio.run_coroutine_threadsafe(self.listen(self._loop), self._loop).result()
        self.server = f"127.0.0.1:{self._listener.sockets[0].getsockname()[1]}"
        return self

    def __exit__(self, *_: object) -> None:
        async def stop() -> None:
            self._listener.close()
            if tasks := [task for task in asyncio.all_tasks() if task is not asyncio.current_task() and task.cancel()]:
                await asyncio.wait(tasks, timeout=10)
            self._loop.stop()

        asyncio.run_coroutine_threadsafe(stop(), self._loop)
        self._thread.join()
        self._loop.close()

    def set_up(self, cluster: Any) -> None:
        """Makes this the mail server of a running cluster. Messages with a button also need https.public_url."""
        cluster.run("config", "set", "rules.allowed_hosts", "127.0.0.1")
        cluster.run("mail", "set", "--server", self.server, "--from", SENDER, "--tls", "no")

    def next_to(self, address: str) -> Received:
        """Waits for a message to this address that no earlier call has returned."""

        def unread() -> list[int]:
            return [at for at, one in enumerate(self.received) if one.to == address and at not in self._taken]

        with self._arrived:
            assert self._arrived.wait_for(unread, GUARD_S), f"no message to {address}; RCPT was sent for {self.asked}"
            self._taken.add(first := unread()[0])
            return self.received[first]

    async def listen(self, loop: asyncio.AbstractEventLoop) -> Any:
        def session() -> SMTP:
            return _Session(
                self,
                hostname="post",
                tls_context=server_tls() if self.tls == "starttls" else None,
                auth_require_tls=False,
                authenticator=self._check_password,
                enable_SMTPUTF8=self.has_utf8,
            )

        return await loop.create_server(session, "127.0.0.1", 0, ssl=server_tls() if self.tls == "implicit" else None)

    def reply_to(self, address: str) -> str:
        return self.replies.get(address) or self.replies.get("RCPT", "250 OK")

    def _check_password(self, *given: Any) -> AuthResult:
        self.logins.append(given[-1].login.decode())
        is_correct = given[-1].password == PASSWORD.encode()
        return AuthResult(success=is_correct and given[-2] != self.broken_mechanism, handled=False)

    async def auth_XOAUTH2(self, _server: Any, arguments: list[str]) -> AuthResult:
        user, token = re.findall(r"^user=(.+)\x01auth=Bearer (.+)\x01\x01$", b64decode(arguments[1]).decode())[0]
        self.logins.append(user)
        return AuthResult(success=token in self.access_tokens, handled=False)

    async def handle_MAIL(self, _server: Any, _session: Any, envelope: Any, address: str, _options: Any) -> str:
        envelope.mail_from = address
        return self.replies.get("MAIL", "250 OK")

    async def handle_RCPT(self, _server: Any, _session: Any, envelope: Any, address: str, _options: Any) -> str:
        self.asked.append(address)
        if not address.isascii() and not envelope.smtp_utf8:
            return "553 5.6.7 SMTPUTF8 was not requested"
        if (reply := self.reply_to(address)).startswith("250"):
            envelope.rcpt_tos.append(address)
        return reply

    async def handle_DATA(self, _server: Any, _session: Any, envelope: Any) -> str:
        self.seen.append(message := email.message_from_bytes(envelope.content, policy=email.policy.default))
        if (reply := self.replies.get("DATA", "250 OK")).startswith("250"):
            with self._arrived:
                self.received += [Received(to, message, envelope.content) for to in envelope.rcpt_tos]
                self._arrived.notify_all()
        return reply
