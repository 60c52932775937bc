"""Reads holidays from text, and decides whether a day is one. holiday_files.py reads them from files.

A holiday is stored in one of four forms: a date (2027-12-24), a day of every year (12-25), a weekday of a month
(11-4th-thu, 05-last-mon), or a distance from Western Easter Sunday (easter-2).
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterable
from datetime import date, datetime, timedelta
from functools import lru_cache

from dateutil.easter import easter

from raftmft.text.amounts import Ambiguous, moment_of
from raftmft.text.display import clipped

WEEKDAYS = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
MAX_HOLIDAYS = 1000
MAX_RANGE_DAYS = 366
DASH = r"(?:[-\u2010-\u2015\u2212]{1,2}>?|\.{2,3}|[~\u2026\u2192\u301c\uff5e])"
RANGE_WORD = r"(?:to|until|till|through|thru|bis)"
"""Patterns for what people put between the ends of a range."""
_ISO_SLASH = r"(?<=[0-9]{4}-[0-9]{2}-[0-9]{2})/"
"""A slash makes an interval in ISO 8601. Between other dates it usually means "and"."""
_ORDINALS = {"1": "1st", "2": "2nd", "3": "3rd", "4": "4th", "5": "5th", "-1": "last"}
_LEAP_YEAR = 2000
_EASTER = re.compile(r"easter(?: ?([+-]) ?([0-9]{1,2}))?")
_WEEKDAY = re.compile(rf"(0?[1-9]|1[0-2])-({'|'.join(_ORDINALS.values())})-({'|'.join(WEEKDAYS)})")
_YEARLY = re.compile(r"(?:--)?(?P<m>[0-9]{1,2})-(?P<d>[0-9]{1,2})|(?P<d2>[0-9]{1,2})\.(?P<m2>[0-9]{1,2})\.?")
_DATE = re.compile(r"[0-9]{8}|[0-9]{1,4}([-/.])[0-9]{1,2}\1[0-9]{1,4}")
_TYPED = r"(?:[0-9]{8}|[0-9]{1,4}(?:-[0-9]{1,2}-|/[0-9]{1,2}/|\.[0-9]{1,2}\.)[0-9]{1,4}|[0-9]{1,2}[-.][0-9]{1,2}\.?)"
_RANGE = re.compile(r"(.+?) ?\.\. ?([0-9].*)")
_DAY = timedelta(days=1)


def is_holiday(day: date, holidays: Container[str]) -> bool:
    """Returns whether a day is one of the holidays, which must be in their stored forms."""
    return any(form in holidays for form in _forms(day))


def holidays_of(texts: list[str]) -> list[str]:
    """Returns the stored forms of holidays and of ranges like 2027-12-24..2027-12-31. Raises ValueError."""
    found: set[str] = set()
    for text in texts:
        for part in re.split("[,;]", text):
            if part.strip().lower() not in ("", "none"):
                found.update(_read(part))
            if len(found) > MAX_HOLIDAYS:
                raise ValueError(f"there are more than {MAX_HOLIDAYS} holidays; write a recurring one without its year")
    return sorted(found)


def with_ranges(text: str, between: str = rf" ?(?:{DASH}|{RANGE_WORD}|{_ISO_SLASH}) ?") -> str:
    """Rewrites each range, such as "24.12. - 31.12.", with "..". `between` matches what separates its ends."""
    pattern = rf"(?<![\w./-])({_TYPED})(?:{between})({_TYPED})(?![\w/-]|\.[0-9])"
    return re.sub(pattern, r"\1..\2", " ".join(text.split()), flags=re.IGNORECASE)


def is_date(holiday: str) -> bool:
    """Returns whether a stored holiday is a single date, rather than a day of every year."""
    return holiday[:4].isdigit()


def dates_in_year(holidays: Iterable[str], year: int) -> set[date]:
    """Returns the days of a year that are among the stored holidays."""
    days = _days_by_form(year)
    return {days[holiday] for holiday in holidays if holiday in days}


def weekday_form(month: int, nth: int, weekday: int) -> str:
    """Returns the stored form of a month's nth weekday, where -1 is the last and Monday is 0, or "" if it has none."""
    return f"{month:02}-{_ORDINALS[str(nth)]}-{WEEKDAYS[weekday]}" if str(nth) in _ORDINALS else ""


def days_between(first: date, last: date) -> list[date]:
    """Returns the days of a range, including both ends."""
    return [first + number * _DAY for number in range((last - first).days + 1)]


@lru_cache(4)
def _days_by_form(year: int) -> dict[str, date]:
    return {form: day for day in days_between(date(year, 1, 1), date(year, 12, 31)) for form in _forms(day)}


def _forms(day: date) -> list[str]:
    weekday = WEEKDAYS[day.weekday()]
    after_easter = (day - easter(day.year)).days
    forms = [
        day.isoformat(),
        f"{day:%m-%d}",
        f"{day:%m}-{_ORDINALS[str((day.day + 6) // 7)]}-{weekday}",
        f"easter{after_easter:+}" if after_easter else "easter",
    ]
    return forms + [f"{day:%m}-last-{weekday}"] * ((day + 7 * _DAY).month != day.month)


def _read(text: str) -> list[str]:
    bare = with_ranges(text).lower()
    if match := _EASTER.fullmatch(bare):
        return [f"easter{match[1]}{int(match[2])}" if int(match[2] or 0) else "easter"]
    if match := _WEEKDAY.fullmatch(bare):
        return [f"{match[1]:0>2}-{match[2]}-{match[3]}"]
    ends = match.groups() if (match := _RANGE.fullmatch(bare)) else (bare, bare)
    try:
        (first, is_yearly), (last, is_last_yearly) = map(_day, ends)
        if is_yearly and last < first:
            return _read(f"{first:%m-%d}..12-31") + _read(f"01-01..{last:%m-%d}")
        if is_yearly == is_last_yearly and 0 <= (last - first).days < MAX_RANGE_DAYS:
            return [f"{day:%m-%d}" if is_yearly else day.isoformat() for day in days_between(first, last)]
    except Ambiguous:
        raise
    except ValueError:
        pass
    raise ValueError(
        f"'{clipped(text.strip(), 40)}' is not a holiday; write for example 2027-12-24, 12-25 for every "
        "year, 12-24..12-31, easter+1 or 05-last-mon"
    )


def _day(text: str) -> tuple[date, bool]:
    """Returns a day, and whether it has no year. Raises ValueError."""
    if match := _YEARLY.fullmatch(text):
        return date(_LEAP_YEAR, int(match["m"] or match["m2"]), int(match["d"] or match["d2"])), True
    if not _DATE.fullmatch(text):
        raise ValueError(text)
    return moment_of(text, datetime.min).date(), False
