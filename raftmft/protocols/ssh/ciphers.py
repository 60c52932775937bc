"""Packet ciphers for encryption.py. Each is created once per key and direction, and works on memory views.

A cipher takes over the state of asyncssh's cipher object, which must not be used afterwards. Every algorithm that
options.py offers needs a class here.
"""

from __future__ import annotations

import hmac
import struct
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any

import asyncssh
from asyncssh.encryption import BasicEncryption, ETMEncryption, GCMEncryption
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.ciphers import CipherContext
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.ciphers.modes import CTR
from cryptography.hazmat.primitives.hmac import HMAC

from raftmft.protocols.ssh import umac

HEADER_BYTES = 4
_HEADER = struct.Struct(">I")
_NONCE = struct.Struct(">4sQ")
_CHANGED = "MAC verification failed"
_HASHES: dict[str, hashes.HashAlgorithm] = {"sha1": hashes.SHA1(), "sha256": hashes.SHA256(), "sha512": hashes.SHA512()}


class PacketCipher(ABC):
    """Encrypts or decrypts packets. On the wire, a packet consists of a length header, the body and a tag."""

    tag_bytes = 16
    padded_header_bytes = 0
    """The number of header bytes that count when a packet is padded to whole blocks."""
    opened: bytes | None = None
    """The decrypted packet that asyncssh is about to request."""
    length_unauthenticated = False
    """If set, asyncssh discards input after a bad packet. That defends CBC ciphers, which are not offered."""

    unpack_length: Callable[[memoryview, int], tuple[int]] = _HEADER.unpack_from
    """Returns the length of the next packet, which begins at the offset. It may be called again until `open`."""

    @abstractmethod
    def encrypt(self, seq: int, header: bytes, packet: bytes) -> tuple[bytes, ...]:
        """Returns the wire form of a packet, in pieces."""

    @abstractmethod
    def open(self, seq: int, line: memoryview) -> bytes:
        """Decrypts the wire form of a packet. Raises MACError if it was modified."""

    def encrypt_packet(self, seq: int, header: bytes, packet: bytes) -> tuple[bytes, bytes]:
        """Encrypts a packet for asyncssh."""
        return b"".join(self.encrypt(seq, header, packet)), b""

    def decrypt_packet(self, seq: int, first: bytes, rest: bytes, header_len: int, mac: bytes) -> bytes | None:
        """Returns the packet in `opened` to asyncssh."""
        packet = self.opened
        self.opened = None
        return packet


class _Gcm(PacketCipher):
    """AES-GCM (RFC 5647) with OpenSSH's framing (PROTOCOL, section 1.6)."""

    def __init__(self, stock: Any) -> None:
        self._aead = AESGCM(stock._cipher._key)
        nonce = stock._cipher._iv
        self._fixed: bytes = nonce[:4]
        self._count = int.from_bytes(nonce[4:], "big")

    def encrypt(self, seq: int, header: bytes, packet: bytes) -> tuple[bytes, ...]:
        nonce = _NONCE.pack(self._fixed, self._count)
        self._count = (self._count + 1) & 0xFFFFFFFFFFFFFFFF
        return header, self._aead.encrypt(nonce, packet, header)

    def open(self, seq: int, line: memoryview) -> bytes:
        nonce = _NONCE.pack(self._fixed, self._count)
        self._count = (self._count + 1) & 0xFFFFFFFFFFFFFFFF
        try:
            return self._aead.decrypt(nonce, line[HEADER_BYTES:], line[:HEADER_BYTES])
        except InvalidTag:
            raise asyncssh.MACError(_CHANGED) from None


class _Hmac:
    """Computes HMAC tags with one key."""

    def __init__(self, key: bytes, hash_name: str) -> None:
        self._keyed = HMAC(key, _HASHES[hash_name])

    def tag(self, seq: int, header: bytes, body: bytes | memoryview) -> bytes:
        """Returns the tag of a packet."""
        mac = self._keyed.copy()
        mac.update(seq.to_bytes(4, "big") + header)
        mac.update(body)
        return mac.finalize()


class _Ctr(PacketCipher):
    """AES-CTR with a separate MAC. In this mode, encrypting and decrypting are the same operation."""

    def __init__(self, stock: Any) -> None:
        cipher = stock._cipher
        mac = stock._mac
        assert isinstance(cipher._cipher.mode, CTR), "no other mode is offered"
        stream: CipherContext = cipher._encryptor or cipher._decryptor or cipher._cipher.encryptor()
        self._crypt = stream.update
        self.tag_bytes = mac._hash_size
        signer = umac.Umac(mac._key) if hasattr(mac, "_umac_alg") else _Hmac(mac._key, mac._hash_alg().name)
        self._tag = signer.tag


class _EncryptThenMac(_Ctr):
    """AES-CTR with a tag over the ciphertext (OpenSSH's PROTOCOL, section 1.5)."""

    def encrypt(self, seq: int, header: bytes, packet: bytes) -> tuple[bytes, ...]:
        encrypted = self._crypt(packet)
        return header, encrypted, self._tag(seq, header, encrypted)

    def open(self, seq: int, line: memoryview) -> bytes:
        tag_at = -self.tag_bytes
        if not hmac.compare_digest(self._tag(seq, b"", line[:tag_at]), line[tag_at:]):
            raise asyncssh.MACError(_CHANGED)
        return self._crypt(line[HEADER_BYTES:tag_at])


class _EncryptAndMac(_Ctr):
    """AES-CTR with an encrypted header and a tag over the plaintext (RFC 4253, section 6)."""

    padded_header_bytes = HEADER_BYTES
    _header = b""

    def unpack_length(self, data: memoryview, offset: int) -> tuple[int]:
        self._header = self._header or self._crypt(data[offset : offset + HEADER_BYTES])
        return _HEADER.unpack(self._header)

    def encrypt(self, seq: int, header: bytes, packet: bytes) -> tuple[bytes, ...]:
        return self._crypt(header), self._crypt(packet), self._tag(seq, header, packet)

    def open(self, seq: int, line: memoryview) -> bytes:
        header = self._header
        self._header = b""
        packet = self._crypt(line[HEADER_BYTES : -self.tag_bytes])
        if not hmac.compare_digest(self._tag(seq, header, packet), line[-self.tag_bytes :]):
            raise asyncssh.MACError(_CHANGED)
        return packet


REPLACEMENTS: dict[type, Callable[[object], PacketCipher]] = {
    GCMEncryption: _Gcm,
    ETMEncryption: _EncryptThenMac,
    BasicEncryption: _EncryptAndMac,
}
"""The PacketCipher for each of asyncssh's classes."""


def in_place_of(stock: object) -> PacketCipher:
    """Returns the PacketCipher that replaces asyncssh's cipher object."""
    return REPLACEMENTS[type(stock)](stock)
