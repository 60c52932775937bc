"""What a hostile client could do to asyncssh's server, and may not do here.

asyncssh trusts that a client waits for its answers and that packets are worth their room. One connection could stop all
others of its worker or fill the memory, some before any login: so every such place has a bound here.

- *Turns*: asyncssh works through all that has arrived before anybody else is served, 8 MiB of tiny packets being ten
  seconds. Here a connection has TURN_S, then the others.
- *Waiting bytes*: what comes while a packet waits for its answer, and answers that wait for a key exchange to end,
  would pile up. The first is not read any more, the second ends the connection.
- *Login*: a request to log in abandons the one before it (RFC 4252, 5.1) without a failure that could be counted. So
  the requests are counted. No client exchanges keys anew before its login; one that does only costs time.
- *Channels*: a file in packets of one byte takes minutes of a processor. Proving a host key is a signature for each
  time that it is named.
"""

from __future__ import annotations

import asyncio
import inspect
import socket
import struct
import time
from typing import Any

import asyncssh
from asyncssh.constants import MSG_CHANNEL_OPEN, MSG_KEXINIT, OPEN_RESOURCE_SHORTAGE
from asyncssh.packet import SSHPacket

from raftmft.files.write.buffers import WorkerBudget
from raftmft.protocols.ssh.encryption import EncryptedConnection
from raftmft.protocols.ssh.options import ServerOptions

TURN_S = 0.005
MAX_UNPARSED_BYTES = 1 << 20
MAX_DEFERRED = 1000
"""Answers that wait for the end of a key exchange. Of a client that keeps to RFC 4253, 7.1, there are a few."""
MAX_LOGIN_REQUESTS = 64
"""Of any kind on one connection, also such as were abandoned or say only which key would be used."""
LEAST_PACKET_BYTES = 1024
"""What a client must take in a packet of a channel. All known ones take 16 KiB and more."""
MAX_PROVEN_BYTES = 8 << 10
MAX_ASKED_BYTES = 1024
"""What the questions of two keepalives take on the line, and more."""
_ACKED = struct.Struct("=120xQ")


def assert_patched_names() -> None:
    """AssertionError unless asyncssh's connection still works as this one relies on."""
    connection = asyncssh.SSHServerConnection
    for name in ("_recv_data", "_recv_pkthdr", "_finish_userauth", "_keepalive_timer_callback",
                 "_process_hostkeys_prove_00_at_openssh_dot_com_global_request"):
        assert callable(getattr(connection, name, None)), f"asyncssh has no {name}"
    source = inspect.getsource(asyncssh.connection)
    for line in ("self._inpbuf += data", "while self._inpbuf and self._recv_handler():",
                 "self._recv_handler = self._recv_pkthdr", "self._deferred_packets.append((pkttype, args))",
                 "return self._finish_userauth(begin_auth, method, packet)", "self._keepalive_count += 1"):
        assert line in source, f"asyncssh's connection has changed: {line}"


def _taken_bytes(transport: Any) -> int:
    """How much the peer has acknowledged so far: tcpi_bytes_acked of Linux's tcp_info; 0 if a kernel tells less."""
    info = transport.get_extra_info("socket").getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _ACKED.size)
    return int(_ACKED.unpack(info)[0]) if len(info) == _ACKED.size else 0


class HardenedConnection(EncryptedConnection):
    """A server's connection whose client is not trusted. `budget` is the worker's, once the connection is made."""

    budget: WorkerBudget

    def __init__(self, loop: asyncio.AbstractEventLoop, options: ServerOptions) -> None:
        self._held: set[str] = set()
        self._turn_ends: float | None = None
        self._login_requests = self._taken_before = 0
        super().__init__(loop, options)

    # --- reading ---------------------------------------------------------------------------------
    def hold(self, why: str) -> None:
        """Nothing is read any more until every `hold` is undone by `release`."""
        self._held.add(why)
        if self._transport is not None:
            self._transport.pause_reading()

    def release(self, why: str) -> None:
        """Undoes a `hold`, if there was one."""
        if why in self._held:
            self._held.discard(why)
            if not self._held and self._transport is not None:
                self._transport.resume_reading()

    def _recv_pkthdr(self) -> bool:
        """The next packet, unless others are to be served first."""
        now = time.monotonic()
        if self._turn_ends is None:
            self._turn_ends = now + TURN_S
            self._loop.call_soon(self._next_turn)
        elif now > self._turn_ends:
            self.hold("turn")
            return False
        return super()._recv_pkthdr()

    def _next_turn(self) -> None:
        self._turn_ends = None
        if "turn" in self._held:
            self.release("turn")
            self._recv_data()

    def _recv_data(self) -> None:
        self._keepalive_count = 0
        super()._recv_data()
        if len(self._inpbuf) > MAX_UNPARSED_BYTES:
            self.hold("unparsed")
        else:
            self.release("unparsed")
        if len(self._deferred_packets) > MAX_DEFERRED:
            self._deferred_packets.clear()
            self.disconnect(asyncssh.DISC_PROTOCOL_ERROR, "Too much was asked during a key exchange")

    # --- keepalive -------------------------------------------------------------------------------
    def _keepalive_timer_callback(self) -> None:
        """As asyncssh; but whatever arrives is a sign of life (_recv_data), and so is it to take more than questions:
        megabytes may be on their way before the question is, and while its answers pile up a client is not read.
        """
        if self._transport is not None and not self._transport.is_closing():
            taken = _taken_bytes(self._transport)
            if taken - self._taken_before > MAX_ASKED_BYTES:
                self._keepalive_count = 0
            self._taken_before = taken
        super()._keepalive_timer_callback()

    # --- what is asked ---------------------------------------------------------------------------
    async def _finish_userauth(self, begin_auth: bool, method: bytes, packet: SSHPacket) -> None:
        self._login_requests += 1
        if self._login_requests > MAX_LOGIN_REQUESTS:
            self.disconnect(asyncssh.DISC_NO_MORE_AUTH_METHODS_AVAILABLE, "Too many authentication failures")
            return
        await super()._finish_userauth(begin_auth, method, packet)

    def _guard_kexinit(self, kind: int, number: int, packet: SSHPacket) -> Any:
        if self._session_id and not self._auth_complete:
            raise asyncssh.ProtocolError("Keys are exchanged anew only after the login")
        return asyncssh.SSHServerConnection._packet_handlers[MSG_KEXINIT](self, kind, number, packet)

    def _guard_channel_open(self, kind: int, number: int, packet: SSHPacket) -> Any:
        ahead = SSHPacket(packet.get_remaining_payload())
        ahead.get_string()
        channel, _, packet_bytes = ahead.get_uint32(), ahead.get_uint32(), ahead.get_uint32()
        if packet_bytes < LEAST_PACKET_BYTES:
            self.send_channel_open_failure(channel, OPEN_RESOURCE_SHORTAGE,
                                           f"Packets of {LEAST_PACKET_BYTES} bytes must be taken", "en-US")
            return None
        return asyncssh.SSHServerConnection._packet_handlers[MSG_CHANNEL_OPEN](self, kind, number, packet)

    def _process_hostkeys_prove_00_at_openssh_dot_com_global_request(self, packet: SSHPacket) -> None:
        if len(packet.get_remaining_payload()) > MAX_PROVEN_BYTES:
            self._report_global_response(False)
        else:
            super()._process_hostkeys_prove_00_at_openssh_dot_com_global_request(packet)

    _packet_handlers: Any = {**asyncssh.SSHServerConnection._packet_handlers,
                             MSG_KEXINIT: _guard_kexinit, MSG_CHANNEL_OPEN: _guard_channel_open}
