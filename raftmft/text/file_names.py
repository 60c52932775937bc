"""Cleans the names of files that leave the cluster as downloads or in archives."""

from __future__ import annotations

import re

_UNSAFE = re.compile("[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\\\\/]")
"""Control characters, separators of paths, and the characters that can make "a\\u202etxt.exe" look like a text file."""


def name_for_saving(name: bytes) -> str:
    """Returns a name that a client can store as it is: without separators, control characters or invalid bytes."""
    return _UNSAFE.sub("_", name.decode("utf-8", "replace"))
