"""The MIME layers of AS2 messages, their headers, and MDNs."""

from __future__ import annotations

from raftmft.as2.errors import As2Error
from raftmft.as2.headers import parse_message_headers
from raftmft.as2.mdn import RawMdn, build_mdn, is_mdn, judge_mdn, parse_mdn
from raftmft.as2.mime import format_head, split_entity
from raftmft.core.names import check_path
from tests.fuzz.target import Target, chosen, for_choice, refused
from tests.support.as2.cms import key_pair
from tests.support.as2.messages import (
    ADDRESS,
    compressed,
    encrypted,
    mic_of,
    multipart,
    opaque,
    part,
    protection,
    read,
    signed,
    write,
)

WRAPPERS = (bytes, signed, compressed, encrypted)
"""These put the input behind a valid signature, checksum or padding."""
MIC = mic_of(b"order")


def run_message(data: bytes) -> None:
    """As2Error is the only refusal, any split gives the same result, and the MIC covers the evidence."""
    choice, entity = chosen(data, len(WRAPPERS))
    message = WRAPPERS[choice](entity)
    reading = refused(lambda: read(message), As2Error)
    assert reading == refused(lambda: read(message, step=1 + sum(data) % 97), As2Error)
    if reading:
        result = reading.result
        check_path((result.name.encode(),))
        if result.signed and not result.signed.canonical:
            body = reading.payload if result.signed.body_is_payload else reading.signed_body
            assert result.mic == mic_of(result.signed.head + body)


def message_seeds() -> list[bytes]:
    names = ["name*0*=utf-8''%C3%A4; name*1=b", 'name="=?utf-8?b?w6Q=?= =?big5?q?=F6?="', r'name="C:\a\b"']
    parts = [
        part(b"a=\r\nb \n\xff" * 12, encoding, f"text/plain; {name}")
        for encoding, name in zip(("8bit", "base64", "quoted-printable"), names, strict=True)
    ]
    entities = [
        *parts,
        multipart("related", parts[0]),
        signed(parts[0]),
        signed(parts[1], newline=b"\n"),
        opaque(parts[0]),
        compressed(parts[2], "base64"),
    ]
    return [for_choice(choice, entity) for choice in range(len(WRAPPERS)) for entity in entities]


def run_mdn(data: bytes) -> None:
    """Any accepted headers can be answered, and any parsed MDN gets a verdict of one line."""
    headers, body = split_entity(data)
    is_mdn(headers, body)
    if address := refused(lambda: parse_message_headers(headers), As2Error):
        answer = parse_mdn(RawMdn.from_bytes(build_mdn(address, None, mic=MIC).to_bytes()))
        assert (answer.original_message_id, answer.disposition) == (address.message_id, "processed")
    if mdn := refused(lambda: parse_mdn(RawMdn(headers, body)), As2Error):
        verdict = judge_mdn(mdn, ADDRESS.message_id, MIC, [key_pair("receiver").certificate], require_signature=False)
        assert "\n" not in verdict.reason


def mdn_seeds() -> list[bytes]:
    mdns = [
        build_mdn(ADDRESS, signer, **fields).to_bytes()
        for signer in (None, key_pair("receiver"))
        for fields in ({"mic": MIC}, {"warning": "duplicate-document"}, {"error": "decryption-failed"})
    ]
    return [*mdns, format_head(write(b"", protection())[0].headers)]


TARGETS = (
    Target("as2", "the MIME layers of an AS2 message", run_message, message_seeds),
    Target("mdn", "the headers of an AS2 message, and its receipt (MDN)", run_mdn, mdn_seeds),
)
