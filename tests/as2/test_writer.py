"""The writer announces the exact length and a stable MIC, and its messages can be read."""

from __future__ import annotations

import itertools
import random
from dataclasses import replace

import pytest

from raftmft.as2.errors import As2Error
from raftmft.as2.headers import MdnRequest, parse_message_headers
from raftmft.as2.mime import base64_lines, format_head, header_map
from raftmft.as2.writer import MessageWriter
from tests.support.as2.messages import ADDRESS, mic_of, protection, read, write

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("sign", "encrypt", "compress", "base64"), list(itertools.product([False, True], repeat=4)))
def test_each_combination_has_its_announced_length_and_mic(sign, encrypt, compress, base64) -> None:
    for content in (b"", b"a\nb\r", random.Random(1).randbytes(70_000)):
        prepared, body = write(content, protection(sign, encrypt, compress=compress, base64=base64))
        payload, signed_body, result = read(format_head(prepared.headers) + body)
        assert len(body) == int(prepared.headers["Content-Length"])
        encoded = base64_lines(content) if base64 else content
        assert (payload, signed_body, result.name) == (content, encoded if sign and base64 else b"", "order.edi")
        assert result.mic == prepared.mic == mic_of(prepared.head + encoded)
        assert (bool(result.signed), bool(result.encryption), result.compressed) == (sign, encrypt, compress)


def test_the_mic_is_the_same_in_each_attempt_and_with_compression() -> None:
    assert write(b"order", protection())[0].mic == write(b"order", protection(compress=True), step=1)[0].mic


@pytest.mark.parametrize("mdn", [None, MdnRequest(False), MdnRequest(True, ("sha-256",), "https://example.com/as2")])
def test_the_receiver_sees_the_same_addressing_and_computes_the_same_mic(mdn) -> None:
    address = replace(ADDRESS, as2_from='A "B" \\C', mdn=mdn)
    prepared, body = write(b"order", protection(sign=False), address=address)
    assert parse_message_headers(header_map(prepared.headers.items())) == address
    assert read(format_head(prepared.headers) + body).result.mic == prepared.mic


@pytest.mark.parametrize("second", [b"orde", b"orders"])
def test_a_file_that_changes_its_size_is_not_completed(second) -> None:
    writer = MessageWriter(ADDRESS, "a", "text/plain", protection(encrypt=False))
    writer.measure(b"order")
    writer.prepare()
    with pytest.raises(As2Error, match="changed"):
        [*writer.feed(second), *writer.finish()]


@pytest.mark.parametrize("content_type", ["edi", "a/b\r\nX: y", "Multipart/mixed", "application/x-pkcs7-mime"])
def test_unusable_content_types_are_refused(content_type) -> None:
    with pytest.raises(As2Error, match="use a content type"):
        MessageWriter(ADDRESS, "a", content_type, protection())


def test_a_missing_certificate_does_not_switch_off_encryption() -> None:
    with pytest.raises(As2Error, match="no certificate"):
        write(b"order", replace(protection(), recipient=None))
