"""Sets the smallest Diffie-Hellman group (RFC 4419) for one connection, and records what the server made of it.

asyncssh has one minimum for the whole process, and its error does not say how large the server's group is.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import asyncssh
from asyncssh import kex, kex_dh
from asyncssh.packet import SSHPacket

PREFIX = "diffie-hellman-group-exchange-"
LEAST_BITS = 2048
LEAST_LEGACY_BITS = 1024
"""The size of diffie-hellman-group1-sha1, which is a legacy algorithm too."""


@dataclass
class GroupRequest:
    """The request of one connection. `received_bits` is 0 until the server has sent a group."""

    least_bits: int
    is_sent: bool = False
    received_bits: int = 0

    def apply_to(self, connection: asyncssh.SSHClientConnection) -> None:
        """Call it before the key exchange."""
        connection.set_extra_info(group_request=self)

    @property
    def has_failed(self) -> bool:
        """Whether the server was asked for a group, and sent none or one that is too small."""
        return self.is_sent and self.received_bits < self.least_bits


class _GroupExchange(kex_dh._KexDHGex):
    """Behaves like asyncssh's class on a connection without a GroupRequest."""

    def __init__(self, alg: bytes, conn: Any, hash_alg: Any) -> None:
        self._request: GroupRequest = conn.get_extra_info("group_request") or GroupRequest(LEAST_BITS)
        super().__init__(alg, conn, hash_alg, min_size=self._request.least_bits)

    def _send_request(self) -> None:
        self._request.is_sent = True
        super()._send_request()

    def _take_group(self, kind: int, number: int, packet: SSHPacket) -> None:
        self._request.received_bits = SSHPacket(packet.get_remaining_payload()).get_mpint().bit_length()
        self._process_group(kind, number, packet)

    _packet_handlers: Any = {**kex_dh._KexDHGex._packet_handlers, kex_dh.MSG_KEX_DH_GEX_GROUP: _take_group}


for _name, (_handler, _hash, _arguments) in kex._kex_handlers.items():
    if _handler is kex_dh._KexDHGex:
        kex._kex_handlers[_name] = _GroupExchange, _hash, _arguments
