"""What clients in the field do that no RFC has. OpenSSH's server takes it; asyncssh's would end the connection.

- phpseclib, Dropbear before 2022 and ssh2 1.0 and 1.1 of node.js answer when they are told of the host keys, although
  no answer is wanted. What an answer says is never needed here, so that answers are only counted.
- paramiko asks for the service "ssh-userauth" before each attempt to log in, not once. asyncssh takes it once since
  CVE-2023-46446: who had logged in before the keys were in use got a client's session that way. So it is taken again
  only while keys are in use and nobody has logged in, and changes nothing.
- libssh, ssh2 of node.js, asyncssh, phpseclib and WinSCP look for OpenSSH in the server's version. Where they find it
  they send SYMLINK's paths in OpenSSH's order, else in the draft's. All others send OpenSSH's to everybody.
"""

from __future__ import annotations

import asyncio
import inspect
import re
from typing import Any

import asyncssh
from asyncssh.constants import MSG_REQUEST_FAILURE, MSG_REQUEST_SUCCESS, MSG_SERVICE_ACCEPT, MSG_SERVICE_REQUEST
from asyncssh.packet import SSHPacket, String

from raftmft.protocols.ssh.hardening import HardenedConnection
from raftmft.protocols.ssh.options import ServerOptions

MAX_UNASKED_ANSWERS = 16
"""To requests that want none, over the whole connection: there is one, which tells of the host keys."""
MAX_SERVICE_REQUESTS = 64
"""As many as attempts to log in (guard.py)."""
USERAUTH = b"ssh-userauth"
_LOOK_FOR_OPENSSH = re.compile(r"SSH-2\.0-(libssh[_-]|ssh2js|AsyncSSH|phpseclib_[1-9]|WinSCP)", re.IGNORECASE)


def assert_patched_names() -> None:
    """AssertionError unless asyncssh still works as this module relies on."""
    source = inspect.getsource(asyncssh.connection)
    for line in ("raise ProtocolError('Unexpected global response')", "if service != self._next_service:",
                 "self.create_task(self._make_keepalive_request())", "self._auth_in_progress = True"):
        assert line in source, f"asyncssh's connection has changed: {line}"


class TolerantConnection(HardenedConnection):
    """The part of a connection that this module is about."""

    def __init__(self, loop: asyncio.AbstractEventLoop, options: ServerOptions) -> None:
        self._unasked_answers = self._service_requests = 0
        super().__init__(loop, options)

    @property
    def sends_link_first(self) -> bool:
        """Whether this client's SYMLINK names the link before its target."""
        return _LOOK_FOR_OPENSSH.match(self.get_extra_info("client_version") or "") is not None

    async def _make_keepalive_request(self) -> None:
        """Nobody waits for the answer: whatever arrives is a sign of life (guard.py)."""
        self._unasked_answers -= 1
        self._send_global_request(b"keepalive@openssh.com", want_reply=True)

    def _take_answer(self, kind: int, number: int, packet: SSHPacket) -> None:
        self._unasked_answers += 1
        if self._unasked_answers > MAX_UNASKED_ANSWERS:
            raise asyncssh.ProtocolError("Too many answers that nobody asked for")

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

    _packet_handlers: Any = {**HardenedConnection._packet_handlers, MSG_SERVICE_REQUEST: _take_service_request,
                             MSG_REQUEST_SUCCESS: _take_answer, MSG_REQUEST_FAILURE: _take_answer}
