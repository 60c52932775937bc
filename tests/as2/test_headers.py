"""AS2 IDs and Message-IDs are validated, and a file's name never leaves its directory."""

from __future__ import annotations

import pytest

from raftmft.as2.errors import As2Error
from raftmft.as2.headers import content_disposition, file_name, parse_message_headers


@pytest.mark.parametrize(
    ("parameters", "name"),
    [
        ("FileName = my order.edi ; size=3", "my order.edi"),
        ('x="; filename=no"; filename="a;\\"b"', 'a;"b'),
        (r'filename="C:\out\new.edi"', "new.edi"),
        ("filename=../../a", "a"),
        ("filename*=utf-8''..%2Fa%00%0A%E2%80%AE", "a___"),
        ("filename=fallback; filename*=iso-8859-15'de'%A4", "€"),
        ("filename*1*=%A4; filename*0*=UTF-8''%C3; filename*2=%41", "ä%41"),
        ('filename="=?UTF-8?B?w6Q=?= =?iso-8859-1?q?=F6_x?="', "äö x"),
        ("filename*=unicode_escape''%E4", "ä"),
        ("filename=\xc3\xa0", "à"),
        ("filename=\xe4", "ä"),
        pytest.param("filename=" + "ä" * 300 + ".edi", "ä" * 125 + ".edi", id="long"),
        ("filename=..", None),
        ("filename=a/", None),
        ('filename=""', None),
        ("", None),
    ],
)
def test_names_are_decoded_and_made_safe(parameters, name) -> None:
    assert file_name({"content-disposition": f"attachment; {parameters}"}) == name


@pytest.mark.parametrize("name", ["a.edi", 'a "b"; c', "注文 100%.xml", "=?utf-8?q?a?="])
def test_our_names_arrive_unchanged(name) -> None:
    assert content_disposition(name).isascii()
    assert file_name({"content-disposition": content_disposition(name)}) == name


def test_a_name_cannot_add_a_header() -> None:
    assert content_disposition("a\r\nX: y").isprintable()


@pytest.mark.parametrize("header", ["AS2-From", "AS2-To", "Message-ID"])
@pytest.mark.parametrize("value", ["", "a\rb", pytest.param("a" * 999, id="long")])
def test_invalid_ids_are_refused(header, value) -> None:
    with pytest.raises(As2Error, match=header):
        parse_message_headers({"as2-from": "A", "as2-to": "B", "message-id": "1", header.lower(): value})
