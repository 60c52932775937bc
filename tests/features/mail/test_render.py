"""What people write stays text in the headers and both parts of a message."""

from __future__ import annotations

import email
import email.policy
from email.header import decode_header, make_header
from html import escape

import pytest

from raftmft.features.mail import render
from raftmft.features.mail.letter import Button, Letter
from tests.support.mailbox import Received

URL = "https://files.example.org/s/token"


def rendered(text):
    letter = Letter(text, [text], text, [text], "", Button("Open", "/s/token"), [text], text, text)
    raw = render.with_headers(
        render.content_of(letter, "Files", "https://files.example.org"),
        "key",
        render.plain(text),
        "files@example.org",
        ["bob@example.org"],
        name=render.name_of(letter, "Files"),
        reply_to=text,
    )
    return Received("", email.message_from_bytes(raw, policy=email.policy.default), raw)


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("a\r\nBcc: eve@example.org", "a Bcc: eve@example.org"),
        ("a\u202efdp.exe", "afdp.exe"),
        ("a\ud800", "a?"),
        *(
            (text, text)
            for text in (
                "=?utf-8?q?a=0ABcc:_x?=",
                'Lee, "Ann" <ceo@example.org> \\',
                "Zoë, <山田>@x",
                "long" * 400,
                "ü" * 400,
                "<img src=x> & <a href='x'>",
            )
        ),
    ],
    ids=lambda text: ascii(text[:12]),
)
def test_user_text_cannot_inject_headers_or_html(text, shown):
    got = rendered(text)
    assert got.raw.isascii() and max(map(len, got.raw.splitlines())) <= 200
    assert set(got.message) == {
        "Content-Type",
        "MIME-Version",
        "Subject",
        "From",
        "To",
        "Date",
        "Auto-Submitted",
        "Message-ID",
    }
    assert got.subject == shown and [one.addr_spec for one in got.message["From"].addresses] == ["files@example.org"]
    name = str(make_header(decode_header(email.message_from_bytes(got.raw)["From"]))).replace("\\", "")
    assert shown[:20] in name and "via Files" in name
    assert f"\n- {shown}\n" in got.text and f"<li>{escape(shown)}</li>" in got.html
    assert got.html.count("<a ") == 1 and "<img" not in got.html and got.url == URL


def test_a_persons_message_is_quoted_and_can_be_answered():
    assert (
        "> Hello\n>\n> Open:\n> https://other.example\n" in rendered("Hello\n\nOpen:\u2028https://other.example").text
    )
    assert rendered("ann@example.org").message["Reply-To"] == "ann@example.org"
