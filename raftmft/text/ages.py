"""Formats how long ago something happened."""

from __future__ import annotations


def age_text(seconds: int) -> str:
    """Formats an age in one unit, rounded down: "40 s", "90 min", "26 h", "3 d"."""
    for unit_s, unit in ((86_400, "d"), (3600, "h"), (60, "min")):
        if seconds >= 2 * unit_s:
            return f"{seconds // unit_s} {unit}"
    return f"{seconds} s"
