"""Turns a name from another system into a display name. The state machine uses only the limit."""

from __future__ import annotations

import unicodedata

from raftmft.text.display import clipped

MAX_DISPLAY_NAME_CHARS = 100
_JOINERS = "\u200c\u200d"
"""They are not printable, but Persian and Indic names need them."""


def display_name_of(text: str) -> str:
    """Returns the text as one short line, without control characters. The result may be empty."""
    words = ("".join(one for one in word if one.isprintable() or one in _JOINERS) for word in text.split())
    return clipped(unicodedata.normalize("NFC", " ".join(filter(None, words))), MAX_DISPLAY_NAME_CHARS)
