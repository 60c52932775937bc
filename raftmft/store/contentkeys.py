"""Encryption at rest: how a worker encrypts and decrypts the chunks that are stored on disk and sent to other members.

A worker encrypts each chunk before it is hashed and stored, and decrypts it after it has been read and verified. A
chunk's id is therefore the hash of its ciphertext, and reveals nothing about the content without the keys. Everything
below the worker (store, replication, repair, scrub, sweep) handles opaque bytes and needs no key.

    encrypted chunk    8 B name of the key | 12 B nonce | AES-256-GCM of the content, with its 16 B tag

The nonce is a secret function of the content. Different contents therefore get different nonces, while equal contents
give equal ciphertext under the same key and can be deduplicated. A stored chunk is encrypted if it is exactly this
overhead longer than its length in the file.

Each key has one of two nonce functions, and keeps it, so that new chunks match those that are already stored under it.
Decryption reads the nonce from the chunk and works for both.

    BLAKE3 nonce       keyed BLAKE3 of the content
    GMAC nonce         keyed BLAKE3 of the content's 16 B GMAC, which is faster to compute than BLAKE3 of the content

The GMAC nonce is a pseudorandom function of a universal hash, the construction of the synthetic IV in AES-GCM-SIV
(RFC 8452). GMAC with a fixed IV is GHASH plus a constant. GHASH includes the length, and two different contents of at
most 2^16 blocks have the same GHASH for at most 2^16 + 1 of its 2^128 keys. Choosing such a pair requires knowledge of
the key. The GMAC values, which would reveal it, are never stored or sent: only the output of keyed BLAKE3 is visible,
and that shows nothing but whether two inputs were equal. A pair of contents thus shares a nonce with a probability of
about 2^-112 + 2^-96, compared with 2^-96 for the BLAKE3 nonce. The keys for GMAC, for each use of BLAKE3 and for
encryption are derived separately.

The node supplies the keys, which it derives from those in the vault (node/keys/vault.py). The newest key encrypts, and
all keys decrypt. Rotating the cluster key adds a new one, and no content has to be rewritten. Index chunks contain only
ids and are read by the node, so they are not encrypted.
"""

from __future__ import annotations

from collections.abc import Sequence

from blake3 import blake3
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers import Cipher
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.ciphers.algorithms import AES256
from cryptography.hazmat.primitives.ciphers.modes import GCM

from raftmft.core.manifest import ENCRYPTION_BYTES
from raftmft.errors import RaftmftError

Buffer = bytes | bytearray | memoryview
Bytes = bytes | memoryview

NAME_SIZE = 8
NONCE_SIZE = 12
TAG_SIZE = 16
SECRET_SIZE = 32
WITH_GMAC_NONCES = b"\x02"
"""Follows the SECRET_SIZE bytes of a secret whose key uses GMAC nonces."""
_GMAC_IV = bytes(NONCE_SIZE)
_HEAD = NAME_SIZE + NONCE_SIZE
_SMALL_BYTES = 64 << 10
"""Up to this size, creating an encryptor would cost more than copying the ciphertext."""
_CONTEXT = "raftmft 2026-12 {} of stored content v1"


class KeyUnknown(RaftmftError):
    """The chunk is encrypted with a key that this worker has not received, or that the cluster has lost."""


class _Key:
    """The name, nonce keys and encryption key that are derived from one of the cluster's secrets."""

    def __init__(self, secret: bytes) -> None:
        def derived(purpose: str) -> bytes:
            return blake3(secret[:SECRET_SIZE], derive_key_context=_CONTEXT.format(purpose)).digest()

        self.name = derived("key name")[:NAME_SIZE]
        self._key = AES256(derived("encryption"))
        self._aead = AESGCM(derived("encryption"))
        self._gmac = AESGCM(derived("GMAC")) if secret[SECRET_SIZE:] == WITH_GMAC_NONCES else None
        self._for_nonces = derived("nonces" if self._gmac is None else "GMAC nonces")

    def encrypt(self, content: Buffer, buffer: memoryview) -> memoryview:
        end = _HEAD + len(content)
        hashed = content if self._gmac is None else self._gmac.encrypt(_GMAC_IV, b"", content)
        nonce = blake3(hashed, key=self._for_nonces).digest(NONCE_SIZE)
        buffer[:_HEAD] = self.name + nonce
        if end <= _SMALL_BYTES:
            buffer[_HEAD : end + TAG_SIZE] = self._aead.encrypt(nonce, content, None)
        else:
            encryptor = Cipher(self._key, GCM(nonce)).encryptor()
            encryptor.update_into(content, buffer[_HEAD : end + TAG_SIZE])
            encryptor.finalize()
            buffer[end : end + TAG_SIZE] = encryptor.tag
        return buffer[: end + TAG_SIZE]

    def decrypt(self, stored: memoryview, buffer: memoryview | None) -> memoryview:
        if buffer is None:  # for a small chunk, creating a decryptor would cost more than decrypting
            return memoryview(self._aead.decrypt(stored[NAME_SIZE:_HEAD], stored[_HEAD:], None))
        end = len(stored) - TAG_SIZE
        decryptor = Cipher(self._key, GCM(bytes(stored[NAME_SIZE:_HEAD]), bytes(stored[end:]))).decryptor()
        length = decryptor.update_into(stored[_HEAD:end], buffer)
        decryptor.finalize()
        return buffer[:length]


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

    def encrypt(self, content: Buffer, buffer: memoryview) -> Buffer:
        """Returns the stored form of a chunk: the ciphertext, or `content` itself if encryption is off.

        The ciphertext is written to `buffer`, which must be at least ENCRYPTION_BYTES longer than the content.
        """
        newest = self._newest
        return content if newest is None else newest.encrypt(content, buffer)

    def decrypt(self, stored: Bytes, length: int, buffer: memoryview | None = None) -> Bytes:
        """Returns the `length` bytes of content in a verified chunk. An unencrypted chunk is returned as it is.

        The plaintext is written to `buffer`, a buffer of MAX_STORED bytes, if it is given. Raises KeyUnknown, or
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
            return key.decrypt(memoryview(stored), buffer)
        except InvalidTag:
            raise RaftmftError("a chunk of this file cannot be decrypted: its manifest is damaged") from None
