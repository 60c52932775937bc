"""Describes an imported holiday file, and warns about holidays that are implausible or have run out."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from datetime import date, timedelta
from typing import Any

from raftmft.features.expectations.schedule import Schedule
from raftmft.node.config.common.model import Fields
from raftmft.text.display import clipped, counted
from raftmft.text.holiday_files import HolidayEntry, HolidayFile
from raftmft.text.holidays import dates_in_year, is_date

MAX_PLAUSIBLE_WEEKS = 4
"""Few countries have public holidays on more working days in a year than this many weeks have."""
ENDS_SOON_DAYS = 30
MIN_CALENDAR_MONTHS = 4
"""Dates in fewer months are one-time closures, which nobody needs to renew."""
MAX_LISTED_LEFT_OUT = 1000
MAX_NAMES_OF_A_DAY = 3
MAX_NAMED_KINDS = 5
_ROW = {"day": str, "name": str, "kind": str}
IMPORT = {
    "summary": [str],
    "first": (str, None),
    "last": (str, None),
    "taken": [_ROW],
    "left_out": [_ROW | {"reason": str}],
    "left_out_count": int,
    "past_count": int,
}


def described(file: HolidayFile) -> dict[str, Any]:
    """Returns an import in the form IMPORT."""
    dates = [day for day in file.taken if is_date(day)]
    return {
        "summary": _summary(file, dates),
        "first": min(dates, default=None),
        "last": max(dates, default=None),
        "taken": [
            {"day": day, "name": _some(entry.name for entry in entries), "kind": _some(entry.kind for entry in entries)}
            for day, entries in file.taken.items()
        ],
        "left_out": [
            {"day": _days_text(entry), "name": entry.name, "kind": entry.kind, "reason": entry.reason}
            for entry in file.left_out[:MAX_LISTED_LEFT_OUT]
        ],
        "left_out_count": len(file.left_out),
        "past_count": file.past,
    }


def ending(holidays: Sequence[str], today: date, *, min_months: int = MIN_CALENDAR_MONTHS) -> str:
    """Returns the last date of a calendar if it is near or past, and otherwise ""."""
    last = next((day for day in reversed(holidays) if is_date(day)), "")  # they are sorted
    if last > (today + timedelta(days=ENDS_SOON_DAYS)).isoformat():
        return ""
    return last if len({day[:7] for day in holidays if is_date(day)}) >= min_months else ""


def warnings(spec: Fields, now_ms: int, file: HolidayFile | None = None) -> list[str]:
    """Returns lines about an expectation's holidays. `file` has just been imported into them."""
    if not spec["holidays"]:
        return []
    schedule = Schedule(spec)
    today = schedule.day_of(now_ms)
    weekdays = schedule.business_days()
    lines = [
        f"the filter '{clipped(text, 60)}' matches nothing in the holiday file"
        for text in (file.unused_filters if file else ())
    ]
    days_off = {
        year: sum(day.weekday() in weekdays for day in dates_in_year(spec["holidays"], year))
        for year in (today.year, today.year + 1)
    }
    year = max(days_off, key=days_off.__getitem__)
    if days_off[year] > MAX_PLAUSIBLE_WEEKS * len(weekdays):
        lines.append(
            f"{days_off[year]} working days of {year} are holidays, which is unusually many, and no file is "
            "expected on them; to select fewer, import the calendar with --holiday-include or "
            "--holiday-exclude, and preview it with --dry-run"
        )
    has_only_dates = file is not None and all(map(is_date, file.taken))
    if last := ending(spec["holidays"], today, min_months=1 if has_only_dates else MIN_CALENDAR_MONTHS):
        lines.append(
            f"the holiday calendar {'ended' if last < today.isoformat() else 'ends'} on {last}, so later "
            "holidays cause misses; import a newer one with raftmft expect set --holiday-file"
        )
    return lines


def _summary(file: HolidayFile, dates: list[str]) -> list[str]:
    yearly = len(file.taken) - len(dates)
    parts = [f"{counted(len(dates), 'day')} from {dates[0]} to {dates[-1]}"] if dates else []
    parts += [f"{counted(yearly, 'day')} of every year"] if yearly else []
    lines = [f"holidays from the file: {', and '.join(parts)}"]
    kinds = Counter(kind for entries in file.taken.values() for kind in {entry.kind for entry in entries} if kind)
    if len(kinds) > 1:
        common = sorted(kinds.items(), key=lambda item: (-item[1], item[0]))[:MAX_NAMED_KINDS]
        lines.append(
            "days by kind: "
            + ", ".join(f"{kind} ({count})" for kind, count in common)
            + ", and others" * (len(kinds) > MAX_NAMED_KINDS)
        )
    reasons = Counter(entry.reason for entry in file.left_out) + Counter({"more than a year old": file.past})
    if reasons:
        lines.append("entries left out: " + ", ".join(f"{count} {reason}" for reason, count in reasons.most_common()))
    return lines


def _some(texts: Iterable[str]) -> str:
    different = [text for text in dict.fromkeys(texts) if text]
    more = len(different) - MAX_NAMES_OF_A_DAY
    return "; ".join(different[:MAX_NAMES_OF_A_DAY]) + f" and {more} more" * (more > 0)


def _days_text(entry: HolidayEntry) -> str:
    return entry.days[0] + f" and {len(entry.days) - 1} more" * (len(entry.days) > 1)
