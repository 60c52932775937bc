"""CMS EnvelopedData (RFC 5652, section 6) and AuthEnvelopedData (RFC 5083), as streams, for RSA recipients.

Anyone who learns whether a modified message had valid padding can decrypt the original. Three rules prevent that:

- A content key that cannot be decrypted is replaced by a random one (RFC 3218), so that the message takes the same
  path as one with damaged content.
- The caller answers all failures alike until the signature is verified.
- The layers inside refuse arbitrary bytes after their end. Otherwise, a signed message with appended blocks would be
  accepted exactly if their padding is valid.
"""

from __future__ import annotations

import os
from collections.abc import Generator, Sequence
from contextlib import suppress
from typing import Any

from cryptography.exceptions import InvalidTag, UnsupportedAlgorithm
from cryptography.hazmat.primitives import ciphers
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from cryptography.hazmat.primitives.ciphers import modes
from cryptography.hazmat.primitives.padding import PKCS7

from raftmft.as2 import ber, structures
from raftmft.as2.algorithms import CIPHERS_BY_OID, DIGESTS, RSA, RSA_OAEP, Buffer, Cipher, KeyPair, check_allowed
from raftmft.as2.certificates import X509Certificate
from raftmft.as2.errors import As2Error, Malformed, Modifier
from raftmft.as2.structures import Algorithm, CertificateId
from raftmft.immutable import immutable

PKCS1_TRANSPORT = Algorithm(RSA, structures.NO_PARAMETERS)
OAEP_TRANSPORT = Algorithm(RSA_OAEP, ber.element(ber.SEQUENCE))
NONCE_BYTES = 12
MIN_TAG_BYTES = 12
TAG_BYTES = 16
MAX_KEY_ATTEMPTS = 3
"""The RSA operations for one message. Several are needed only if our certificates share a serial number."""


def _engine(cipher: Cipher, key: bytes, iv: bytes) -> ciphers.Cipher[Any]:
    mode = modes.GCM(iv, min_tag_length=MIN_TAG_BYTES) if cipher.gcm else modes.CBC(iv)
    return ciphers.Cipher(cipher.algorithm(key), mode)


def _key_padding(transport: Algorithm) -> padding.PKCS1v15 | padding.OAEP:
    if transport.oid == RSA:
        return padding.PKCS1v15()
    if transport.oid != RSA_OAEP:
        raise _unsupported(f"the key transport {transport.oid}")
    digest, mask = transport.padding_digests("RSAES_OAEP_params", DIGESTS["sha1"])
    return padding.OAEP(padding.MGF1(mask.algorithm()), digest.algorithm(), None)


class Encryptor:
    """Encrypts `content_size` bytes to a certificate. The result is DER of exactly `size` bytes.

    OAEP uses its default digest, SHA-1, which is safe for this purpose and the only one that some products read.
    """

    def __init__(self, certificate: X509Certificate, cipher: Cipher, content_size: int, oaep: bool = False) -> None:
        key = os.urandom(cipher.key_bytes)
        if cipher.name == "3des-cbc":  # RFC 3370 requires odd parity in each byte.
            key = bytes(byte if byte.bit_count() % 2 else byte ^ 1 for byte in key)
        iv = os.urandom(NONCE_BYTES if cipher.gcm else cipher.block_bytes)
        padding_bytes = 0 if cipher.gcm else cipher.block_bytes - content_size % cipher.block_bytes
        encrypted_size = content_size + padding_bytes
        rest = encrypted_size + (len(ber.element(ber.OCTETS, bytes(TAG_BYTES))) if cipher.gcm else 0)
        recipient = _recipient_info(certificate, key, OAEP_TRANSPORT if oaep else PKCS1_TRANSPORT)
        self._header = ber.content_info(
            ber.AUTH_ENVELOPED if cipher.gcm else ber.ENVELOPED,
            structures.encode_integer(0),
            ber.element(ber.SET, recipient),
            _content_opening(cipher, iv, encrypted_size),
            rest=rest,
        )
        self._context: Any = _engine(cipher, key, iv).encryptor()
        self._padding = bytes([padding_bytes]) * padding_bytes
        self._gcm = cipher.gcm
        self._remaining = content_size
        self.smime_type = "authEnveloped-data" if cipher.gcm else "enveloped-data"
        self.size = len(self._header) + rest

    def encode(self, data: Buffer, last: bool) -> bytes:
        """Returns the output for the next piece. Content of another size never completes the message."""
        self._remaining -= len(data)
        if self._remaining < 0 or (last and self._remaining):
            raise As2Error("the file changed while it was being sent: send it again")
        output: bytes = self._header + self._context.update(data)
        self._header = b""
        if last:
            output += self._context.update(self._padding) + self._context.finalize()
            if self._gcm:
                output += ber.element(ber.OCTETS, self._context.tag)
        return output


def _recipient_info(certificate: X509Certificate, key: bytes, transport: Algorithm) -> bytes:
    public_key = certificate.public_key()
    if isinstance(public_key, rsa.RSAPublicKey):
        with suppress(ValueError):
            encrypted_key = public_key.encrypt(key, _key_padding(transport))
            return ber.element(
                ber.SEQUENCE,
                structures.encode_integer(0),
                certificate.issuer_and_serial,
                transport.encode(),
                ber.element(ber.OCTETS, encrypted_key),
            )
    raise As2Error(
        "the partner's certificate cannot be used for encryption: ask the partner for one with an RSA key "
        "of at least 2048 bits"
    )


def _content_opening(cipher: Cipher, iv: bytes, size: int) -> bytes:
    parameters = ber.element(ber.OCTETS, iv)
    if cipher.gcm:
        parameters = ber.element(ber.SEQUENCE, parameters, structures.encode_integer(TAG_BYTES))
    return ber.opening(
        ber.SEQUENCE,
        ber.DATA,
        Algorithm(cipher.oid, parameters).encode(),
        ber.opening(ber.IMPLICIT_0, rest=size),
        rest=size,
    )


@immutable
class RecipientInfo:
    """The content key, encrypted to one certificate."""

    identifier: CertificateId
    algorithm: Algorithm
    encrypted_key: bytes

    def decrypt(self, key_pair: KeyPair) -> bytes:
        """Returns the content key. With a wrong key pair, the result is empty or random."""
        scheme = _key_padding(self.algorithm)
        key = key_pair.key
        if isinstance(key, rsa.RSAPrivateKey):
            with suppress(ValueError, UnsupportedAlgorithm):
                return key.decrypt(self.encrypted_key.rjust((key.key_size + 7) // 8, b"\0"), scheme)
        return b""


def _read_recipients(reader: ber.Reader) -> ber.Reading[list[RecipientInfo]]:
    if (yield from reader.peek()) == ber.CONTEXT_0:
        yield from reader.element(opaque=True)  # The originator's certificates.
    recipients = []
    yield from reader.enter(ber.SET)
    while tag := (yield from reader.peek()):
        if tag != ber.SEQUENCE:
            yield from reader.element(opaque=True)  # A recipient with key agreement or a password.
            continue
        match (yield from reader.children(ber.SEQUENCE)):
            case [_, identifier, algorithm, key]:
                recipients.append(
                    RecipientInfo(
                        CertificateId.decode(identifier), Algorithm.decode(algorithm), structures.decode_octets(key)
                    )
                )
            case _:
                raise Malformed("invalid RecipientInfo")
    yield from reader.leave()
    if not recipients:
        raise _unsupported("a key that is not an RSA key")
    return recipients


def _unsupported(what: str) -> As2Error:
    return As2Error(
        f"the message is encrypted with {what}, which is not supported: ask the partner to use aes256-cbc and RSA",
        Modifier.DECRYPTION_FAILED,
    )


class Decryptor(ber.Decoder):
    """Yields the plaintext of a message to one of `keys`. `cipher` and `recipient` are set before the first piece.

    If `key_error` is set, the plaintext is random, and that error is the real reason for any failure in parsing it.
    `recipient` depends only on the identifier in the message, so a reply may reveal it.
    """

    SUBJECT = "the encrypted message"
    MODIFIER = Modifier.DECRYPTION_FAILED
    CONTENT_TYPES = (ber.ENVELOPED, ber.AUTH_ENVELOPED)

    def __init__(self, keys: Sequence[KeyPair], allow_legacy: bool = False) -> None:
        super().__init__()
        self._keys = keys
        self._allow_legacy = allow_legacy
        self.cipher: Cipher | None = None
        self.recipient: X509Certificate | None = None
        self.key_error: As2Error | None = None

    def _fields(self, reader: ber.Reader, content_type: bytes) -> ber.Content:
        recipients = yield from _read_recipients(reader)
        yield from reader.enter(ber.SEQUENCE)
        yield from reader.element()  # The type of the plaintext.
        cipher, iv, tag_bytes = self._read_cipher(Algorithm.decode((yield from reader.element())))
        try:
            context: Any = _engine(cipher, self._content_key(recipients, cipher), iv).decryptor()
        except UnsupportedAlgorithm:
            raise _unsupported(cipher.name) from None
        except ValueError:
            raise Malformed("invalid initialization vector") from None
        last = yield from _decrypt_all_but_last(reader.string(ber.IMPLICIT_0), context)
        yield from reader.leave()
        if content_type == ber.AUTH_ENVELOPED:
            # Authenticated attributes follow the content, but GCM needs them before it.
            if not cipher.gcm or (yield from reader.peek()) == ber.CONTEXT_1:
                raise _unsupported("authenticated attributes, or authentication without GCM")
            tag = structures.decode_octets((yield from reader.element()))
            last += tag
            tag_bytes = len(tag)
        try:
            if cipher.gcm:  # In EnvelopedData, the tag is the end of the ciphertext.
                plaintext = context.update(last[:-tag_bytes]) + context.finalize_with_tag(last[-tag_bytes:])
            else:
                unpadder = PKCS7(cipher.block_bytes * 8).unpadder()
                plaintext = unpadder.update(context.update(last) + context.finalize()) + unpadder.finalize()
        except InvalidTag, ValueError:
            raise self.key_error or Malformed("wrong authentication tag" if cipher.gcm else "wrong padding") from None
        if self.key_error:
            raise self.key_error
        yield plaintext

    def _read_cipher(self, algorithm: Algorithm) -> tuple[Cipher, bytes, int]:
        """Returns the cipher, its IV and, for GCM, the length of its tag."""
        self.cipher = CIPHERS_BY_OID.get(algorithm.oid)
        if self.cipher is None:
            raise _unsupported(f"the cipher {algorithm.oid}")
        iv, number = algorithm.cipher_parameters()
        if self.cipher.gcm and number is not None and not MIN_TAG_BYTES <= number <= TAG_BYTES:
            raise Malformed("invalid length of the authentication tag")
        check_allowed(self.cipher, self._allow_legacy)
        # The default of RFC 5084 is the short tag, but libas2 sends a bare nonce with a full tag.
        return self.cipher, iv, number or (MIN_TAG_BYTES if algorithm.parameters[0] == ber.SEQUENCE else TAG_BYTES)

    def _content_key(self, recipients: list[RecipientInfo], cipher: Cipher) -> bytes:
        candidates = [
            (match, recipient, pair)
            for recipient in recipients
            for pair in self._keys
            if (match := recipient.identifier.match(pair.certificate))
        ]
        if not candidates:
            raise As2Error(
                f"the message is encrypted to a certificate ({recipients[0].identifier}) that the identity "
                "does not have: send the partner the identity's current certificate",
                self.MODIFIER,
            )
        candidates.sort(key=lambda candidate: candidate[0], reverse=True)
        self.recipient = candidates[0][2].certificate
        key = os.urandom(cipher.key_bytes)
        self.key_error = As2Error(
            "the message names the identity's certificate, but its key cannot decrypt it: "
            "compare the certificate's fingerprint with the partner",
            self.MODIFIER,
        )
        # Every candidate is tried, the best one last, so that the time does not show which of them succeeded.
        for _, recipient, pair in reversed(candidates[:MAX_KEY_ATTEMPTS]):
            decrypted = recipient.decrypt(pair)
            if len(decrypted) == cipher.key_bytes:
                key = decrypted
                self.key_error = None
        return key


def _decrypt_all_but_last(content: ber.Content, context: ciphers.CipherContext) -> Generator[bytes | None, None, bytes]:
    """Yields plaintext, and returns the end of the ciphertext, which has the padding or the tag."""
    held = b""
    for piece in content:
        if piece is None:
            yield None
            continue
        if len(piece) < TAG_BYTES:
            joined = held + piece
            held = joined[:-TAG_BYTES]
            piece = joined[-TAG_BYTES:]
        yield context.update(held)  # Holding back a whole piece avoids a copy.
        held = bytes(piece)
    yield context.update(memoryview(held)[:-TAG_BYTES])
    return held[-TAG_BYTES:]
