"""The fast path for encrypted SSH packets. Most of a transfer's CPU time is spent between the socket and the channel.

For each packet, asyncssh creates a new cipher or HMAC object, copies the input several times, and requests random
padding. It also sends an empty packet before each real one, which only CBC needs. This module uses one cipher object
per key (ciphers.py), splits the input with memory views, and passes file content directly between the channel and the
cipher. Consecutive packets with data or window adjustments for one channel form a *run*, which the channel gets in one
call. All other packets, including malformed ones, go through asyncssh, which reports any errors.
"""

from __future__ import annotations

import asyncio
import inspect
import os
import struct
from collections.abc import Sequence
from typing import Any

import asyncssh
from asyncssh.constants import MSG_CHANNEL_DATA, MSG_CHANNEL_WINDOW_ADJUST, MSG_IGNORE, MSG_USERAUTH_LAST
from asyncssh.packet import String, UInt32

from raftmft.protocols.ssh.channel import WindowedChannel
from raftmft.protocols.ssh.ciphers import HEADER_BYTES, REPLACEMENTS, PacketCipher, in_place_of
from raftmft.protocols.ssh.receiving import Receiver

MAX_RUN_PACKETS = 64
MAX_RUN_BYTES = 296 << 10
"""A run cannot be interrupted, so it is only a little longer than the longest packet."""
BLOCK_BYTES = 16
_LEAST_PADDING = 4
_CHANNEL_HEAD = struct.Struct(">BBII")
"""The padding length, packet type and channel number, and the length of the data or the increase of the window."""
_HEAD_BYTES = _CHANNEL_HEAD.size
_NO_HEAD = (0, 0, 0, 0)
# Padding is required (RFC 4253, section 6). It needs to be random only for ciphers that reveal equal blocks.
_PADDINGS = [os.urandom(count) for count in range(BLOCK_BYTES + _LEAST_PADDING)]


def assert_patched_names() -> None:
    """Raises AssertionError if the asyncssh internals that this module relies on have changed."""
    connection = inspect.getsource(asyncssh.connection)
    for line in (
        "packet_data = self._recv_encryption.decrypt_packet(",
        "rest = self._consume_input(rem - self._recv_macsize)",
        "rem = 4 + self._pktlen + self._recv_macsize - self._recv_blocksize",
        "self._recv_seq = (seq + 1) & 0xffffffff",
        "self._send_seq = (seq + 1) & 0xffffffff",
        "self._rekey_bytes_sent += pktlen",
        "self._rekey_bytes_recv += self._pktlen",
        "def _check_rekey(self)",
        "self._send_packet(MSG_IGNORE, (String(b''),))",
        "self._deferred_packets.append((pkttype, args, handler))",
        "if pkttype > MSG_USERAUTH_LAST:",
        "self._inpbuf += data",
    ):
        assert line in connection, f"asyncssh's packet handling has changed: {line}"
    cipher = inspect.getsource(asyncssh.crypto.cipher)
    for line in (
        "self._key = key",
        "self._iv = iv",
        "self._iv = self._iv[:4] + invocation.to_bytes(8, 'big')",
        "self._encryptor = self._cipher.encryptor()",
        "self._decryptor = self._cipher.decryptor()",
    ):
        assert line in cipher, f"asyncssh's cipher has changed: {line}"
    mac = inspect.getsource(asyncssh.mac)
    for line in ("self._hash_size = hash_size", "self._hash_alg: Any = hash_alg", "self._umac_alg = umac_alg"):
        assert line in mac, f"asyncssh's MAC has changed: {line}"


class EncryptedConnection(asyncssh.SSHServerConnection):
    """A server connection that uses the fast path for encrypted packets."""

    _inpbuf: Any
    """The received bytes, or a view of them while they are being split into packets."""
    _recv_encryption: Any
    _send_encryption: Any

    _expected_bytes = 0
    """How much more data the channel of the latest run needs to complete a request."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Has the input delivered to `process_input`."""
        transport.set_protocol(Receiver(transport, self))
        super().connection_made(transport)

    @property
    def unparsed(self) -> bytes:
        """The input that is not processed yet."""
        unparsed: bytes = self._inpbuf
        return unparsed

    def process_input(self, data: memoryview) -> int:
        """Processes `unparsed` followed by new input. Returns how many more bytes the client is known to be sending."""
        if self._transport is None:
            return 0
        self._inpbuf = bytes(data) if self._recv_encryption is None else data
        self._recv_data()
        return self._expected_bytes and self._expected_bytes - len(self._inpbuf)

    def _recv_data(self) -> None:
        try:
            super()._recv_data()
        finally:
            self._inpbuf = bytes(self._inpbuf)  # other connections read into the same buffer

    def _consume_input(self, size: int) -> bytes:
        """Takes bytes from the input, which is not the `bytearray` that asyncssh expects."""
        data = bytes(self._inpbuf[:size])
        self._inpbuf = self._inpbuf[size:]
        return data

    def _recv_pkthdr(self) -> bool:
        """Processes a run of encrypted packets, and the packet that ends it. Returns whether more may be processed."""
        cipher = self._recv_encryption
        if cipher is None:
            return super()._recv_pkthdr()
        if type(cipher) in REPLACEMENTS:
            cipher = self._recv_encryption = in_place_of(cipher)
        has_more = self._receive_run(cipher)
        if cipher.opened is None:
            return has_more
        self._expected_bytes = 0
        self._pktlen = len(cipher.opened)
        self._packet = self._consume_input(BLOCK_BYTES)
        return self._recv_packet()

    def _receive_run(self, cipher: PacketCipher) -> bool:
        """Passes a run to its channel, and returns whether a complete packet follows.

        If that packet is for asyncssh and had to be decrypted to find that out, it is left in `cipher.opened`.
        """
        arrived = memoryview(self._inpbuf)
        arrived_bytes = len(arrived)
        framing_bytes = HEADER_BYTES + cipher.tag_bytes
        channel: WindowedChannel | None = None
        pieces: list[memoryview] = []
        start = data_bytes = adjustment = 0
        run_number = -1
        packets_left = MAX_RUN_PACKETS
        has_more = True
        while start + HEADER_BYTES <= arrived_bytes:
            (length,) = cipher.unpack_length(arrived, start)
            if length > self._max_recv_pktlen:
                raise asyncssh.ProtocolError("Max packet size exceeded")
            end = start + framing_bytes + length
            if end > arrived_bytes or not packets_left or (start and end > MAX_RUN_BYTES):
                has_more = end <= arrived_bytes
                break
            packet = cipher.open(self._recv_seq, arrived[start:end])
            padding, kind, number, size = _CHANNEL_HEAD.unpack_from(packet) if length >= _HEAD_BYTES else _NO_HEAD
            if number != run_number:
                if channel is not None:  # this packet is already decrypted, so it becomes a run of its own
                    channel.take(pieces, data_bytes, adjustment, has_more_input=True)
                    pieces = []
                    data_bytes = 0
                    adjustment = 0
                    packets_left = 1
                run_number = number
                channel = self._fast_path_channel(number)
            body_bytes = length - padding - _HEAD_BYTES
            if (
                channel
                and padding
                and kind == MSG_CHANNEL_DATA
                and size == body_bytes
                and data_bytes + size <= channel._recv_window
            ):
                pieces.append(memoryview(packet)[_HEAD_BYTES:-padding])
                data_bytes += size
            elif channel and padding and kind == MSG_CHANNEL_WINDOW_ADJUST and not body_bytes:
                adjustment += size
            else:
                cipher.opened = packet
                break
            self._recv_seq = (self._recv_seq + 1) & 0xFFFFFFFF
            start = end
            packets_left -= 1
        else:
            has_more = False
        self._inpbuf = arrived[start:]
        if self._kex_complete:
            self._rekey_bytes_recv += start
        if channel is not None:
            self._expected_bytes = channel.take(pieces, data_bytes, adjustment, has_more)
        return has_more

    def _fast_path_channel(self, number: int) -> WindowedChannel | None:
        channel = self._channels.get(number)
        if isinstance(channel, WindowedChannel) and channel._recv_state == "open" and not self._decompressor:
            return channel if self._auth_complete else None
        return None

    def send_packet(self, pkttype: int, *args: Any, handler: Any = None) -> None:
        """Sends a packet, on the fast path if possible."""
        if pkttype > MSG_USERAUTH_LAST and (cipher := self._fast_path_cipher()) is not None:
            payload = b"".join(args)
            padding = _padding_bytes(cipher, 2 + len(payload))
            self._write(self._encrypt(cipher, b"".join((bytes((padding, pkttype)), payload, _PADDINGS[padding]))))
        else:
            super().send_packet(pkttype, *args, handler=handler)

    def _send_packet(self, pkttype: int, args: Sequence[bytes], handler: Any = None) -> None:
        if pkttype != MSG_IGNORE:
            super()._send_packet(pkttype, args, handler)

    def send_data(self, channel: int, blocks: Sequence[bytes | memoryview], most_bytes: int) -> None:
        """Sends blocks of data in packets of at most `most_bytes`, with one system call if possible.

        The caller has checked that the data fits into the channel's window.
        """
        cipher = self._fast_path_cipher()
        if cipher is None:
            data = b"".join(blocks)
            for start in range(0, len(data), most_bytes):
                super().send_packet(MSG_CHANNEL_DATA, UInt32(channel), String(data[start : start + most_bytes]))
            return
        buffers: list[bytes] = []
        framed_size = 0
        for block in blocks:
            view = memoryview(block)
            end = len(block)
            for start in range(0, end, most_bytes):
                size = most_bytes if start + most_bytes <= end else end - start
                if size != framed_size:  # packets of equal size share their framing
                    framed_size = size
                    padding = _padding_bytes(cipher, _HEAD_BYTES + size)
                    length = _HEAD_BYTES + size + padding
                    header = length.to_bytes(HEADER_BYTES, "big")
                    head = _CHANNEL_HEAD.pack(padding, MSG_CHANNEL_DATA, channel, size)
                packet = b"".join((head, view[start : start + size], _PADDINGS[padding]))
                buffers += cipher.encrypt(self._send_seq, header, packet)
                self._send_seq = (self._send_seq + 1) & 0xFFFFFFFF
                self._rekey_bytes_sent += length
        self._write(buffers)

    def _fast_path_cipher(self) -> PacketCipher | None:
        """Begins a key exchange if one is due, and returns the cipher if the fast path applies.

        It does not apply before the login, with compression, or during a key exchange. After a key exchange, asyncssh
        sends the deferred packets in several steps, and new ones must not overtake them.
        """
        if type(self._send_encryption) in REPLACEMENTS:
            self._send_encryption = in_place_of(self._send_encryption)
        self._check_rekey()
        if self._deferred_packets or self._compressor or not (self._auth_complete and self._kex_complete):
            return None
        cipher: PacketCipher = self._send_encryption
        return cipher

    def _encrypt(self, cipher: PacketCipher, packet: bytes) -> tuple[bytes, ...]:
        seq = self._send_seq
        length = len(packet)
        self._send_seq = (seq + 1) & 0xFFFFFFFF
        self._rekey_bytes_sent += length
        return cipher.encrypt(seq, length.to_bytes(4, "big"), packet)

    def _write(self, buffers: Sequence[bytes]) -> None:
        if buffers and self._transport is not None:
            self._transport.writelines(buffers)


def _padding_bytes(cipher: PacketCipher, size: int) -> int:
    return _LEAST_PADDING + -(cipher.padded_header_bytes + size + _LEAST_PADDING) % BLOCK_BYTES
