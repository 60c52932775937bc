"""The fast path for encrypted SSH packets. Most of a transfer's CPU time is spent between the socket and the channel.

For each packet, asyncssh 2.24 creates a new cipher or HMAC object, copies all buffered input, and requests random
padding. It also sends an empty packet before each real one, which only CBC needs. This module uses one cipher object
per key (ciphers.py), splits the input with memory views, and passes file content directly between the channel and the
cipher. All other packets, including malformed ones, go through asyncssh, which reports any errors.
"""

from __future__ import annotations

import inspect
import os
import time
from collections.abc import Sequence
from typing import Any

import asyncssh
from asyncssh.constants import MSG_CHANNEL_DATA, MSG_IGNORE, MSG_USERAUTH_LAST
from asyncssh.packet import UInt32

from raftmft.protocols.ssh.channel import WindowedChannel
from raftmft.protocols.ssh.ciphers import HEADER_BYTES, PacketCipher, in_place_of

BLOCK_BYTES = 16
_LEAST_PADDING = 4
_DATA_HEAD = 10
"""The size of the padding length, packet type, channel number and data length."""
# Padding is required (RFC 4253, section 6). It needs to be random only for ciphers that reveal equal blocks.
_PADDINGS = [os.urandom(count) for count in range(BLOCK_BYTES + _LEAST_PADDING)]
_BYTES = [bytes((value,)) for value in range(256)]


def assert_patched_names() -> None:
    """Raises AssertionError if the asyncssh internals that this module relies on have changed."""
    connection = inspect.getsource(asyncssh.connection)
    for line in ("packet_data = self._recv_encryption.decrypt_packet(",
                 "self._packet = self._inpbuf[:self._recv_blocksize]",
                 "rem = 4 + self._pktlen + self._recv_macsize - self._recv_blocksize",
                 "self._recv_seq = (seq + 1) & 0xffffffff", "self._send_seq = (seq + 1) & 0xffffffff",
                 "self._rekey_bytes_sent += pktlen", "self.send_packet(MSG_IGNORE, String(b''))",
                 "if pkttype > MSG_USERAUTH_LAST:"):
        assert line in connection, f"asyncssh's packet handling has changed: {line}"
    cipher = inspect.getsource(asyncssh.crypto.cipher)
    for line in ("self._key = key", "self._iv = iv", "self._iv = self._iv[:4] + invocation.to_bytes(8, 'big')"):
        assert line in cipher, f"asyncssh's cipher has changed: {line}"


class EncryptedConnection(asyncssh.SSHServerConnection):
    """A server connection that uses the fast path for encrypted packets."""

    _inpbuf: Any
    """The received bytes, or a view of them while they are being split into packets."""
    _recv_encryption: Any
    _send_encryption: Any

    def _recv_data(self) -> None:
        if self._recv_encryption is not None:
            self._inpbuf = memoryview(self._inpbuf)
        super()._recv_data()
        self._inpbuf = bytes(self._inpbuf)  # a view would keep the whole buffer alive

    def _recv_pkthdr(self) -> bool:
        """Processes the whole next packet, not only its header, if it is encrypted and has arrived completely."""
        cipher = self._recv_encryption = in_place_of(self._recv_encryption)
        if cipher is None:
            return super()._recv_pkthdr()
        arrived = self._inpbuf
        if len(arrived) < HEADER_BYTES:
            return False
        length = cipher.length(arrived[:HEADER_BYTES])
        if length > self._max_recv_pktlen:
            raise asyncssh.ProtocolError("Max packet size exceeded")
        end = HEADER_BYTES + length + cipher.tag_bytes
        if len(arrived) < end:
            return False
        packet = cipher.open(self._recv_seq, arrived[:end])
        self._inpbuf = arrived[end:]
        if self._take_data(packet):
            self._auth_final = True
            self._recv_seq = (self._recv_seq + 1) & 0xFFFFFFFF
            return True
        cipher.opened, self._pktlen = packet, length
        self._packet, self._inpbuf = arrived[:BLOCK_BYTES], arrived[BLOCK_BYTES:]
        return self._recv_packet()

    def _take_data(self, packet: bytes) -> bool:
        """Passes a data packet to its channel. Returns False for any other packet, and for an invalid one."""
        if len(packet) < _DATA_HEAD or packet[1] != MSG_CHANNEL_DATA or not self._auth_complete or self._decompressor:
            return False
        channel, size = self._channels.get(int.from_bytes(packet[2:6], "big")), int.from_bytes(packet[6:10], "big")
        return (isinstance(channel, WindowedChannel) and _DATA_HEAD + size + packet[0] == len(packet)
                and channel.take(memoryview(packet)[_DATA_HEAD : _DATA_HEAD + size]))

    def send_packet(self, pkttype: int, *args: Any, handler: Any = None) -> None:
        """Sends a packet, on the fast path if possible. IGNORE packets are dropped."""
        if pkttype > MSG_USERAUTH_LAST and (cipher := self._fast_path_cipher()) is not None:
            self._write(self._encrypt(cipher, pkttype, args))
        elif pkttype != MSG_IGNORE:
            super().send_packet(pkttype, *args, handler=handler)

    def send_data(self, channel: int, data: memoryview, most_bytes: int) -> None:
        """Sends data in packets of at most `most_bytes`, with one system call if possible.

        The caller has checked that the data fits into the channel's window.
        """
        number, buffers = UInt32(channel), list[bytes]()
        for start in range(0, len(data), most_bytes):
            piece = data[start : start + most_bytes]
            if (cipher := self._fast_path_cipher()) is not None:
                buffers += self._encrypt(cipher, MSG_CHANNEL_DATA, (number, UInt32(len(piece)), piece))
            else:
                self._write(buffers)
                buffers = []
                super().send_packet(MSG_CHANNEL_DATA, number, UInt32(len(piece)), bytes(piece))
        self._write(buffers)

    def _fast_path_cipher(self) -> PacketCipher | None:
        """Returns the cipher if the fast path applies: after the login, with no compression and no key exchange due."""
        cipher = self._send_encryption = in_place_of(self._send_encryption)
        if self._auth_complete and self._kex_complete and not (self._compressor or self._is_rekey_due()):
            return cipher
        return None

    def _encrypt(self, cipher: PacketCipher, kind: int, parts: tuple[Any, ...]) -> tuple[bytes, ...]:
        size = 2 + sum(map(len, parts))
        padding = _LEAST_PADDING + -(cipher.padded_header_bytes + size + _LEAST_PADDING) % BLOCK_BYTES
        header = (size + padding).to_bytes(4, "big")
        seq, self._send_seq = self._send_seq, (self._send_seq + 1) & 0xFFFFFFFF
        self._rekey_bytes_sent += size + padding
        return cipher.encrypt(seq, header, b"".join((_BYTES[padding], _BYTES[kind], *parts, _PADDINGS[padding])))

    def _write(self, buffers: Sequence[bytes]) -> None:
        if buffers and self._transport is not None:
            self._transport.writelines(buffers)

    def _is_rekey_due(self) -> bool:
        return self._rekey_bytes_sent >= self._rekey_bytes or bool(
            self._rekey_seconds and time.monotonic() >= self._rekey_time)
