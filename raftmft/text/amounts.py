"""Parses and formats sizes, durations and times.

Each parser returns the only value that a text can mean, or raises ValueError with a one-line message. If the text is
ambiguous, the message gives both interpretations.

Durations are stored in seconds, so months and years need a fixed length. A retention period must never end before its
calendar date, so N months are as long as N consecutive calendar months can be, and a year is twelve months.
"""

from __future__ import annotations

import math
import re
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import lru_cache

from raftmft.text.display import counted

MAX_CHARS = 64
"""The maximum length of a value. Longer ones are rejected without being parsed."""
_GROUPED = re.compile(r"[0-9]{1,3}(?:[ _'\u2019\u00a0\u202f][0-9]{3})+(?![0-9])")
_NUMBER = r"[0-9][0-9.,]*"
_SIZE = re.compile(rf"({_NUMBER})\s*([A-Za-z]*)")
_BYTES = {"": 1, "b": 1, "byte": 1, "bytes": 1} | {
    prefix + unit: base**power
    for power, prefix in enumerate("kmgt", 1)
    for unit, base in (("", 1024), ("i", 1024), ("ib", 1024), ("b", 1000))
}
_SECONDS = {
    word: seconds
    for words, seconds in (
        ("s sec secs second seconds", 1),
        ("m min mins minute minutes", 60),
        ("h hr hrs hour hours", 3600),
        ("d day days", 86_400),
        ("w wk wks week weeks", 604_800),
    )
    for word in words.split()
}
_MONTHS = {
    word: months
    for words, months in (("mo mos mon month months", 1), ("y yr yrs year years", 12))
    for word in words.split()
}
_DAY_S = 86_400
_YEAR_DAYS = Decimal("365.25")
_LONGEST_DAYS = (0, 31, 62, 92, 123, 153, 184, 215, 245, 276, 306, 337)
"""The maximum number of days in 0 to 11 consecutive calendar months."""
_PART = re.compile(rf"({_NUMBER})\s*([A-Za-z]+)[\s,]*")
_DAYS_AGO = {"today": 0, "yesterday": 1}
_ISO_DATE = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}|[0-9]{8}|[0-9]{4}-?W[0-9]{2}(-?[0-9])?")
_YEAR_FIRST = re.compile(r"([0-9]{4})([-/.])([0-9]{1,2})\2([0-9]{1,2})")
_YEAR_LAST = re.compile(r"([0-9]{1,2})([-/.])([0-9]{1,2})\2([0-9]{4})")


class Ambiguous(ValueError):
    """The text has two possible interpretations."""

    def __init__(self, text: str, one: str, other: str) -> None:
        super().__init__(f"'{text}' can be {one} or {other}: write the one that you mean")


def size_of(text: str) -> int:
    """Returns the bytes in 50GiB, 50 GB, 50,5 GiB, 1.5T or 1048576. Single-letter units are binary, as in ls and dd."""
    try:
        match = _SIZE.fullmatch(_without_groups(text))
        if match is None:
            raise ValueError
        return int(_number(match[1], match[0]) * _BYTES[match[2].lower()])
    except Ambiguous:
        raise
    except ValueError, KeyError:
        raise ValueError(f"{_shown(text)} is not a size; write for example 50GiB, 500MB or 1048576") from None


def size_text(size: int) -> str:
    """Formats a number of bytes: 1536 becomes "1.5 KiB"."""
    value = float(size)
    for unit in ("B", "KiB", "MiB", "GiB"):
        if value < 1024:
            return f"{value:.0f} {unit}" if unit == "B" else f"{value:.1f} {unit}"
        value /= 1024
    return f"{value:.1f} TiB"


@lru_cache(256)
def duration_of(text: str) -> int:
    """Returns the seconds in 90s, 90 min, 1h30m, 30 days, 1w, 6mo or 7 years. "m" is minutes; "M" is refused."""
    try:
        rest = _without_groups(text)
        at = 0
        seconds = months = Decimal(0)
        while at < len(rest) or not rest:
            match = _PART.match(rest, at)
            if match is None:
                raise ValueError
            if match[2] == "M":
                plural = "" if match[1] == "1" else "s"
                raise Ambiguous(rest, f"{match[1]} minute{plural}", f"{match[1]} month{plural}")
            number, unit = _number(match[1], rest), match[2].lower()
            if unit in _MONTHS:
                months += number * _MONTHS[unit]
            else:
                seconds += number * _SECONDS[unit]
            at = match.end()
        return int(seconds) + _days_in(months) * _DAY_S
    except Ambiguous:
        raise
    except ValueError, KeyError:
        raise ValueError(f"{_shown(text)} is not a time; write for example 90s, 30m, 12h, 7d, 6mo or 7y") from None


def unambiguous(period: str) -> str:
    """Returns the text of a retention period. Raises Ambiguous if its "m", unlike that of 1h30m, may mean months."""
    if match := re.fullmatch(r"([^hH]*[0-9]\s*)m(?![A-Za-z])(.*)", period[:MAX_CHARS].strip()):
        raise Ambiguous(match[0], match.expand(r"minutes (\1min\2)"), match.expand(r"months (\1mo\2)"))
    return period


def duration_text(seconds: int) -> str:
    """Spells a duration out: "6 minutes", "1 hour 30 minutes", "184 days (6 months)"."""
    parts = []
    rest = seconds
    for unit, length_s in (("day", _DAY_S), ("hour", 3600), ("minute", 60), ("second", 1)):
        count, rest = divmod(rest, length_s)
        if count:
            parts.append(counted(count, unit))
    months = round(12 * seconds / (_YEAR_DAYS * _DAY_S))
    if months and _days_in(Decimal(months)) * _DAY_S == seconds:
        parts.append(f"({counted(months, 'month') if months % 12 else counted(months // 12, 'year')})")
    return " ".join(parts) or "0 seconds"


def moment_of(text: str, now: datetime, *, day: timedelta = timedelta(0), back: bool = False) -> datetime:
    """Parses a point in time: ISO 8601, a date like 2027-3-1 or 01.03.2027 18:00, or a duration from `now`.

    With `back`, a duration counts into the past, and "today" and "yesterday" are accepted as dates. The time is in UTC
    unless the text gives an offset. `day` is added to a date that has no time of day.
    """
    try:
        bare = _bounded(text)
        if back and bare.lower() in _DAYS_AGO:
            bare = (now.astimezone(UTC) - timedelta(days=_DAYS_AGO[bare.lower()])).date().isoformat()
        if _PART.match(bare) and not _ISO_DATE.match(bare):
            length = timedelta(seconds=duration_of(bare))
            return now - length if back else now + length
        date, hour = _date_and_hour(bare)
        moment = datetime.fromisoformat(date + hour)
        if _ISO_DATE.fullmatch(date + hour):
            moment += day
        return moment if moment.tzinfo else moment.replace(tzinfo=UTC)
    except Ambiguous:
        raise
    except ValueError, OverflowError:
        raise ValueError(
            f"{_shown(text)} is not a time; write for example 2027-03-01, 2027-03-01T18:00:00Z (UTC) or 30d"
        ) from None


def _days_in(months: Decimal) -> int:
    """Returns the days in a number of months. A partial month is that fraction of 31 days, rounded up."""
    whole = int(months)
    years, rest = divmod(whole, 12)
    return math.ceil(years * _YEAR_DAYS) + _LONGEST_DAYS[rest] + math.ceil((months - whole) * _LONGEST_DAYS[1])


def _number(text: str, whole: str) -> Decimal:
    """Parses a number with "." or "," as its decimal or thousands separator. `whole` is the text for error messages."""
    marks = re.findall("[.,]", text)
    if len(marks) == 1 and re.fullmatch(r"[1-9][0-9]{0,2}[.,][0-9]{3}", text):
        decimal = text.replace(",", ".").rstrip("0").rstrip(".")
        raise Ambiguous(whole, whole.replace(text, decimal), whole.replace(text, re.sub("[.,]", "", text)))
    if len(marks) > 1:
        before, point, decimals = text.rpartition(marks[-1]) if marks[-1] not in marks[:-1] else (text, "", "")
        if not re.fullmatch(r"[0-9]{1,3}(([.,])[0-9]{3})(\2[0-9]{3})*", before):
            raise ValueError
        text = re.sub("[.,]", "", before) + point + decimals
    if not re.fullmatch(r"[0-9]+([.,][0-9]+)?", text):
        raise ValueError
    return Decimal(text.replace(",", "."))


def _date_and_hour(text: str) -> tuple[str, str]:
    """Splits a text into date and time of day for fromisoformat. A date with separators becomes YYYY-MM-DD."""
    match = _YEAR_FIRST.match(text)
    if match is not None:
        year = match[1]
        month = match[3]
        day = match[4]
    elif (match := _YEAR_LAST.match(text)) is not None:
        year = match[4]
        day = match[1]
        month = match[3]
        if match[2] != "." and int(month) > 12:
            day, month = month, day
        elif match[2] != "." and int(day) <= 12 and int(day) != int(month):
            raise Ambiguous(text, f"{year}-{month:0>2}-{day:0>2}", f"{year}-{day:0>2}-{month:0>2}")
    else:
        return text, ""
    hour = re.sub(r"\s*(UTC|GMT|Z)$", "Z", text[match.end() :].strip().removeprefix("T").strip(), flags=re.IGNORECASE)
    if hour and re.match(r"[0-9]:", hour):
        hour = f"0{hour}"
    return f"{year}-{month:0>2}-{day:0>2}", f"T{hour}" if hour else ""


def _without_groups(text: str) -> str:
    """Removes digit grouping, so that "1 000 000" and "1'000'000" become "1000000"."""
    return _GROUPED.sub(lambda match: re.sub("[^0-9]", "", match[0]), _bounded(text))


def _bounded(text: str) -> str:
    if len(text) > MAX_CHARS:
        raise ValueError
    return text.strip()


def _shown(text: str) -> str:
    return ascii(text[:40])
