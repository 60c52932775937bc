"""What editors and Windows add to a text is no part of it."""

from __future__ import annotations

import codecs

import pytest
from bs4 import dammit

from raftmft.text.encodings import line_of, text_of_bytes, unquoted


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-32"])
@pytest.mark.parametrize("text", ["secret", "gehüeim €\nzwei\n", "a", "a b\n\n", "😀😀 and more letters", ""])
def test_encodings(encoding: str, text: str, caplog: pytest.LogCaptureFixture) -> None:
    assert text_of_bytes(text.encode(encoding)) == text
    assert text_of_bytes(text.replace("\n", "\r\n").encode(encoding)) == text
    assert not caplog.records


@pytest.mark.parametrize("password", ["tüwo", "é", "5€", "Œuf§1", '<?xml version="1.0" encoding="koi8-r"?>ä'])
def test_text_that_is_not_unicode_is_windows_1252(password: str) -> None:
    assert text_of_bytes(password.encode("cp1252")) == password


def test_no_bytes_reach_a_statistical_detector(monkeypatch: pytest.MonkeyPatch) -> None:
    detected: list[bytes] = []
    monkeypatch.setattr(dammit, "_chardet_dammit", detected.append)
    for byte in range(1, 256):
        assert len(text_of_bytes(b"pass" + bytes([byte]))) == 5
    assert detected == []


@pytest.mark.parametrize(
    "data, cause",
    [
        ("secret".encode("utf-16-le"), "UTF-16 without a byte order mark"),
        ("secret".encode("utf-16-be"), "UTF-16 without a byte order mark"),
        (b"one\n" + "two".encode("utf-16"), "line 2 has zero bytes"),
        ("秘密".encode("utf-16")[:-1], "begins as UTF-16LE text"),
        (codecs.BOM_UTF8 + b"t\xfcwo", "begins as UTF-8 text"),
    ],
)
def test_bytes_that_are_not_text_are_refused_with_the_cause(data: bytes, cause: str) -> None:
    with pytest.raises(ValueError, match=f"{cause}.*; save it as UTF-8$"):
        text_of_bytes(data)


def test_a_single_line_is_extracted_and_several_lines_are_refused() -> None:
    assert [line_of(text) for text in ("a b ", "a\n", "a\n\n \n", "\n\n a", "  ", "", "\n")] == [
        "a b ",
        "a",
        "a",
        " a",
        "  ",
        "",
        "",
    ]
    with pytest.raises(ValueError, match="2 lines"):
        line_of("a\nb\n")


def test_mail_quoting_and_color_codes_are_stripped() -> None:
    assert unquoted("> a\n>> b\n> > c\n d > e\n") == "a\nb\nc\n d > e\n"
    assert unquoted("\x1b[1;32ma\x1b[0m b") == "a b"
