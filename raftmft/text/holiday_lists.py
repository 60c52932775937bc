"""Reads a list or table with holidays and an optional name on each line.

People type a range in more ways than can be listed, and a range that is read as its two ends causes false alarms on the
days between. So the usual spellings are understood, and any other line that may be a range is refused.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

from raftmft.text.display import clipped
from raftmft.text.holidays import DASH, RANGE_WORD, holidays_of, with_ranges

_WORD = re.compile(r"[^\s,;\"]+")
_DAY_WORD = re.compile(r"-*[0-9]+[-/.][0-9]|[0-9]{8}|easter[+-]", re.IGNORECASE)
_EASTER_OFFSET = re.compile(r"(?<=easter) ?([+-]) ?(?=[0-9])", re.IGNORECASE)
_SMALL_NUMBER = re.compile(r"\b[0-9]{1,2}\b")
_TIME = re.compile(r"[0-9]:[0-9]{2}")
_START = re.compile(r"(?:start|begin|beginn|from|first|von)[ _]?(?:date|day|datum)?")
_END = re.compile(r"(?:end|ende|to|until|last|bis)[ _]?(?:date|day|datum)?")
_LENGTH = re.compile(r"(?:number of )?days|duration|dauer|tage")
_NEXT_COLUMN = r'"? ?[,; ] ?"?'
_PLACE = "\0"
"""Stands for a day in the outline of a line."""
_MONTH = r"(?:jan|feb|m[aä]r|apr|ma[iy]|jun|jul|aug|sep|o[ck]t|nov|de[cz])[a-z]*\.?"
_JOINING_WORD = r"(?:[&+/]|and|und|et|en|e|y|bis\ zum|au|al|tot)"
_PART_OF_RANGE = re.compile(
    rf"""
    {_PLACE}\ [^{_PLACE}]+\ {_PLACE}                                         # Fri 24.12. - Fri 31.12.
    | {_PLACE}\ \(?{RANGE_WORD}\b | \b{RANGE_WORD}:?\ {_PLACE}               # 24.12. until New Year
    | {_PLACE}\ {DASH}$ | ^ende?(?:\ date)?:?\ {_PLACE}                      # the other end is on another line
    | \b[0-9]{{1,2}}(?:\.|st|nd|rd|th)?(?:\ {_MONTH})?\ ?{DASH}\ {_PLACE}    # 24. - 31.12.
    | \b[0-9]{{1,2}}\.?(?:\ \w+)?\ {_JOINING_WORD}\ {_PLACE}                 # 25. und 26.12.
    | {_PLACE}\ {_JOINING_WORD}\ [0-9]{{1,2}}\b                              # 12-25 and 26
    | [0-9][-/.][0-9]{{1,2}}[-/.][0-9]                                       # a further date within a word
    """,
    re.IGNORECASE | re.VERBOSE,
)
_DAY_AFTER_DASH = re.compile(
    rf"{_PLACE} {DASH} ?(?P<before>{_MONTH} )?(?P<day>[0-9]{{1,2}})(?![0-9:])(?P<after>\S* {_MONTH})?", re.IGNORECASE
)
_COUNTED_DAYS = re.compile(r"\b[0-9]{1,3} (?:days|weeks?|tage|wochen?)\b", re.IGNORECASE)


class ListedHoliday(NamedTuple):
    """A line of a list. `days` are in the stored forms of holidays."""

    days: list[str]
    name: str
    comment: str


class _Columns(NamedTuple):
    """What the heading of a table says about ranges."""

    has_ends: bool = False
    has_length: bool = False


def holidays_in_list(text: str) -> Iterator[ListedHoliday]:
    """Yields the holidays of each line. Raises ValueError with the number of the line."""
    lines = [
        (number, line, comment)
        for number, whole in enumerate(text.splitlines(), 1)
        for line, _, comment in [whole.partition("#")]
        if _words(line)
    ]
    columns = _Columns()
    if len(lines) > 1 and _is_heading(lines[0][1]):
        columns = _columns_of(lines.pop(0)[1])
    for number, line, comment in lines:
        try:
            days, name = _read_line(" ".join(line.split()), columns)
        except ValueError as error:
            raise ValueError(f"line {number}: {error}") from None
        yield ListedHoliday(days, name or comment.strip(), comment)


def _words(line: str) -> list[str]:
    return [word for quoted in _WORD.findall(line) if (word := quoted.strip("'"))]


def _is_heading(line: str) -> bool:
    words = _words(line.lower())
    return words != ["easter"] and not any(map(_DAY_WORD.match, words)) and not _SMALL_NUMBER.search(line)


def _columns_of(heading: str) -> _Columns:
    titles = [title.strip(" \"'") for title in re.split(r"[,;\t]", heading.lower())]
    has_ends = any(map(_START.fullmatch, titles)) and any(map(_END.fullmatch, titles))
    return _Columns(has_ends, any(map(_LENGTH.fullmatch, titles)))


def _read_line(line: str, columns: _Columns) -> tuple[list[str], str]:
    """Returns the holidays of a line, and their name. Raises ValueError."""
    joined = with_ranges(_EASTER_OFFSET.sub(r"\1", line))
    has_time = bool(_TIME.search(line))  # an event that ends at 00:00 does not include its last date
    if columns.has_ends and not has_time:
        joined = with_ranges(joined, _NEXT_COLUMN)
    words = _words(joined)
    # Other words name the holiday. "Easter" is such a word if the line has a date.
    typed = [word.rstrip(":") for word in words if _DAY_WORD.match(word)]
    name = " ".join(word for word in words if not _DAY_WORD.match(word))
    days = holidays_of(typed or [line])
    outline = " ".join(_PLACE if _DAY_WORD.match(word) else word for word in words)
    repeats_one_day = len(typed) > 1 and len(days) == 1
    if not repeats_one_day and (_may_be_range(typed, days, outline, columns) or (has_time and len(typed) > 1)):
        raise ValueError(
            f"'{clipped(line, 60)}' may be a range; write one as 2027-12-24..2027-12-31, and single "
            "days on separate lines"
        )
    return days, name


def _may_be_range(typed: list[str], days: list[str], outline: str, columns: _Columns) -> bool:
    """Returns whether a line may mean more than `days`, which its `typed` words gave."""
    if _PART_OF_RANGE.search(outline) or (columns.has_ends and len(typed) > 1):
        return True
    if any(".." in word for word in typed):
        return False
    if len(typed) == 2:
        return not _is_whole_range(typed, days)
    return len(typed) == 1 and (columns.has_length or _names_an_end(outline, days[0]))


def _is_whole_range(ends: list[str], days: list[str]) -> bool:
    """Returns whether two days have none between them, so that they mean the same as a list and as a range."""
    try:
        return holidays_of(["..".join(ends)]) == days
    except ValueError:
        return False


def _names_an_end(outline: str, holiday: str) -> bool:
    """Tells "12-24 - 31" and "12-24 (8 days)" from names, as in "12-26 - 2nd day" and "07-14 - 14 juillet"."""
    if _COUNTED_DAYS.search(outline):
        return True
    if (match := _DAY_AFTER_DASH.search(outline)) is None:
        return False
    day = match["day"].zfill(2)
    own_day = holiday[-2:]
    return day > own_day or (day != own_day and bool(match["before"] or match["after"]))
