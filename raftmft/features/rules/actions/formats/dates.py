"""The placeholders for an event's time in a time zone: {{date:FORMAT@ZONE}}, {{date@ZONE}} and {{time@ZONE}}.

The zone is required, because a stored rule may contain text such as {{date:%Y}}, which must remain literal.
A format has no quotes or backslashes, so that it is valid in every kind of template.
"""

from __future__ import annotations

import re
from datetime import datetime
from zoneinfo import ZoneInfo

from raftmft.node.egress.errors import Failed
from raftmft.node.runtime.schedules import zone_of
from raftmft.text.display import clipped

_CODES = "YymdjHMSFTGVubaz"
PATTERN = rf"(?:date|time)(?::(?=[^@}}]*%)(?:%[{_CODES}]|[\w ./:,+-]){{1,64}})?@[\w/+-]{{1,64}}"
"""Matches what is between the braces."""
EXAMPLE = "date:%Y-%m-%d@Europe/Berlin"
SAMPLE_TIME = "2026-01-02T03:04:05.000Z"
INTENDED = re.compile(r"\{\{\s*((?:date|time)\s*[:@][^{}]*)\}\}", re.IGNORECASE)


def check(template: str) -> None:
    """Raises ValueError if a formatted date has an unknown zone."""
    for text in map(str.strip, INTENDED.findall(template)):
        if re.fullmatch(PATTERN, text):
            zone_of(text.partition("@")[2])


def warnings(template: str) -> list[str]:
    """Returns a line for each literal text that looks like a formatted date."""
    return [
        f"'{clipped(text, 64)}' is not replaced, because a date needs a valid format and a time zone, like "
        f"{{{{{EXAMPLE}}}}}; the codes are {' '.join('%' + code for code in _CODES)}"
        for text in map(str.strip, INTENDED.findall(template))
        if not re.fullmatch(PATTERN, text)
    ]


def formatted(placeholder: str, time: str) -> str:
    """Returns the value for a time in ISO format. Raises Failed if this host does not know the zone."""
    head, _, zone = placeholder.partition("@")
    try:
        moment = datetime.fromisoformat(time).astimezone(ZoneInfo(zone_of(zone)))
    except ValueError as error:
        raise Failed(str(error)) from None
    if head == "time":
        return moment.isoformat(timespec="milliseconds")
    names = dict(zip(("%a", "%b"), moment.ctime().split(), strict=False))  # unlike strftime, ctime ignores the locale
    return re.sub("%.", lambda code: names.get(code[0]) or moment.strftime(code[0]), head.partition(":")[2] or "%F")
