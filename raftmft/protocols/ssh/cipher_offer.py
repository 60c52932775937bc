"""Makes OpenSSH's client use AES-GCM, which takes it much less CPU time than AES-CTR with a MAC.

The client's order of preference decides (RFC 4253, section 7.1), and OpenSSH 9 lists AES-CTR first. The server can only
omit AES-CTR from its offer, and must know for that whether the client accepts AES-GCM. OpenSSH sends its KEXINIT
without waiting for the server's, so the server waits for it. That costs one round trip, and is done only for nearby
clients, since the network limits the others. A client that sends nothing gets the full offer after a short wait.
"""

from __future__ import annotations

import asyncio
import inspect
import socket
import struct
from collections.abc import Sequence

import asyncssh
from asyncssh.packet import SSHPacket

from raftmft.protocols.host import ProtocolTimings
from raftmft.protocols.ssh.negotiation import NegotiatingConnection
from raftmft.protocols.ssh.options import ServerOptions
from raftmft.wire.client_guesses import Guess

_ROUND_TRIP_US = struct.Struct("=68xI")
"""tcpi_rtt in `struct tcp_info`."""


def assert_patched_names() -> None:
    """Raises AssertionError if the asyncssh internals that this module relies on have changed."""
    source = inspect.getsource(asyncssh.connection)
    for line in (
        "def _recv_version(self)",
        "if self._kexinit_sent:",
        "enc_algs = NameList(self._enc_algs)",
        "self._server_kexinit = packet\n",
        "self._client_version = version",
    ):
        assert line in source, f"asyncssh's key exchange has changed: {line}"


def ciphers_to_offer(allowed: Sequence[bytes], incoming: Sequence[bytes], outgoing: Sequence[bytes]) -> Sequence[bytes]:
    """Returns the offer for a client with these lists. It never leads to a shorter key than the client would choose."""
    common = [name for name in incoming if name in allowed]
    if not common or incoming != outgoing:
        return allowed
    gcm = [name for name in allowed if b"-gcm@" in name and name in common]
    return [name for name in gcm if _key_bits(name) >= _key_bits(common[0])] or allowed


def _key_bits(cipher: bytes) -> int:
    return int(cipher.removeprefix(b"aes").partition(b"-")[0])


class GcmPreferringConnection(NegotiatingConnection):
    """A connection that offers only AES-GCM to an OpenSSH client that lists it."""

    def __init__(self, loop: asyncio.AbstractEventLoop, options: ServerOptions, timings: ProtocolTimings) -> None:
        super().__init__(loop, options)
        self._allowed_ciphers = self._enc_algs
        self._timings = timings
        self._offer_timer: asyncio.TimerHandle | None = None

    def _recv_version(self) -> bool:
        is_complete = super()._recv_version()
        self._kexinit_sent = bool(self._server_kexinit)  # if it is not set, asyncssh answers the client's KEXINIT
        return is_complete

    def _send_kexinit(self) -> None:
        if Guess.OFFERS_CIPHERS_FIRST.applies_to(self._client_version.decode("latin-1")):
            if self._client_kexinit:
                # If the server begins a later key exchange, these are the lists of the previous one.
                packet = SSHPacket(self._client_kexinit)
                packet.get_bytes(17)  # the message number and the cookie
                _, _, incoming, outgoing = (packet.get_namelist() for _ in range(4))
                self._enc_algs = ciphers_to_offer(self._allowed_ciphers, incoming, outgoing)
            elif self._is_nearby():
                self._offer_timer = self._loop.call_later(self._timings.ssh_offer_wait_s, self._send_full_offer)
                return
        if self._offer_timer is not None:
            self._offer_timer.cancel()
        super()._send_kexinit()

    def _send_full_offer(self) -> None:
        if self._transport is not None and not self._transport.is_closing():
            super()._send_kexinit()
            self._kexinit_sent = True

    def _is_nearby(self) -> bool:
        """Returns whether the TCP peer is nearby. Behind a relay or proxy, only `ssh_offer_wait_s` limits the delay."""
        if self._transport is None:
            return False
        try:
            info = self._transport.get_extra_info("socket").getsockopt(
                socket.IPPROTO_TCP, socket.TCP_INFO, _ROUND_TRIP_US.size
            )
        except OSError:
            return False
        limit_us = self._timings.ssh_nearby_round_trip_s * 1e6
        return len(info) < _ROUND_TRIP_US.size or int(_ROUND_TRIP_US.unpack(info)[0]) < limit_us
