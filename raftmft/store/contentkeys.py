"""Encryption at rest: how a worker encrypts and decrypts the chunks that are stored on disk and sent to other members.

A worker encrypts each chunk before it is hashed and stored, and decrypts it after it has been read and verified. A
chunk's id is therefore the hash of its ciphertext, and reveals nothing about the content without the keys. Everything
below the worker (store, replication, repair, scrub, sweep) handles opaque bytes and needs no key.

    encrypted chunk    8 B name of the key | 12 B nonce | AES-256-GCM of the content, with its 16 B tag

The nonce is a keyed hash of the content. Different contents therefore get different nonces, while equal contents give
equal ciphertext under the same key and can be deduplicated. A stored chunk is encrypted if it is exactly this overhead
longer than its length in the file.

The node supplies the keys, which it derives from those in the vault (node/keys/vault.py). The newest key encrypts, and
all keys decrypt. Rotating the cluster key adds a new one, and no content has to be rewritten. Index chunks contain only
ids and are read by the node, so they are not encrypted.
"""

from __future__ import annotations

from collections.abc import Sequence

from blake3 import blake3
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers import Cipher
from cryptography.hazmat.primitives.ciphers.algorithms import AES256
from cryptography.hazmat.primitives.ciphers.modes import GCM

from raftmft.core.manifest import ENCRYPTION_BYTES
from raftmft.errors import RaftmftError

Buffer = bytes | bytearray
Bytes = bytes | memoryview

NAME_SIZE, NONCE_SIZE, TAG_SIZE = 8, 12, 16
_HEAD = NAME_SIZE + NONCE_SIZE
_CONTEXT = "raftmft 2026-12 {} of stored content v1"


class KeyUnknown(RaftmftError):
    """The chunk is encrypted with a key that this worker has not received, or that the cluster has lost."""


class _Key:
    """The name, nonce key and encryption key that are derived from one of the cluster's secrets."""

    def __init__(self, secret: bytes) -> None:
        self.name = blake3(secret, derive_key_context=_CONTEXT.format("key name")).digest(NAME_SIZE)
        self._for_nonces = blake3(secret, derive_key_context=_CONTEXT.format("nonces")).digest()
        self._key = AES256(blake3(secret, derive_key_context=_CONTEXT.format("encryption")).digest())

    def encrypt(self, content: Buffer, room: memoryview) -> memoryview:
        end = _HEAD + len(content)
        nonce = blake3(content, key=self._for_nonces).digest(NONCE_SIZE)
        room[:_HEAD] = self.name + nonce
        encryptor = Cipher(self._key, GCM(nonce)).encryptor()
        encryptor.update_into(content, room[_HEAD : end + TAG_SIZE])
        encryptor.finalize()
        room[end : end + TAG_SIZE] = encryptor.tag
        return room[: end + TAG_SIZE]

    def decrypt(self, stored: memoryview, room: memoryview) -> memoryview:
        end = len(stored) - TAG_SIZE
        decryptor = Cipher(self._key, GCM(bytes(stored[NAME_SIZE:_HEAD]), bytes(stored[end:]))).decryptor()
        length = decryptor.update_into(stored[_HEAD:end], room)
        decryptor.finalize()
        return room[:length]


class ContentKeys:
    """A worker's keys. `go_by` is called on the event loop. The other methods may be called from any thread."""

    def __init__(self) -> None:
        self._keys: dict[bytes, _Key] = {}
        self._newest: _Key | None = None

    def go_by(self, secrets: Sequence[bytes], *, encrypts: bool) -> None:
        """Replaces the keys. The newest is last in `secrets`. New content is encrypted only if `encrypts` is set."""
        keys = [_Key(secret) for secret in secrets]
        self._keys = {key.name: key for key in keys}
        self._newest = keys[-1] if keys and encrypts else None

    def encrypt(self, content: Buffer, room: memoryview) -> Buffer | memoryview:
        """Returns the stored form of a chunk: the ciphertext, or `content` itself if encryption is off.

        The ciphertext is written to `room`, a reusable buffer of MAX_STORED bytes. Allocating a megabyte for each chunk
        would cost three times as much as encrypting it.
        """
        newest = self._newest
        return content if newest is None else newest.encrypt(content, room)

    def decrypt(self, stored: Bytes, length: int, room: memoryview | None = None) -> Bytes:
        """Returns the `length` bytes of content in a verified chunk. An unencrypted chunk is returned as it is.

        The plaintext is written to `room`, a buffer of MAX_STORED bytes, if it is given. Raises KeyUnknown, or
        RaftmftError if the chunk has the wrong length or fails authentication.
        """
        if len(stored) == length:
            return stored
        if len(stored) != length + ENCRYPTION_BYTES:
            raise RaftmftError("a chunk of this file has the wrong length: its manifest is damaged")
        key = self._keys.get(bytes(stored[:NAME_SIZE]))
        if key is None:
            raise KeyUnknown("this file's content is encrypted with a key that this cluster does not have")
        try:
            return key.decrypt(memoryview(stored), memoryview(bytearray(len(stored))) if room is None else room)
        except InvalidTag:
            raise RaftmftError("a chunk of this file cannot be decrypted: its manifest is damaged") from None
