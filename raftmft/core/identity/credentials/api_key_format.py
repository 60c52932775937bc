"""The text of a user's API key: raftmft-key-ID-SECRET, where ID is the Raft index of the entry that created it."""

from __future__ import annotations

import re

_SHAPE = re.compile(r"raftmft-key-([0-9]{1,18})-([A-Za-z0-9_-]{43})")


def is_api_key(text: str) -> bool:
    """Returns whether a text has the form of an API key."""
    return _SHAPE.fullmatch(text) is not None


def parse_api_key(text: str) -> tuple[int, str]:
    """Returns the id and the secret of a key, or (0, "") if the text does not have the form of one."""
    match = _SHAPE.fullmatch(text)
    return (0, "") if match is None else (int(match[1]), match[2])


def render_api_key(key_id: int, secret: str) -> str:
    """Returns the key in the form that a client presents."""
    return f"raftmft-key-{key_id}-{secret}"
