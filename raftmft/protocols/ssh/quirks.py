"""Nonstandard client behavior that OpenSSH's server tolerates and asyncssh's would not.

- phpseclib, Dropbear before 2022, and the Node.js client ssh2 1.0 and 1.1 reply to the announcement of host keys,
  although no reply is requested. The server never needs the content of a global reply, so it only counts them.
- paramiko requests the service "ssh-userauth" before each login attempt. asyncssh accepts only one such request since
  CVE-2023-46446, in which an attacker who logged in before encryption began could take over a client's session. A
  repeated request is therefore accepted only after encryption has begun and before a login, and it has no effect.
- paramiko replies to a keepalive request even if it has just begun a key exchange, which RFC 4253, section 7.1,
  forbids. Such packets are accepted after the login, where the previous keys protect them.
"""

from __future__ import annotations

import asyncio
import inspect
import time
from typing import Any

import asyncssh
from asyncssh.constants import (
    MSG_KEXINIT,
    MSG_REQUEST_FAILURE,
    MSG_REQUEST_SUCCESS,
    MSG_SERVICE_ACCEPT,
    MSG_SERVICE_REQUEST,
)
from asyncssh.packet import SSHPacket, String

from raftmft.protocols.ssh.hardening import HardenedConnection
from raftmft.protocols.ssh.options import ServerOptions
from raftmft.wire.client_guesses import Guess

MAX_UNASKED_ANSWERS = 16
"""Limits the unsolicited replies of one connection. Only the announcement of host keys should cause one."""
MAX_SERVICE_REQUESTS = 64
"""The same as the limit on login requests in hardening.py."""
USERAUTH = b"ssh-userauth"


def assert_patched_names() -> None:
    """Raises AssertionError if the asyncssh internals that this module relies on have changed."""
    source = inspect.getsource(asyncssh.connection)
    for line in (
        "raise ProtocolError('Unexpected global response')",
        "if service != self._next_service:",
        "self.create_task(self._make_keepalive_request())",
        "self._auth_in_progress = True",
        "self._kexinit_received = True",
        "self._next_recv_encryption = None",
    ):
        assert line in source, f"asyncssh's connection has changed: {line}"


class TolerantConnection(HardenedConnection):
    """A connection that tolerates the client behavior described above."""

    def __init__(self, loop: asyncio.AbstractEventLoop, options: ServerOptions) -> None:
        self._unasked_answers = self._service_requests = 0
        self._ping: asyncio.Event | None = None
        super().__init__(loop, options)

    @property
    def sends_link_first(self) -> bool:
        """Whether this client's SYMLINK names the link before its target."""
        return Guess.SENDS_LINK_FIRST.applies_to(self.get_extra_info("client_version") or "")

    async def _make_keepalive_request(self) -> None:
        """Sends a keepalive request without waiting for the reply. Any input counts as one (hardening.py)."""
        self._unasked_answers -= 1
        self._send_global_request(b"keepalive@openssh.com", want_reply=True)

    async def ping(self, limit_s: float) -> bool:
        """Returns whether the client replies in time to a keepalive request, which concurrent calls share.

        On a slow line, the reply waits behind the client's data. Input near the end of the period therefore counts too.
        """
        if (ping := self._ping) is None:
            ping = self._ping = asyncio.Event()
            await self._make_keepalive_request()
        try:
            return await asyncio.wait_for(ping.wait(), limit_s)
        except TimeoutError:
            return time.monotonic() - self._arrived_s < limit_s / 4

    def _take_answer(self, kind: int, number: int, packet: SSHPacket) -> None:
        if self._ping is not None:
            self._ping.set()
            self._ping = None
        self._unasked_answers += 1
        if self._unasked_answers > MAX_UNASKED_ANSWERS:
            raise asyncssh.ProtocolError("Too many unsolicited replies")

    def _take_service_request(self, kind: int, number: int, packet: SSHPacket) -> Any:
        if not self._auth_in_progress or self._auth_complete or not self._recv_encryption:
            return asyncssh.SSHServerConnection._packet_handlers[MSG_SERVICE_REQUEST](self, kind, number, packet)
        self._service_requests += 1
        if packet.get_string() != USERAUTH:
            raise asyncssh.ServiceNotAvailable("Unexpected service in service request")
        packet.check_end()
        if self._service_requests > MAX_SERVICE_REQUESTS:
            raise asyncssh.ProtocolError("Too many service requests")
        self.send_packet(MSG_SERVICE_ACCEPT, String(USERAUTH))
        return None

    async def _take_kexinit(self, kind: int, number: int, packet: SSHPacket) -> None:
        if self._kex or self._next_recv_encryption:
            raise asyncssh.ProtocolError("Key exchange already in progress")
        await self._process_kexinit(kind, number, packet)
        if self._auth_complete:
            self._kexinit_received = False  # while it is set, asyncssh accepts only the packets of the key exchange

    _packet_handlers: Any = {
        **HardenedConnection._packet_handlers,
        MSG_KEXINIT: _take_kexinit,
        MSG_SERVICE_REQUEST: _take_service_request,
        MSG_REQUEST_SUCCESS: _take_answer,
        MSG_REQUEST_FAILURE: _take_answer,
    }
