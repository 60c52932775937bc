"""Formats untrusted text for messages and log lines.

The state machine uses these functions for audit records and rejections, so their results must not change.
"""

from __future__ import annotations

_ESCAPES = {
    code: f"\\u{code:04x}"
    for code in (*range(0x00, 0x20), *range(0x7F, 0xA0), 0x200E, 0x200F, *range(0x2028, 0x202F), *range(0x2066, 0x206A))
}


def one_line(text: str) -> str:
    """Returns the text with control characters and bidirectional marks escaped."""
    # isprintable() depends on the Python version, but it is false for all of _ESCAPES in every version.
    return text if text.isprintable() else text.translate(_ESCAPES)


def counted(count: int, noun: str, plural: str = "") -> str:
    """Returns a count with its noun: "1 member", "3 members"."""
    return f"{count} {noun if count == 1 else plural or noun + 's'}"


def clipped(text: str, most: int = 256) -> str:
    """Returns the text as one line of at most `most` characters."""
    text = one_line(text)
    return text if len(text) <= most else text[: most - 1] + "\u2026"


def visitor_text(email: str | None, name: str | None) -> str:
    """Names the visitor of a link. The address is proven. The name is only what the visitor typed, so it is quoted."""
    return (email or "a visitor") + (f' ("{name}")' if name else "")


def actor_text(user: str, link: int | None, email: str | None, name: str | None) -> str:
    """Names who has made a transfer: a user, or else the visitor of that user's link."""
    return f"{visitor_text(email, name)} {'through' if email else 'of'} link {link} of {user}" if link else user
