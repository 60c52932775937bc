"""The reader accepts what other products send, and nothing that the signature or the policy does not cover."""

from __future__ import annotations

import base64
import itertools
from dataclasses import replace

import pytest

from raftmft.as2.errors import As2Error, LimitExceeded, Modifier
from raftmft.as2.mime import CanonicalLines
from raftmft.as2.reader import InboundPolicy
from raftmft.as2.signed_parts import RETAINED_BYTES
from tests.support.as2 import cms
from tests.support.as2.messages import (
    LENIENT,
    compressed,
    encrypted,
    mic_of,
    multipart,
    opaque,
    part,
    read,
    signature_part,
    signed,
)

pytestmark = pytest.mark.slow

CONTENT = b"ISA*00~\nGS\r\n--signedX\r\n" + bytes(range(256))
PART = part(CONTENT)
REQUEST = (
    b"Disposition-Notification-Options: signed-receipt-protocol=optional,pkcs7-signature;"
    b"signed-receipt-micalg=optional,unknown,SHA-512,sha1\r\n"
)


@pytest.mark.parametrize("sign", [signed, opaque])
@pytest.mark.parametrize("encoding", ["binary", "base64", "quoted-printable"])
def test_every_order_of_layers_gives_the_payload_and_the_signed_bytes(sign, encoding) -> None:
    for order in itertools.permutations([sign, encrypted, compressed]):
        message = part(CONTENT, encoding)
        for layer in order:
            if layer is sign:
                signed_bytes = message
            message = sign(message) if layer is sign else layer(message, encoding)
        payload, signed_body, result = reading = read(message, InboundPolicy(len(CONTENT)))
        assert (payload, result.name, result.mic) == (CONTENT, "order.edi", mic_of(signed_bytes))
        assert result.signed.head + (signed_body or payload) == signed_bytes
        assert result.signed.body_is_payload == (not signed_body)
        assert read(message, step=7) == reading


@pytest.mark.parametrize("newline", [b"\r\n", b"\n"])
@pytest.mark.parametrize("content", [b"", b"\r", b"\n", b"a\r\n", b"\r\n\r\n", b"a\r\r"])
def test_line_ends_at_the_end_of_a_file_are_kept(newline, content) -> None:
    message = signed(part(content), newline=newline)
    assert read(message).payload == read(message, step=1).payload == content


def test_the_mic_of_an_unsigned_message_has_the_requested_digest() -> None:
    assert read(PART).result.mic == mic_of(CONTENT, "sha1")
    assert read(REQUEST + encrypted(compressed(PART))).result.mic == mic_of(PART, "sha512")


def test_the_mic_of_a_signed_message_has_the_digest_of_the_signature() -> None:
    assert read(REQUEST + signed(PART)).result.mic == mic_of(PART)


@pytest.mark.parametrize(
    ("size", "micalg", "digest"),
    [(10, b"sha-256", "sha512"), (RETAINED_BYTES, b"", "sha512"), (RETAINED_BYTES, b"sha1", "sha256")],
)
def test_micalg_may_be_wrong_or_missing(size, micalg, digest) -> None:
    message = signed(part(bytes(size)), digest=digest).replace(b"SHA-256", micalg)
    assert read(message, step=9999).result.signed.algorithm == digest


def test_a_wrong_transfer_encoding_in_the_http_headers_is_ignored() -> None:
    header = b"Content-Transfer-Encoding: base64\r\n"
    head, blank, body = signed(PART).partition(b"\r\n\r\n")
    for message in (
        header + encrypted(PART),
        encrypted(PART, "base64").replace(header, b""),
        header + head + blank + body.removeprefix(b"A preamble.\r\n"),
        header + head + blank + b"This is an S/MIME signed message\r\n" + body,
        header + head + blank + base64.encodebytes(body),
    ):
        assert read(message).payload == CONTENT


@pytest.mark.parametrize("lines", [1, RETAINED_BYTES // 2])
def test_text_may_be_signed_with_crlf_and_sent_with_other_line_ends(lines) -> None:
    text = b"a\r\n" * lines + b"b\n\0\rc\r"
    canonical = part(b"a\r\n" * lines + b"b\r\n\0\r\nc\r\n", "8bit")
    payload, _, result = read(multipart("signed", part(text, "8bit"), signature_part(canonical)), step=1001)
    assert (payload, result.mic, result.signed.canonical) == (text, mic_of(canonical), True)
    assert CanonicalLines().convert(result.signed.head + payload) == canonical
    assert not read(signed(part(text, "8bit"))).result.signed.canonical


@pytest.mark.parametrize("entity", [part(b"<a\r\nb"), part(b"<a\r\n\0", ""), multipart("related", part(b"<a\r\nb"))])
def test_line_ends_of_binary_content_must_be_those_that_were_signed(entity) -> None:
    with pytest.raises(As2Error, match="does not match"):
        read(signed(entity).replace(b"<a\r\n", b"<a\n"))


@pytest.mark.parametrize(
    ("entity", "line"),
    [(part(b"abc", "base64"), b"order.edi"), (part(b"", "quoted-printable") + b"<a=\r\nb\r\nc", b"<a=")],
)
def test_a_changed_line_end_cannot_hide_the_next_line(entity, line) -> None:
    with pytest.raises(As2Error, match="does not match"):
        read(signed(entity).replace(line + b"\r\n", line + b"\r"))


def test_an_unsigned_name_is_used_only_if_there_is_no_signed_name() -> None:
    outer = b"Content-Disposition: attachment; filename=outer.edi\r\n"
    nameless = signed(part(b"a", content_type="text/plain"))
    assert read(outer + signed(PART)).result.name == "order.edi"
    assert read(outer + encrypted(signed(PART.replace(b"order.edi", b"smime.p7m")))).result.name == "smime.p7m"
    assert read(encrypted(outer + nameless)).result.name == "outer.edi"
    assert read(b"Message-ID: <../1@a.tmp>\r\n" + encrypted(nameless)).result.name == "as2-___1@a_tmp"


def test_a_single_attachment_is_unwrapped() -> None:
    related = multipart("related", PART)
    assert read(signed(related)).payload == CONTENT
    assert read(encrypted(related)).result.mic == mic_of(related, "sha1")


@pytest.mark.parametrize(
    "protect", [bytes, signed, encrypted, compressed, lambda data: encrypted(signed(data, digest="sha1"))]
)
def test_required_protections_are_enforced(protect) -> None:
    with pytest.raises(As2Error) as raised:
        read(protect(PART), InboundPolicy(1000))
    assert raised.value.modifier is Modifier.INSUFFICIENT_SECURITY
    assert read(protect(PART), replace(LENIENT, legacy_algorithms=True)).payload == CONTENT


REFUSED = {
    "does not match": lambda: signed(PART).replace(b"order.edi", b"other.edi"),
    "content does not match": lambda: opaque(PART).replace(b"order.edi", b"other.edi"),
    "not among": lambda: signed(PART, "receiver"),
    "has no signature": lambda: multipart("signed", PART),
    "does not cover": lambda: multipart("signed", PART, signature_part(PART), PART),
    "several attachments": lambda: multipart("mixed", signed(PART), PART),
    "no file": lambda: multipart("mixed"),
    "closing boundary": lambda: signed(PART)[:-20],
    "valid MIME headers": lambda: encrypted(b"UNA:+.? '\r\n\r\nUNB"),
    "must put a Content-Type": lambda: signed(b"ISA*00~"),
    "not supported": lambda: part(b"a", "x-uuencode"),
    "after its padding": lambda: part(b"a", "base64") + b"YQ==",
    "not valid base64": lambda: part(b"abc", "base64") + b"\0\0\0\0",
    "not ASCII text": lambda: encrypted(signed(PART) + b"\x07"),
    "not UTF-8 text": lambda: encrypted(b"X: \xff\r\n" + signed(PART)),
    "outside the signature": lambda: encrypted(multipart("signed", PART, b"X: \x07\r\n" + signature_part(PART))),
}
EXCESSIVE = {
    "maximum size": lambda: compressed(part(bytes(1001))),
    "more than one compressed": lambda: compressed(compressed(PART)),
    "headers of a part": lambda: signed(b"X: y\r\n" * 3000 + PART),
    "with the signature": lambda: multipart("signed", PART, bytes(200_000)),
    "outside its parts": lambda: signed(PART) + b" " * 70_000,
    "its boundary": lambda: signed(part(b"")).replace(b"A preamble.", b"\n--signedX" * 200),
    "white space": lambda: part(b"a", "base64") + b" " * 70_000,
}


@pytest.mark.parametrize("reason", REFUSED | EXCESSIVE)
def test_bad_messages_are_refused_with_their_reason(reason) -> None:
    message = (REFUSED | EXCESSIVE)[reason]()
    with pytest.raises(LimitExceeded if reason in EXCESSIVE else As2Error, match=reason):
        read(message, replace(LENIENT, max_size_bytes=1000))


def test_a_wrong_key_is_reported_instead_of_the_random_plaintext() -> None:
    # With AES-256, a wrong key goes unnoticed if the random result of RSA happens to have 32 bytes. A ciphertext that
    # exceeds the modulus always fails.
    envelope = cms.encrypted(part(bytes(50_000)), cms.key_pair("receiver"))
    start = envelope.index(b"\x04\x82\x01\x00") + 4
    with pytest.raises(As2Error, match="cannot decrypt"):
        read(part(envelope[:start] + b"\xff" * 8 + envelope[start + 8 :], content_type="application/pkcs7-mime"))
