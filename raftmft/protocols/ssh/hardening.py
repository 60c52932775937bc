"""Limits that protect asyncssh's server from hostile clients.

asyncssh's own limits still let a single connection block all others on its worker or use much of its memory, in some
cases before logging in. This module limits each case:

- *Turns*: asyncssh serves another connection after a number of packets, however long they take. Here, a connection
  yields to the others whenever its input has taken TURN_S.
- *Buffers*: input accumulates while a packet awaits its reply, and replies accumulate during a key exchange. Too much
  input pauses reading, and too many replies end the connection, long before asyncssh's limit of 128 MiB.
- *Login*: a login request abandons the previous one (RFC 4252, section 5.1) without a failure that could be counted, so
  the requests are counted instead.
- *Host key proofs*: each key in a request costs a signature, so the request has a maximum size.
"""

from __future__ import annotations

import asyncio
import inspect
import socket
import struct
import time
from typing import Any

import asyncssh
from asyncssh.packet import SSHPacket

from raftmft.files.write.buffers import WorkerBudget
from raftmft.protocols.login_queue import STEPS_PER_TICKET, handshake_steps
from raftmft.protocols.ssh.encryption import EncryptedConnection
from raftmft.protocols.ssh.options import ServerOptions

TURN_S = 0.005
MAX_UNPARSED_BYTES = 512 << 10
"""Reading pauses above this. With one more read, a connection has at most 1 MiB of unprocessed input."""
MAX_DEFERRED = 1000
"""Limits the replies that wait for a key exchange. A client that follows RFC 4253, section 7.1, causes only a few."""
MAX_LOGIN_REQUESTS = 64
"""Limits the login requests of one connection, including abandoned ones and those that only offer a key."""
MAX_PROVEN_BYTES = 8 << 10
MAX_ASKED_BYTES = 1024
"""An upper bound for the size of two keepalive requests on the wire."""
KEEPALIVE_PRECISION = 0.01
"""Input restarts the keepalive timer at most once in this fraction of its interval, because timers are expensive."""
_ACKED = struct.Struct("=120xQ")


def assert_patched_names() -> None:
    """Raises AssertionError if the asyncssh internals that this module relies on have changed."""
    connection = asyncssh.SSHServerConnection
    for name in (
        "_recv_data",
        "_recv_pkthdr",
        "_yield_recv",
        "_limit_recv",
        "_finish_userauth",
        "_keepalive_timer_callback",
        "_reset_keepalive_timer",
        "_process_hostkeys_prove_00_at_openssh_dot_com_global_request",
    ):
        assert callable(getattr(connection, name, None)), f"asyncssh has no {name}"
    source = inspect.getsource(asyncssh.connection)
    for line in (
        "self._inpbuf += data",
        "self._yield_recv()",
        "self._recv_handler = self._recv_pkthdr",
        "self._deferred_packets.append((pkttype, args, handler))",
        "return self._finish_userauth(begin_auth, method, packet)",
        "self._keepalive_count += 1",
    ):
        assert line in source, f"asyncssh's connection has changed: {line}"


def _taken_bytes(transport: Any) -> int:
    """Returns how many bytes the peer has acknowledged (tcpi_bytes_acked), or 0 if the kernel does not report it."""
    info = transport.get_extra_info("socket").getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _ACKED.size)
    return int(_ACKED.unpack(info)[0]) if len(info) == _ACKED.size else 0


class HardenedConnection(EncryptedConnection):
    """A server connection that does not trust its client. `budget` is set to the worker's when it is established."""

    budget: WorkerBudget

    def __init__(self, loop: asyncio.AbstractEventLoop, options: ServerOptions) -> None:
        self._pause_reasons: set[str] = set()
        self._turn_left_s = TURN_S
        self._arrived_s = self._turn_ends_s = self._timer_restart_due_s = 0.0
        self._login_requests = self._taken_before = 0
        self._handshake_steps = handshake_steps(loop)
        self._step_count = 0
        self._ticket = 0
        self._has_step = False
        super().__init__(loop, options)

    # --- reading ---------------------------------------------------------------------------------
    def pause_for(self, reason: str) -> None:
        """Pauses reading for the given reason. Reading resumes when all reasons have been cleared."""
        self._pause_reasons.add(reason)
        if self._transport is not None:
            self._transport.pause_reading()

    def resume_for(self, reason: str) -> None:
        """Clears a reason for pausing, if it is set, and resumes reading if no other reason is left."""
        if reason in self._pause_reasons:
            self._pause_reasons.discard(reason)
            if not self._pause_reasons and self._transport is not None:
                self._transport.resume_reading()

    def _recv_pkthdr(self) -> bool:
        """Processes the next run of packets, unless this connection's turn is over."""
        return time.monotonic() < self._turn_ends_s and super()._recv_pkthdr()

    def _yield_recv(self) -> None:
        """Ends the turn. asyncssh's version would resume reading afterwards, whatever other reasons are set."""
        self._turn_ends_s = 0.0

    def _limit_recv(self) -> None:
        """Pauses reading while too much input is waiting. It replaces asyncssh's version for the same reason."""
        if self._inpbuf and len(self._inpbuf) > MAX_UNPARSED_BYTES:
            self.pause_for("unparsed")
        elif self._pause_reasons:
            self.resume_for("unparsed")

    def _next_turn(self) -> None:
        self._turn_left_s = TURN_S
        self.resume_for("turn")
        if self._transport is not None and self._inpbuf:  # _recv_data counts as input and restarts the keepalive timer
            self._recv_data()

    def _take_step(self) -> bool:
        """Returns whether input may be processed now, before the login. If not, reading pauses until it may."""
        if self._has_step or "step" in self._pause_reasons:
            return self._has_step
        if self._step_count % STEPS_PER_TICKET == 0:
            self._ticket = next(self._handshake_steps.tickets)
        self._step_count += 1
        if self._handshake_steps.take(self._ticket, self._run_step):
            return True
        self.pause_for("step")
        return False

    def _run_step(self) -> None:
        self.resume_for("step")
        if self._transport is not None:
            self._has_step = True
            self._recv_data()
            self._has_step = False

    def _recv_data(self) -> None:
        if not self._auth_complete and self._inpbuf and not self._take_step():
            self._inpbuf = bytes(self._inpbuf)  # other connections read into the same buffer
            return
        self._keepalive_count = 0
        # Unused time is carried over, so that a connection that sends little needs no callback to begin its next turn.
        self._arrived_s = time.monotonic()
        self._turn_ends_s = self._arrived_s + self._turn_left_s
        self._reset_keepalive_timer()
        super()._recv_data()
        self._turn_left_s = self._turn_ends_s - time.monotonic()
        if self._turn_left_s <= 0 and "turn" not in self._pause_reasons:
            self.pause_for("turn")
            self._loop.call_soon(self._next_turn)
        self._limit_recv()
        if self._deferred_packets and len(self._deferred_packets) > MAX_DEFERRED:
            self._deferred_packets.clear()
            self.disconnect(asyncssh.DISC_PROTOCOL_ERROR, "Too many requests during a key exchange")

    # --- keepalive -------------------------------------------------------------------------------
    def _reset_keepalive_timer(self) -> None:
        if self._keepalive_interval and self._arrived_s >= self._timer_restart_due_s:
            self._timer_restart_due_s = self._arrived_s + KEEPALIVE_PRECISION * self._keepalive_interval
            super()._reset_keepalive_timer()

    def _keepalive_timer_callback(self) -> None:
        """Runs asyncssh's keepalive check, but also counts acknowledged data as a sign of life.

        Megabytes of data may be queued ahead of the keepalive request, and a client is not read while its replies
        accumulate. Acknowledgments for the keepalive requests alone do not count. `_recv_data` counts all input.
        """
        if self._transport is not None and not self._transport.is_closing():
            taken = _taken_bytes(self._transport)
            if taken - self._taken_before > MAX_ASKED_BYTES:
                self._keepalive_count = 0
            self._taken_before = taken
        super()._keepalive_timer_callback()

    # --- requests --------------------------------------------------------------------------------
    async def _finish_userauth(self, begin_auth: bool, method: bytes, packet: SSHPacket) -> None:
        self._login_requests += 1
        if self._login_requests > MAX_LOGIN_REQUESTS:
            self.disconnect(asyncssh.DISC_NO_MORE_AUTH_METHODS_AVAILABLE, "Too many authentication failures")
            return
        await super()._finish_userauth(begin_auth, method, packet)

    def _process_hostkeys_prove_00_at_openssh_dot_com_global_request(self, packet: SSHPacket) -> None:
        if len(packet.get_remaining_payload()) > MAX_PROVEN_BYTES:
            self._report_global_response(False)
        else:
            super()._process_hostkeys_prove_00_at_openssh_dot_com_global_request(packet)
