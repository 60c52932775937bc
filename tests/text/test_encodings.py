"""What editors and Windows add to a text is no part of it."""

from __future__ import annotations

import pytest

from raftmft.text.encodings import line_of, text_of_bytes, unquoted


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32"])
@pytest.mark.parametrize("text", ["secret", "gehüeim €\nzwei\n", "a", "a b\n\n", "😀😀 and more letters"])
def test_encodings(encoding: str, text: str) -> None:
    assert text_of_bytes(text.encode(encoding)) == text
    assert text_of_bytes(text.replace("\n", "\r\n").encode(encoding)) == text


def test_invalid_text_is_reported_with_its_line() -> None:
    for data in (b"one\nt\xfcwo", b"one\n\xff\xfe"):
        with pytest.raises(ValueError, match="line 2 is no UTF-8 text; save it as UTF-8"):
            text_of_bytes(data)
    assert text_of_bytes(b"t\xfcwo", other="cp1252") == "tüwo"
    assert text_of_bytes(b"") == ""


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
