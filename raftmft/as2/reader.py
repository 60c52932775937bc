"""Reads an AS2 message as a stream: decrypts, decompresses and verifies it, in whichever order it was built.

A message is a chain of layers. Each contains exactly one MIME entity, and the innermost entity is the payload. Since
the chain never branches, a signature anywhere in it covers the whole payload. Each kind of layer may occur once, which
bounds the nesting. The signature comes last, so the caller must not trust any piece until `finish` has completed.

The MIC of a signed message is the digest that was signed, even if the sender requests another algorithm (RFC 4130,
section 7.4.3), unless the policy has `requested_mic`. Without a signature, it covers the decrypted and decompressed
entity with its headers, and for a plain message only the HTTP body.

CBC has no integrity check. If arbitrary bytes were ignored between the encryption and the signature, anyone could add
blocks to a captured message, and learn about their plaintext from whether the message is still accepted. Each such
change also produces a block of random bytes, so the ignored bytes there must be text.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from raftmft.as2 import ber, mime
from raftmft.as2.algorithms import DIGESTS, Buffer, Digest, Hash, KeyPair, find_digest
from raftmft.as2.certificates import X509Certificate
from raftmft.as2.compression import Decompressor
from raftmft.as2.envelopes import Decryptor
from raftmft.as2.errors import As2Error, LimitExceeded, Modifier
from raftmft.as2.headers import default_name, file_name, parse_mdn_request
from raftmft.as2.mime import Headers
from raftmft.as2.signatures import MAX_SIGNATURE_BYTES, OpaqueReader, Signature
from raftmft.as2.signed_parts import DEFAULT_MIC_DIGEST, PartVerifier, format_mic, signature_in
from raftmft.immutable import immutable

MAX_SIGNATURE_PART_BYTES = 2 * MAX_SIGNATURE_BYTES
MAX_FRAMING_BYTES = 1 << 20


@immutable
class InboundPolicy:
    """What a partner may send. The size is that of the payload."""

    max_size_bytes: int
    allow_unsigned: bool = False
    allow_unencrypted: bool = False
    legacy_algorithms: bool = False
    requested_mic: bool = False

    @property
    def max_encoded_bytes(self) -> int:
        """The limit for each layer around the payload, including the HTTP body."""
        return self.max_size_bytes * mime.MAX_ENCODING_FACTOR + MAX_FRAMING_BYTES


class Piece(NamedTuple):
    """A piece of the payload, or else of the signed part's body if that differs from the payload."""

    data: Buffer
    is_payload: bool


@immutable
class SignedPart:
    """A verified, detached signature. It covers `head` and the body; if `canonical`, after `CanonicalLines`."""

    head: bytes
    signature: bytes
    certificate: X509Certificate
    algorithm: str
    body_is_payload: bool
    canonical: bool


@immutable
class ReceivedMessage:
    """A complete message that meets the policy. `name` is safe as one component of a path."""

    name: str
    mic: str
    encryption: str | None
    compressed: bool
    signed: SignedPart | None


class MessageReader:
    """Reads one message. Exhaust each iterator; it raises As2Error if the message is refused."""

    result: ReceivedMessage
    """Set when `finish` has completed."""

    def __init__(
        self,
        http_headers: Headers,
        keys: Sequence[KeyPair],
        certificates: Sequence[X509Certificate],
        policy: InboundPolicy,
    ) -> None:
        request = parse_mdn_request(http_headers)
        requested = find_digest(request.algorithms[0]) if request and request.algorithms else None
        name = default_name(http_headers.get("message-id", ""))
        self._message = _Message(keys, certificates, policy, requested, name)
        self._entity = _Entity(self._message, http_headers)

    @property
    def encrypted(self) -> bool:
        """Whether decryption has begun. From then on, the reason of an error must not be revealed to the sender."""
        return "enveloped" in self._message.layers

    @property
    def recipient(self) -> X509Certificate | None:
        """Our certificate that the message names, whether or not its key decrypts the message."""
        return self._message.decryptor.recipient if self._message.decryptor else None

    def feed(self, data: Buffer) -> Iterator[Piece]:
        """Reads the next piece of the HTTP body. The results may refer to its buffer."""
        return self._entity.push(data, last=False)

    def finish(self) -> Iterator[Piece]:
        """Yields the remaining pieces, checks that every layer is complete, and verifies the signature."""
        yield from self._entity.push(b"", last=True)
        message = self._message
        self.result = ReceivedMessage(
            message.name, message.mic, message.encryption, "compressed" in message.layers, message.signed
        )


@dataclass(slots=True)
class _Message:
    """The settings that the layers share, and their findings."""

    keys: Sequence[KeyPair]
    certificates: Sequence[X509Certificate]
    policy: InboundPolicy
    requested: Digest | None
    name: str
    layers: set[str] = field(default_factory=set)
    mic: str = ""
    encryption: str | None = None
    decryptor: Decryptor | None = None
    signed: SignedPart | None = None

    @property
    def is_malleable(self) -> bool:
        """Whether the next layer is inside the encryption, but outside the signature."""
        return "enveloped" in self.layers and "signed" not in self.layers

    def add_layer(self, kind: str) -> None:
        if kind in self.layers:
            raise LimitExceeded(
                f"the message has more than one {kind} layer; a file that is itself S/MIME must be "
                "sent as application/octet-stream"
            )
        self.layers.add(kind)


class _Layer(Protocol):
    def push(self, data: Buffer, last: bool) -> Iterator[Piece]:
        """Reads the next piece. `last` is true in exactly one call, the final one."""


class _Entity:
    """A header block, unless HTTP has supplied the headers, and a body that is passed to the layer for its type."""

    def __init__(self, message: _Message, headers: Headers | None = None, *, is_signed: bool = False) -> None:
        self.head = b""
        self.headers = headers
        self.body_is_payload = False
        self._message = message
        self._is_signed = is_signed
        self._start = bytearray()
        self._body: _Layer | None = None
        self._mic_hash: Hash | None = None
        self._size_bytes = 0

    def push(self, data: Buffer, last: bool) -> Iterator[Piece]:
        message = self._message
        self._size_bytes += len(data)
        if self._size_bytes > message.policy.max_encoded_bytes:
            raise _too_large(message.policy)
        if self.headers is None:
            data = self._read_head(data, last)
        if self.headers is None or not (data or last):
            return
        if self._body is None:
            self._decoder = mime.body_decoder(self.headers, data)
            self._body = self._open_body(self.headers)
        if self._is_signed and data and not self.body_is_payload:
            yield Piece(data, is_payload=False)
        yield from self._body.push(self._decoder.decode(data, last), last)
        if self._mic_hash is not None:
            self._mic_hash.update(data)
            if last and message.signed is None:
                message.mic = format_mic(self._mic_hash.digest(), message.requested or DEFAULT_MIC_DIGEST)

    def _read_head(self, data: Buffer, last: bool) -> Buffer:
        """Collects the header block, and returns the rest of `data`."""
        known = len(self._start)
        self._start += data[: mime.MAX_HEAD_BYTES + 1]
        size = mime.head_size(self._start, max(0, known - 2))
        if size is None:
            if not last:
                return b""
            if not self._start.endswith(b"\n"):
                raise As2Error(f"a part of the message has no complete MIME headers; {mime.HEAD_ADVICE}")
            size = len(self._start)  # a part without a body needs no blank line
        self.head = bytes(self._start[:size])
        self.headers = mime.parse_head(self.head)
        return memoryview(data)[size - known :]

    def _open_body(self, headers: Headers) -> _Layer:
        message = self._message
        content_type = mime.media_type(headers)
        name = file_name(headers)
        is_wrapper = content_type.startswith(("application/pkcs7-mime", "multipart/"))
        if name and not (is_wrapper and name.lower().startswith("smime.p7")):
            message.name = name  # inner entities come later, so a signed name replaces an unsigned one
        if message.is_malleable and is_wrapper:
            _require_text(self.head)
        if content_type == "application/pkcs7-mime":
            return _Cms(message)
        if content_type == "multipart/signed":
            return _MultipartSigned(message, headers)
        if "signed" not in message.layers:
            self._mic_hash = (message.requested or DEFAULT_MIC_DIGEST).new()
            self._mic_hash.update(self.head)
        if content_type.startswith("multipart/"):
            return _Attachment(message, headers)
        self.body_is_payload = self._decoder.is_identity
        return _Payload(message)


class _Payload:
    """The innermost layer. All others are known when it begins, so it enforces the required protections."""

    def __init__(self, message: _Message) -> None:
        if "enveloped" not in message.layers and not message.policy.allow_unencrypted:
            raise As2Error(
                "the message is not encrypted, but this partner must encrypt", Modifier.INSUFFICIENT_SECURITY
            )
        if "signed" not in message.layers and not message.policy.allow_unsigned:
            raise As2Error("the message is not signed, but this partner must sign", Modifier.INSUFFICIENT_SECURITY)
        self._policy = message.policy
        self._size_bytes = 0

    def push(self, data: Buffer, last: bool) -> Iterator[Piece]:
        self._size_bytes += len(data)
        if self._size_bytes > self._policy.max_size_bytes:
            raise _too_large(self._policy)
        if data:
            yield Piece(data, is_payload=True)


class _Attachment:
    """A multipart body, such as multipart/related, that must contain exactly one file."""

    def __init__(self, message: _Message, headers: Headers) -> None:
        message.add_layer("multipart")
        self._splitter = mime.MultipartSplitter(headers, strict=message.is_malleable)
        self._entity = _Entity(message)

    def push(self, data: Buffer, last: bool) -> Iterator[Piece]:
        for number, piece, ends_part in self._splitter.split(data, last):
            if number > 1:
                raise As2Error("the message has several attachments; the sender must use one message for each file")
            yield from self._entity.push(piece, ends_part)
        if last and self._entity.headers is None:
            raise As2Error("the message contains no file")


class _SignedEntity:
    """The entity that a signature covers."""

    def __init__(self, message: _Message, expected: Sequence[Digest]) -> None:
        self._message = message
        self._entity = _Entity(message, is_signed=True)
        self._verifier = PartVerifier(expected, message.requested if message.policy.requested_mic else None)

    def push(self, data: Buffer, last: bool) -> Iterator[Piece]:
        entity = self._entity
        had_headers = entity.headers is not None
        yield from entity.push(data, last)
        if entity.headers is not None and not had_headers:
            encoding = mime.transfer_encoding(entity.headers)
            # Where line ends are syntax, someone could change them to hide signed headers or content.
            has_syntax = (
                encoding == "quoted-printable"
                or mime.media_type(entity.headers).startswith("multipart/")
                or re.search(rb"\r(?!\n)", entity.head)
            )
            self._verifier.may_be_text = encoding != "binary" and not has_syntax
            self._verifier.is_declared_text = encoding in ("7bit", "8bit")
        self._verifier.update(data)

    def verify(self, signature: Signature) -> None:
        message = self._message
        signer, message.mic, canonical = self._verifier.verify(
            signature, message.certificates, message.policy.legacy_algorithms
        )
        message.signed = SignedPart(
            self._entity.head,
            signature.der,
            signer.certificate,
            signer.digest.name,
            self._entity.body_is_payload,
            canonical,
        )


class _MultipartSigned:
    """A signed entity, followed by its detached signature."""

    def __init__(self, message: _Message, headers: Headers) -> None:
        self._strict = message.is_malleable
        message.add_layer("signed")
        self._splitter = mime.MultipartSplitter(headers, strict=self._strict)
        self._content = _SignedEntity(message, _expected_digests(headers, message.policy))
        self._signature_part = bytearray()

    def push(self, data: Buffer, last: bool) -> Iterator[Piece]:
        for number, piece, ends_part in self._splitter.split(data, last):
            if number == 1:
                yield from self._content.push(piece, ends_part)
            elif number > 2:
                raise As2Error("the message has a part that its signature does not cover")
            elif len(self._signature_part) + len(piece) > MAX_SIGNATURE_PART_BYTES:
                raise LimitExceeded(f"the part with the signature exceeds {MAX_SIGNATURE_PART_BYTES} bytes")
            else:
                self._signature_part += piece
        if last:
            if not self._signature_part:
                raise As2Error("the message is multipart/signed, but has no signature", Modifier.AUTHENTICATION_FAILED)
            part = bytes(self._signature_part)
            if self._strict:
                _require_text(part[: mime.head_size(part)])
            self._content.verify(Signature(signature_in(part)))


class _Cms:
    """Encrypted, compressed or opaquely signed content. Its first bytes say which, since smime-type is often wrong."""

    def __init__(self, message: _Message) -> None:
        self._message = message
        self._start = b""
        self._decoder: ber.Decoder | None = None
        self._content: _Entity | _SignedEntity | None = None

    def push(self, data: Buffer, last: bool) -> Iterator[Piece]:
        if self._decoder is None:
            data = self._start + data
            if len(data) < ber.KIND_BYTES and not last:
                self._start = data
                return
            self._decoder = self._open_decoder(data[: ber.KIND_BYTES])
        try:
            yield from self._decode(self._decoder, data, last)
        except As2Error:
            if isinstance(self._decoder, Decryptor) and self._decoder.key_error:
                raise self._decoder.key_error from None
            raise

    def _decode(self, decoder: ber.Decoder, data: Buffer, last: bool) -> Iterator[Piece]:
        for piece in decoder.feed(data):
            if self._content is None:
                self._content = (
                    _SignedEntity(self._message, decoder.digests)
                    if isinstance(decoder, OpaqueReader)
                    else _Entity(self._message)
                )
            yield from self._content.push(piece, last=False)
        if not last:
            return
        decoder.finish()
        if self._content is None:
            raise As2Error("the message contains no file")
        yield from self._content.push(b"", last=True)
        if isinstance(decoder, OpaqueReader):
            assert isinstance(self._content, _SignedEntity)
            self._content.verify(decoder.signature)
        elif isinstance(decoder, Decryptor) and decoder.cipher:
            self._message.encryption = decoder.cipher.name

    def _open_decoder(self, start: bytes) -> ber.Decoder:
        message = self._message
        kind = ber.content_kind(start)
        if kind is None:
            raise As2Error("an application/pkcs7-mime part is not encrypted, signed or compressed CMS data")
        message.add_layer(kind)
        if kind == "enveloped":
            message.decryptor = Decryptor(message.keys, allow_legacy=message.policy.legacy_algorithms)
            return message.decryptor
        return OpaqueReader() if kind == "signed" else Decompressor(message.policy.max_encoded_bytes)


def _expected_digests(headers: Headers, policy: InboundPolicy) -> list[Digest]:
    """Returns the digests with which the signature may have been made."""
    allowed = [digest for digest in DIGESTS.values() if policy.legacy_algorithms or not digest.legacy]
    announced = [find_digest(name.strip()) for name in mime.parameters(headers).get("micalg", "").split(",")]
    if any(digest and digest.legacy for digest in announced):
        announced.append(DIGESTS["sha256"])  # some senders announce SHA-1 whatever they use
    return [digest for digest in allowed if digest in announced] or allowed


def _require_text(head: bytes) -> None:
    if re.search(r"[^\t\r\n -~\xa0-\ufffc\U00010000-\U0001ffff]", head.decode(errors="replace")):
        raise As2Error("the MIME headers outside the signature are not UTF-8 text")


def _too_large(policy: InboundPolicy) -> LimitExceeded:
    return LimitExceeded(f"the file exceeds this partner's maximum size of {policy.max_size_bytes} bytes")
