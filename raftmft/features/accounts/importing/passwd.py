"""Recognizes the lines of passwd, shadow and group files."""

from __future__ import annotations

import re

_ID = "[0-9]{1,10}"
FORMS = {
    "passwd": (
        re.compile(rf"[^:,;\t\"]+:[^:]*:{_ID}:{_ID}:[^:]*:(/[^:]*)?:[^:]*"),
        "name:password:uid:gid:comment:home:shell",
    ),
    "shadow": (
        re.compile(rf"[^:]+:[^:]*(:(-1|{_ID})?){{6}}:[^:]*"),
        "name:hash:changed:min:max:warn:inactive:expires:",
    ),
    "group": (re.compile(rf"[^:]+:[^:]*:{_ID}:[^:]*"), "name:password:gid:members"),
}


def looks_like(kind: str, text: str) -> bool:
    """Whether the text has a line of a passwd or shadow file."""
    return any(FORMS[kind][0].fullmatch(line) for _, line in lines_of("", text))


def lines_of(file: str, text: str) -> list[tuple[str, str]]:
    """Returns the lines that are not empty or comments, each with its location."""
    lines = (line.strip().strip("\ufeff\x1a") for line in text.split("\n"))
    return [(f"{file}, line {number}", line) for number, line in enumerate(lines, 1) if line and line[0] != "#"]
