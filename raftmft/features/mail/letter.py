"""The content of a message, from which its text and its HTML are rendered."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, NamedTuple

from raftmft.immutable import immutable


class Button(NamedTuple):
    """The one link of a message. `path` begins with a slash, and follows the option https.public_url."""

    label: str
    path: str


@immutable
class Letter:
    """The parts of a message, in the order in which they appear. All are plain text, and may come from users.

    `quote` is what a person has written, and may have several lines. `sender_name` and `reply_to` are those of the
    person on whose behalf the message is sent.
    """

    subject: str
    paragraphs: Sequence[str]
    quote: str = ""
    items: Sequence[str] = ()
    code: str = ""
    button: Button | None = None
    closing: Sequence[str] = ()
    sender_name: str = ""
    reply_to: str = ""


class LetterDraft(NamedTuple):
    """What a template gets: a queued message's values, opened secret and expiry, and the name of the site."""

    values: Mapping[str, Any]
    secret: str
    expires_ms: int
    site: str


Template = Callable[[LetterDraft], Letter]


def time_text(time_ms: int) -> str:
    """Returns a time like "7 January 2027, 14:05 UTC"."""
    time = datetime.fromtimestamp(time_ms / 1000, UTC)
    return f"{time.day} {time:%B %Y, %H:%M} UTC"
