"""Parses login hours like "Mon-Fri 08:00-18:00, Sat 22:00-02:00 Europe/Berlin". The default time zone is UTC.

A span whose end is before its start continues into the next day. Hosts can have different time zone databases, so
`apply` checks only the syntax. The node that serves a session enforces the hours (node/auth/session_policy.py).
"""

from __future__ import annotations

import re
from datetime import datetime
from typing import NamedTuple

from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from raftmft.text.display import clipped

DAYS = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
DAY_MINUTES = 24 * 60
_DAY = r"(mon|tue|wed|thu|fri|sat|sun)(?:day|sday|nesday|rsday|urday)?"
_HOUR = r"(\d\d?)(?::([0-5]\d))?"
_SPAN = re.compile(rf"(?:{_DAY}(?: ?- ?{_DAY})?)? ?(?:{_HOUR} ?- ?{_HOUR})?", re.ASCII | re.IGNORECASE)
_ZONE = re.compile(r"UTC|[A-Za-z]+(/[\w+-]+)+", re.ASCII)


class Hours(NamedTuple):
    """A weekly schedule. Each of the `spans` is (first minute of the week, length in minutes)."""

    spans: tuple[tuple[int, int], ...]
    zone: str

    def hold(self, local: datetime) -> bool:
        """Returns whether a time, given in the schedule's time zone, is within one of the spans."""
        minute = local.weekday() * DAY_MINUTES + local.hour * 60 + local.minute
        return any((minute - first) % (7 * DAY_MINUTES) < length for first, length in self.spans)


def parse_hours(text: str) -> Hours:
    """Parses a schedule. Raises Refuse(INVALID).

    Days without hours use the hours that follow ("Mon, Wed 8-12"), and hours without days use the preceding days.
    """
    wrong = Refuse(Code.INVALID, f"'{clipped(text, 64)}' are no hours like Mon-Fri 08:00-18:00, Sat 9-12 Europe/Berlin")
    rest, _, zone = text.rpartition(" ")
    if not _ZONE.fullmatch(zone):
        rest = text
        zone = "UTC"
    spans: list[tuple[int, int]] = []
    days = list(range(7))
    waiting = list[int]()
    for part in rest.split(","):
        match = _SPAN.fullmatch(part.strip(" "))
        if match is None or not match[0]:
            raise wrong
        if match[1]:
            first, last = (DAYS.index(day.lower()) for day in (match[1], match[2] or match[1]))
            waiting += [(first + step) % 7 for step in range((last - first) % 7 + 1)]
        if match[3]:
            begin, end = (int(match[at]) * 60 + int(match[at + 1] or 0) for at in (3, 5))
            if begin >= DAY_MINUTES or end > DAY_MINUTES or begin == end:
                raise wrong
            days = sorted(set(waiting or days))
            waiting = []
            spans += [(day * DAY_MINUTES + begin, (end - begin) % DAY_MINUTES or DAY_MINUTES) for day in days]
    return Hours((*spans, *((day * DAY_MINUTES, DAY_MINUTES) for day in waiting)), zone)
