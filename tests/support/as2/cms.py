"""Key pairs and shortcuts for tests of CMS messages."""

from __future__ import annotations

import zlib
from datetime import UTC, datetime
from functools import cache

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding

from raftmft.as2 import ber, compression
from raftmft.as2.algorithms import CIPHERS, DIGESTS, KeyPair
from raftmft.as2.certificates import X509Certificate, load_certificate
from raftmft.as2.envelopes import Encryptor
from raftmft.as2.signatures import sign
from raftmft.text import certificate_lists

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def certified(key, name: str, serial: int | None = None) -> KeyPair:
    """Adds a self-signed certificate to a key."""
    subject = x509.Name.from_rfc4514_string(f"CN={name},O=Example,C=DE")
    builder = x509.CertificateBuilder(
        subject,
        subject,
        key.public_key(),
        serial or x509.random_serial_number(),
        datetime(2020, 1, 1),
        datetime(2120, 1, 1),
    )
    builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    return KeyPair(load_certificate(builder.sign(key, hashes.SHA256()).public_bytes(Encoding.DER)), key)


def from_pem(pem: str) -> X509Certificate:
    return load_certificate(*certificate_lists.parse(pem))


@cache
def key_pair(name: str) -> KeyPair:
    """Returns the same pair for the same name. The key is RSA unless the name is "ec"."""
    key = ec.generate_private_key(ec.SECP256R1()) if name == "ec" else rsa.generate_private_key(65537, 2048)
    return certified(key, name)


def decode(decoder: ber.Decoder, message: bytes, step: int = 1 << 30) -> bytes:
    """Feeds a message in pieces of `step` bytes, and returns its content."""
    content = b"".join(piece for at in range(0, len(message), step) for piece in decoder.feed(message[at : at + step]))
    decoder.finish()
    return content


def digests_of(content: bytes) -> dict[str, bytes]:
    return {name: digest.new(content).digest() for name, digest in DIGESTS.items()}


def signed(content: bytes, pair: KeyPair, digest: str = "sha256") -> bytes:
    return sign(digests_of(content)[digest], DIGESTS[digest], pair, NOW)


def encrypted(content: bytes, pair: KeyPair, cipher: str = "aes256-cbc", oaep: bool = False) -> bytes:
    encryptor = Encryptor(pair.certificate, CIPHERS[cipher], len(content), oaep)
    message = encryptor.encode(content[:5], last=False) + encryptor.encode(content[5:], last=True)
    assert len(message) == encryptor.size
    return message


def compressed(content: bytes) -> bytes:
    deflated = zlib.compress(content)
    return compression.header(len(deflated)) + deflated


def indefinite(tag: int, *parts: bytes) -> bytes:
    return bytes([tag | ber.CONSTRUCTED, ber.INDEFINITE]) + b"".join(parts) + ber.END_OF_CONTENTS


def fragments(content: bytes, size: int) -> bytes:
    return b"".join(ber.element(ber.OCTETS, content[at : at + size]) for at in range(0, len(content), size))


def children(element: bytes) -> list[bytes]:
    """Returns the elements inside a small element."""
    reader = ber.Reader()
    reader.supply(element)
    try:
        next(reader.children(element[0]))
    except StopIteration as end:
        return end.value
    raise EOFError("the element is incomplete")


def fields_of(message: bytes) -> list[bytes]:
    """Returns the fields of a small CMS message, starting with its version."""
    return children(children(children(message)[1])[0])


def streamed(content_type: bytes, *fields: bytes) -> bytes:
    """Returns a CMS message with indefinite lengths."""
    return indefinite(ber.SEQUENCE, content_type, indefinite(ber.CONTEXT_0, indefinite(ber.SEQUENCE, *fields)))


def with_string(message: bytes, *parts: bytes) -> bytes:
    """Replaces the content of a signed or compressed message with a constructed string of these elements."""
    fields = fields_of(message)
    fields[2] = indefinite(ber.SEQUENCE, ber.DATA, indefinite(ber.CONTEXT_0, indefinite(ber.OCTETS, *parts)))
    return streamed(children(message)[0], *fields)
