"""Decrypts and decompresses the data of a zip entry. The work of one call is bounded, and belongs in a thread."""

from __future__ import annotations

import hashlib
import hmac
import struct
import threading

import inflate64
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

AES_KEY_BYTES = {1: 16, 2: 24, 3: 32}
"""By the strength in the entry's header. The salt has half as many bytes."""
VERIFIER_BYTES = 2
MAC_BYTES = 10
_COUNTER = struct.Struct("<Q8x")
_FEED_BYTES = 64
_per_thread = threading.local()


class AesDecryptor:
    """WinZip's AE-1 and AE-2. Their CTR mode counts in little-endian order, which OpenSSL's cannot."""

    def __init__(self, password: bytes, salt: bytes) -> None:
        size = 2 * len(salt)
        keys = hashlib.pbkdf2_hmac("sha1", password, salt, 1000, 2 * size + VERIFIER_BYTES)
        self._cipher = Cipher(algorithms.AES(keys[:size]), modes.ECB()).encryptor()
        self._mac = hmac.new(keys[size : 2 * size], digestmod="sha1")
        self.verifier = keys[2 * size :]
        self._counter = 1
        self._key_stream = b""

    def decrypt(self, data: bytes) -> bytes:
        """Returns the next clear text, which is not yet authenticated."""
        self._mac.update(data)
        counters = range(self._counter, self._counter + (len(data) - len(self._key_stream)) // _COUNTER.size + 1)
        stream = self._key_stream + self._cipher.update(b"".join([_COUNTER.pack(counter) for counter in counters]))
        self._counter = counters.stop
        self._key_stream = stream[len(data) :]
        return (int.from_bytes(data) ^ int.from_bytes(stream[: len(data)])).to_bytes(len(data))

    def is_authentic(self, mac: bytes) -> bool:
        """Whether this is the authentication code of all the data."""
        return hmac.compare_digest(self._mac.digest()[:MAC_BYTES], mac)


class Inflater64:
    """Deflate64, with the interface of zlib's decompression objects.

    inflate64 cannot continue after it has limited its output, so its input is limited instead: 18 bits yield at most
    65,538 bytes, and one feed therefore less than 2 MiB. It also never releases the object that it is given, so it
    gets only a reused buffer, or single bytes, which Python shares.
    """

    def __init__(self) -> None:
        self._inflater = inflate64.Inflater()
        self._output = bytearray()
        self.unconsumed_tail = b""
        self.eof = False

    def decompress(self, data: bytes, max_length: int) -> bytes:
        """Returns fewer than `max_length` bytes only if it needs more data or is at the end. Raises ValueError."""
        at = 0
        buffer = vars(_per_thread).setdefault("buffer", bytearray(_FEED_BYTES))
        while at < len(data) and len(self._output) < max_length and not self._inflater.eof:
            if len(data) - at >= _FEED_BYTES:
                buffer[:] = data[at : at + _FEED_BYTES]
                feed = buffer
            else:
                feed = data[at : at + 1]
            self._output += self._inflater.inflate(feed)
            at += len(feed)
        piece = bytes(self._output[:max_length])
        del self._output[:max_length]
        self.unconsumed_tail = data[at:]
        self.eof = self._inflater.eof and not self._output
        return piece
