"""Renders a Letter as text and HTML, and writes the headers of a message.

The HTML is one table with inline styles, because Outlook ignores most other layout. It loads nothing.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Sequence
from email.charset import QP, Charset
from email.header import Header
from email.message import Message
from email.mime.multipart import MIMEMultipart
from email.mime.nonmultipart import MIMENonMultipart
from email.utils import formataddr, formatdate
from html import escape

from raftmft.features.mail.letter import Letter
from raftmft.text.display import clipped
from raftmft.text.mail_addresses import is_address

MAX_SUBJECT_CHARS = 400
MAX_NAME_CHARS = 64
_MAX_PLAIN_HEADER_CHARS = 68
_CONTROLS = re.compile("[\x00-\x1f\x7f-\x9f\u2028\u2029]+")
_BIDI_MARKS = re.compile("[\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]")
_FONT = "font-family:'Segoe UI',Helvetica,Arial,sans-serif;font-size:16px;line-height:24px;color:#1b1f24"
_BLOCK = "margin:0 0 16px"
_SMALL = "margin:0 0 8px;font-size:14px;line-height:20px;color:#57606a"
_ACCENT = "#0b5cad"


def plain(text: str) -> str:
    """Returns a text as one line of valid Unicode, without the marks that could reorder the text around it."""
    return _CONTROLS.sub(" ", _BIDI_MARKS.sub("", text)).encode(errors="replace").decode().strip()


def content_of(letter: Letter, site: str, origin: str) -> Message:
    """Returns the body of a message, with a text part and an HTML part. `origin` precedes the button's path."""
    return MIMEMultipart(
        "alternative",
        None,
        [_part("plain", as_text(letter, site, origin)), _part("html", as_html(letter, site, origin))],
    )


def as_text(letter: Letter, site: str, origin: str) -> str:
    """Returns the text part."""
    blocks = [
        *map(plain, letter.paragraphs),
        "\n".join(f"> {line}".rstrip() for line in _quoted_lines(letter)),
        "\n".join(f"- {plain(item)}" for item in letter.items),
        letter.code and f"    {plain(letter.code)}",
        f"{plain(letter.button.label)}:\n{origin}{letter.button.path}" if letter.button else "",
        *map(plain, letter.closing),
        f"-- \n{plain(site)}",
    ]
    return "\n\n".join(filter(None, blocks)) + "\n"


def as_html(letter: Letter, site: str, origin: str) -> str:
    """Returns the HTML part."""
    blocks = [
        f'<p style="{_BLOCK};font-weight:bold;color:#57606a">{_html(site)}</p>',
        *(f'<p style="{_BLOCK}">{_html(text)}</p>' for text in letter.paragraphs if text),
    ]
    if lines := _quoted_lines(letter):
        blocks.append(
            f'<blockquote dir="auto" style="{_BLOCK};padding:0 0 0 12px;border-left:3px solid #c4ccd4">'
            f"{'<br>'.join(map(escape, lines))}</blockquote>"
        )
    if letter.items:
        blocks.append(
            f'<ul style="{_BLOCK};padding:0 0 0 24px">'
            f"{''.join(f'<li>{_html(item)}</li>' for item in letter.items)}</ul>"
        )
    if letter.code:
        blocks.append(
            f'<p style="{_BLOCK};font-family:Consolas,Menlo,monospace;font-size:28px;line-height:36px;'
            f'letter-spacing:2px">{_html(letter.code)}</p>'
        )
    closing = [f'<p style="{_SMALL}">{_html(text)}</p>' for text in letter.closing if text]
    if letter.button:
        url = escape(origin + letter.button.path)
        blocks.append(
            '<table role="presentation" cellspacing="0" cellpadding="0" style="margin:8px 0 24px"><tr>'
            f'<td bgcolor="{_ACCENT}" style="border-radius:6px;padding:12px 24px"><a href="{url}" '
            f'style="{_FONT};color:#ffffff;font-weight:bold;text-decoration:none;display:block">'
            f"{_html(letter.button.label)}</a></td></tr></table>"
        )
        closing.append(
            f'<p style="{_SMALL}">If the button does not work, copy this address into your browser:<br>'
            f'<span style="word-break:break-all">{url}</span></p>'
        )
    return "\n".join(
        [
            '<!DOCTYPE html>\n<html lang="en"><head><meta charset="utf-8">',
            '<meta name="viewport" content="width=device-width, initial-scale=1">',
            f'<title>{_html(letter.subject)}</title></head><body style="margin:0;background:#ffffff">',
            '<!--[if mso]><table role="presentation" width="600"><tr><td><![endif]-->',
            '<table role="presentation" width="100%" cellspacing="0" cellpadding="0" '
            'style="max-width:600px;table-layout:fixed">',
            f'<tr><td style="padding:24px;{_FONT};word-wrap:break-word">',
            *blocks,
            *closing,
            "</td></tr></table>",
            "<!--[if mso]></td></tr></table><![endif]-->",
            "</body></html>\n",
        ]
    )


def name_of(letter: Letter, site: str) -> str:
    """Returns the display name for the header From."""
    sender = clipped(plain(letter.sender_name), MAX_NAME_CHARS)
    return f"{sender} via {plain(site)}" if sender else plain(site)


def with_headers(
    content: Message, key: str, subject: str, sender: str, to: Sequence[str], *, name: str = "", reply_to: str = ""
) -> bytes:
    """Returns the complete message. The same `key` gives the same Message-ID. `subject` and `name` are one line.

    The headers are ASCII if any recipient can get the message without SMTPUTF8.
    """
    content["Subject"] = subject if _is_plain(subject) else _encoded("Subject", subject)
    plain_to = [address for address in to if address.isascii() and sender.isascii()]
    # The library would turn an address in UTF-8 into an encoded word, which RFC 6532 does not allow.
    phrase = formataddr((name, "")).removesuffix("<>") if _is_plain(name) else f"{_encoded('From', name)}\n "
    lines = [f"From: {phrase}<{sender}>" if name else f"From: {sender}", "To: " + ",\n ".join(plain_to or to)]
    if is_address(reply_to, allows_utf8=not plain_to):
        lines.append(f"Reply-To: {reply_to}")
    content["Date"] = formatdate(usegmt=True)
    content["Auto-Submitted"] = "auto-generated"
    content["Message-ID"] = f"<{hashlib.sha256(key.encode()).hexdigest()[:32]}@{sender.split('@')[1]}>"
    return "\n".join([*lines, ""]).encode() + content.as_bytes()


def _is_plain(text: str) -> bool:
    """A text that looks like an encoded word (RFC 2047) must be encoded itself, or readers would decode it."""
    return text.isascii() and text.isprintable() and "=?" not in text and len(text) <= _MAX_PLAIN_HEADER_CHARS


def _encoded(header: str, text: str) -> str:
    return Header(text, "utf-8", header_name=header).encode()


def _html(text: str) -> str:
    return escape(plain(text))


def _quoted_lines(letter: Letter) -> list[str]:
    return [plain(line) for line in letter.quote.strip().splitlines()]


def _part(subtype: str, text: str) -> Message:
    # In base64, a token that a server quotes in its reply could not be recognized.
    charset = Charset("utf-8")
    charset.body_encoding = QP
    part = MIMENonMultipart("text", subtype)
    part.set_payload(text, charset)
    return part
