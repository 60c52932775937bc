"""Builds AS2 messages layer by layer, as other products might, and runs the reader and the writer in memory."""

from __future__ import annotations

import base64
import binascii
import hashlib
from typing import NamedTuple

from raftmft.as2.headers import MdnRequest, MessageHeaders
from raftmft.as2.mime import format_head, split_entity
from raftmft.as2.reader import InboundPolicy, MessageReader, ReceivedMessage
from raftmft.as2.writer import MessageWriter, PreparedMessage, Protection
from tests.support.as2 import cms
from tests.support.as2.cms import key_pair

ADDRESS = MessageHeaders("SENDER", "RECEIVER", "<1@example.com>", MdnRequest(signed=True))
LENIENT = InboundPolicy(1 << 22, allow_unsigned=True, allow_unencrypted=True)
ENCODERS = {"base64": base64.encodebytes, "quoted-printable": lambda data: binascii.b2a_qp(data, istext=False)}


def part(body: bytes, encoding: str = "binary", content_type: str = "application/edi-x12; name=order.edi") -> bytes:
    head = format_head({"Content-Type": content_type, "Content-Transfer-Encoding": encoding})
    return head + ENCODERS.get(encoding, bytes)(body)


def multipart(content_type: str, *parts: bytes, newline: bytes = b"\r\n") -> bytes:
    boundary = content_type.partition(";")[0].encode()
    lines = [f"Content-Type: multipart/{content_type};".encode(), b'\tboundary="%b"' % boundary, b"", b"A preamble."]
    for entity in parts:
        lines += [b"--" + boundary, entity]
    return newline.join([*lines, b"--%b--" % boundary, b"An epilogue."])


def signature_part(entity: bytes, signer: str = "sender", digest: str = "sha256") -> bytes:
    return part(cms.signed(entity, key_pair(signer), digest), "base64", "application/x-pkcs7-signature")


def signed(entity: bytes, signer: str = "sender", digest: str = "sha256", newline: bytes = b"\r\n") -> bytes:
    return multipart("signed; micalg=SHA-256", entity, signature_part(entity, signer, digest), newline=newline)


def opaque(entity: bytes) -> bytes:
    content = cms.with_string(cms.signed(entity, key_pair("sender")), cms.fragments(entity, 100))
    return part(content, "binary", "application/pkcs7-mime")


def encrypted(entity: bytes, encoding: str = "binary") -> bytes:
    return part(cms.encrypted(entity, key_pair("receiver")), encoding, "application/x-pkcs7-mime; name=smime.p7m")


def compressed(entity: bytes, encoding: str = "binary") -> bytes:
    """The smime-type is deliberately wrong."""
    return part(cms.compressed(entity), encoding, "application/pkcs7-mime; smime-type=enveloped-data")


def mic_of(data: bytes, digest: str = "sha256") -> str:
    return f"{base64.b64encode(hashlib.new(digest, data).digest()).decode()}, {digest}"


def in_steps(data: bytes, step: int) -> list[memoryview]:
    return [memoryview(data)[start : start + step] for start in range(0, len(data), step)]


class Reading(NamedTuple):
    payload: bytes
    signed_body: bytes
    result: ReceivedMessage


def read(message: bytes, policy: InboundPolicy = LENIENT, step: int = 1 << 30, certificate=None) -> Reading:
    """Reads a message, whose first header block stands for the HTTP headers."""
    headers, body = split_entity(message)
    reader = MessageReader(headers, [key_pair("receiver")], [certificate or key_pair("sender").certificate], policy)
    pieces = [piece for data in in_steps(body, step) for piece in reader.feed(data)] + list(reader.finish())
    return Reading(
        b"".join(piece.data for piece in pieces if piece.is_payload),
        b"".join(piece.data for piece in pieces if not piece.is_payload),
        reader.result,
    )


def protection(sign: bool = True, encrypt: bool = True, **options: bool) -> Protection:
    return Protection(
        key_pair("sender") if sign else None,
        "sha256",
        key_pair("receiver").certificate,
        "aes256-cbc" if encrypt else None,
        **options,
    )


def write(
    content: bytes, how: Protection, name: str = "order.edi", address: MessageHeaders = ADDRESS, step: int = 1000
) -> tuple[PreparedMessage, bytes]:
    """Returns the result of the first pass, and the HTTP body."""
    writer = MessageWriter(address, name, "application/edi-x12", how)
    for data in in_steps(content, step):
        writer.measure(data)
    prepared = writer.prepare()
    return prepared, b"".join(
        [*(piece for data in in_steps(content, step) for piece in writer.feed(data)), *writer.finish()]
    )
