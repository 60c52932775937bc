"""The fast path for encrypted SSH packets. Most of a transfer's CPU time is spent between the socket and the channel.

For each packet, asyncssh 2.24 creates a new cipher or HMAC object, copies all buffered input, and requests random
padding. It also sends an empty packet before each real one, which only CBC needs. This module uses one cipher object
per key (ciphers.py), splits the input with memory views, and passes file content directly between the channel and the
cipher. Window adjustments also go directly to the channel. All other packets, including malformed ones, go through
asyncssh, which reports any errors.
"""

from __future__ import annotations

import inspect
import os
import struct
import time
from collections.abc import Sequence
from typing import Any

import asyncssh
from asyncssh.constants import MSG_CHANNEL_DATA, MSG_CHANNEL_WINDOW_ADJUST, MSG_IGNORE, MSG_USERAUTH_LAST
from asyncssh.packet import UInt32

from raftmft.protocols.ssh.channel import WindowedChannel
from raftmft.protocols.ssh.ciphers import HEADER_BYTES, REPLACEMENTS, PacketCipher, in_place_of

BLOCK_BYTES = 16
_LEAST_PADDING = 4
_CHANNEL_HEAD = struct.Struct(">BBII")
"""The padding length, packet type and channel number, and the length of the data or the increase of the window."""
_HEAD_BYTES = _CHANNEL_HEAD.size
# Padding is required (RFC 4253, section 6). It needs to be random only for ciphers that reveal equal blocks.
_PADDINGS = [os.urandom(count) for count in range(BLOCK_BYTES + _LEAST_PADDING)]


def assert_patched_names() -> None:
    """Raises AssertionError if the asyncssh internals that this module relies on have changed."""
    connection = inspect.getsource(asyncssh.connection)
    for line in ("packet_data = self._recv_encryption.decrypt_packet(",
                 "self._packet = self._inpbuf[:self._recv_blocksize]",
                 "rem = 4 + self._pktlen + self._recv_macsize - self._recv_blocksize",
                 "self._recv_seq = (seq + 1) & 0xffffffff", "self._send_seq = (seq + 1) & 0xffffffff",
                 "self._rekey_bytes_sent += pktlen", "self.send_packet(MSG_IGNORE, String(b''))",
                 "if pkttype > MSG_USERAUTH_LAST:", "self._inpbuf += data\n\n        self._recv_data()"):
        assert line in connection, f"asyncssh's packet handling has changed: {line}"
    cipher = inspect.getsource(asyncssh.crypto.cipher)
    for line in ("self._key = key", "self._iv = iv", "self._iv = self._iv[:4] + invocation.to_bytes(8, 'big')",
                 "self._encryptor = self._cipher.encryptor()", "self._decryptor = self._cipher.decryptor()"):
        assert line in cipher, f"asyncssh's cipher has changed: {line}"
    mac = inspect.getsource(asyncssh.mac)
    for line in ("self._hash_size = hash_size", "self._hash_alg = hash_alg", "self._umac_alg = umac_alg"):
        assert line in mac, f"asyncssh's MAC has changed: {line}"


class EncryptedConnection(asyncssh.SSHServerConnection):
    """A server connection that uses the fast path for encrypted packets."""

    _inpbuf: Any
    """The received bytes, or a view of them while they are being split into packets."""
    _recv_encryption: Any
    _send_encryption: Any

    _missing_bytes = 0
    """How many bytes the packet at the start of `_inpbuf` lacks, or 0 if that is not known."""

    def data_received(self, data: bytes, datatype: asyncssh.DataType = None) -> None:
        """Processes input like asyncssh, but copies only the bytes that complete a partly received packet."""
        missing, self._missing_bytes = self._missing_bytes, 0
        if 0 < missing < len(data):
            rest = memoryview(data)[missing:]
            self._inpbuf += memoryview(data)[:missing]
            self._recv_data()
            if self._transport is None:
                return
            self._inpbuf = self._inpbuf + rest if self._inpbuf else rest
        else:
            self._inpbuf += data
        self._recv_data()

    def _recv_data(self) -> None:
        if self._recv_encryption is not None:
            self._inpbuf = memoryview(self._inpbuf)
        super()._recv_data()
        self._inpbuf = bytes(self._inpbuf)  # a view would keep the whole buffer alive

    def _recv_pkthdr(self) -> bool:
        """Processes the whole next packet, not only its header, if it is encrypted and has arrived completely."""
        cipher = self._recv_encryption
        if cipher is None:
            return super()._recv_pkthdr()
        if type(cipher) in REPLACEMENTS:
            cipher = self._recv_encryption = in_place_of(cipher)
        arrived = self._inpbuf
        arrived_bytes = len(arrived)
        if arrived_bytes < HEADER_BYTES:
            return False
        length = cipher.length(arrived[:HEADER_BYTES])
        if length > self._max_recv_pktlen:
            raise asyncssh.ProtocolError("Max packet size exceeded")
        end = HEADER_BYTES + length + cipher.tag_bytes
        if arrived_bytes < end:
            self._missing_bytes = end - arrived_bytes
            return False
        packet = cipher.open(self._recv_seq, arrived[:end])
        self._inpbuf = arrived[end:]
        if length >= _HEAD_BYTES and self._pass_to_channel(packet, length, arrived_bytes > end):
            self._auth_final = True
            self._recv_seq = (self._recv_seq + 1) & 0xFFFFFFFF
            return True
        cipher.opened, self._pktlen = packet, length
        self._packet, self._inpbuf = arrived[:BLOCK_BYTES], arrived[BLOCK_BYTES:]
        return self._recv_packet()

    def _pass_to_channel(self, packet: bytes, length: int, has_more_input: bool) -> bool:
        """Passes data or a window adjustment to its channel. Returns False for any other packet, and an invalid one."""
        padding, kind, number, size = _CHANNEL_HEAD.unpack_from(packet)
        channel = self._channels.get(number)
        if not isinstance(channel, WindowedChannel) or not padding or not self._auth_complete or self._decompressor:
            return False
        end = length - padding
        if kind == MSG_CHANNEL_DATA:
            return _HEAD_BYTES + size == end and channel.take(memoryview(packet)[_HEAD_BYTES:end], has_more_input)
        return kind == MSG_CHANNEL_WINDOW_ADJUST and end == _HEAD_BYTES and channel.widen_window(size)

    def send_packet(self, pkttype: int, *args: Any, handler: Any = None) -> None:
        """Sends a packet, on the fast path if possible. IGNORE packets are dropped."""
        if pkttype > MSG_USERAUTH_LAST and (cipher := self._fast_path_cipher()) is not None:
            payload = b"".join(args)
            padding = _padding_bytes(cipher, 2 + len(payload))
            self._write(self._encrypt(cipher, b"".join((bytes((padding, pkttype)), payload, _PADDINGS[padding]))))
        elif pkttype != MSG_IGNORE:
            super().send_packet(pkttype, *args, handler=handler)

    def send_data(self, channel: int, data: bytes | memoryview, most_bytes: int) -> None:
        """Sends data in packets of at most `most_bytes`, with one system call if possible.

        The caller has checked that the data fits into the channel's window.
        """
        cipher, buffers, view = self._fast_path_cipher(), list[bytes](), memoryview(data)
        for start in range(0, len(view), most_bytes):
            piece = view[start : start + most_bytes]
            size = len(piece)
            if cipher is None:
                super().send_packet(MSG_CHANNEL_DATA, UInt32(channel), UInt32(size), bytes(piece))
            else:
                padding = _padding_bytes(cipher, _HEAD_BYTES + size)
                head = _CHANNEL_HEAD.pack(padding, MSG_CHANNEL_DATA, channel, size)
                buffers += self._encrypt(cipher, b"".join((head, piece, _PADDINGS[padding])))
        self._write(buffers)

    def _fast_path_cipher(self) -> PacketCipher | None:
        """Returns the cipher if the fast path applies: after the login, with no compression and no key exchange due."""
        if type(self._send_encryption) in REPLACEMENTS:
            self._send_encryption = in_place_of(self._send_encryption)
        is_rekey_due = self._rekey_bytes_sent >= self._rekey_bytes or (
            self._rekey_seconds and time.monotonic() >= self._rekey_time)
        if is_rekey_due or self._compressor or not (self._auth_complete and self._kex_complete):
            return None
        cipher: PacketCipher = self._send_encryption
        return cipher

    def _encrypt(self, cipher: PacketCipher, packet: bytes) -> tuple[bytes, ...]:
        seq, length = self._send_seq, len(packet)
        self._send_seq = (seq + 1) & 0xFFFFFFFF
        self._rekey_bytes_sent += length
        return cipher.encrypt(seq, length.to_bytes(4, "big"), packet)

    def _write(self, buffers: Sequence[bytes]) -> None:
        if buffers and self._transport is not None:
            self._transport.writelines(buffers)


def _padding_bytes(cipher: PacketCipher, size: int) -> int:
    return _LEAST_PADDING + -(cipher.padded_header_bytes + size + _LEAST_PADDING) % BLOCK_BYTES
