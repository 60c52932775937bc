"""The OpenPGP packets that a partner uploads, before and after decryption."""

from __future__ import annotations

import bz2
import zlib
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing

import trio

from raftmft.features.rules.actions.pgp_packets import EncryptedMessage, MalformedMessage, Reader, read_content
from tests.fuzz.target import Target, chosen, cut, for_choice, refused

MAX_RESULT_BYTES = 1 << 20


class TooLarge(Exception):
    """Ends a run as the limits on a result do."""


def run(data: bytes) -> None:
    """MalformedMessage is the only refusal. What is passed on to gpg parses again, with the same content."""
    choice, body = chosen(data, len(CHECKS))
    refused(lambda: trio.run(CHECKS[choice], body), TooLarge)


def _reader(data: bytes) -> Reader:
    pieces = iter([piece for piece in cut(data, data[-3:]) if piece])

    async def fetch() -> bytes:
        return next(pieces, b"")

    return Reader(fetch)


async def _encrypted_packets(data: bytes) -> bytes:
    packets: AsyncGenerator[bytes] = EncryptedMessage(_reader(data)).packets()
    async with aclosing(packets):
        return b"".join([piece async for piece in packets])


async def _content(data: bytes) -> tuple[bool, bytearray, bytearray]:
    content = bytearray()
    packets = bytearray()

    async def add_content(piece: bytes) -> None:
        content.extend(piece)
        if len(content) > MAX_RESULT_BYTES:
            raise TooLarge

    async def add_packets(piece: bytes) -> None:
        packets.extend(piece)

    return await read_content(_reader(data), add_content, add_packets), content, packets


async def _check_encrypted(data: bytes) -> None:
    try:
        packets = await _encrypted_packets(data)
    except MalformedMessage:
        return
    assert await _encrypted_packets(packets) == packets


async def _check_decrypted(data: bytes) -> None:
    try:
        is_signed, content, packets = await _content(data)
    except MalformedMessage:
        return
    assert await _content(bytes(packets)) == (is_signed, content, packets), "gpg would verify other content"


async def _check_compressed(data: bytes) -> None:
    """Mutations rarely survive decompression, so the input is also tried inside a valid compressed packet."""
    await _check_decrypted(_packet(8, b"\x02" + zlib.compress(data)))


def _packet(tag: int, body: bytes) -> bytes:
    return bytes([0xC0 | tag, 255]) + len(body).to_bytes(4) + body


def seeds() -> Sequence[bytes]:
    literal = b"b\x05a.csv" + bytes(4) + b"one,two\r\n" * 30
    plain = _packet(11, literal)
    signed = _packet(4, bytes(13)) + plain + _packet(2, bytes(40))
    in_chunks = b"\xcb\xe4" + literal[:16] + b"\xe0" + literal[16:17] + b"\xc0\x08" + literal[17:217]
    legacy = b"\xad" + len(literal).to_bytes(2) + literal
    decrypted = [
        plain,
        signed,
        in_chunks,
        legacy,
        plain + _packet(21, bytes(9)),
        _packet(8, b"\x00" + signed),
        b"\xa3\x01" + zlib.compress(signed, wbits=-zlib.MAX_WBITS),
        _packet(8, b"\x03" + bz2.compress(plain)),
    ]
    keys = _packet(10, b"PGP") + _packet(1, bytes(30)) + _packet(3, bytes(4))
    encrypted = [*(keys + _packet(tag, bytes(50)) + _packet(21, b"pad") for tag in (9, 18, 20)), signed]
    return [
        *(for_choice(0, data) for data in encrypted),
        *(for_choice(choice, data) for choice in (1, 2) for data in decrypted),
    ]


CHECKS = (_check_encrypted, _check_decrypted, _check_compressed)
TARGETS = (Target("pgp", "OpenPGP packets, encrypted and decrypted", run, seeds),)
