"""Reads the holidays of an iCalendar file or a plain list, and accounts for the entries that it leaves out.

Public calendars also list days on which people work. Each publisher marks them differently:

- Google begins the description with "Observance" or its translation, followed by a line on how to hide such days.
- Thunderbird begins it with a kind, such as "Federal Holiday - " or "State Observance - ".
- Office Holidays appends "(Not a Public Holiday)" to the summary.
- Apple's calendar for China has X-APPLE-SPECIAL-DAY for days off, and for weekend days on which people work instead.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from datetime import date, timedelta, tzinfo
from typing import NamedTuple

from raftmft.text.display import clipped
from raftmft.text.holiday_lists import holidays_in_list
from raftmft.text.holidays import MAX_HOLIDAYS, is_date

CANCELLED = "cancelled"
WORKING_DAY = "marked as a working day"
OBSERVANCE = "not marked as a day off"
EXCLUDED = "excluded by a filter"
NOT_INCLUDED = "not included by a filter"
FILTER_FIELDS = ("summary", "description", "category", "location", "kind")
KEPT_PAST_DAYS = 366
MAX_KIND_CHARS = 40
MAX_NAME_CHARS = 80
_OBSERVANCE = re.compile(
    r"(?:(?:state|local|national|regional|worldwide|united nations) )?observances?(?! of\b)\b.*"
    r"|(?:gedenktag|celebración|祭日|기념일|ngày lễ kỷ niệm)(?: (?:in|en) .*)?",
    re.IGNORECASE,
)
_GOOGLE_HINT = re.compile(r".*\n.*Google.*>")
_WORKING_DAY = re.compile(r"[(\uff08]班[)\uff09]|补班|補班")


class HolidayEntry(NamedTuple):
    """An event or a line. `days` are in the stored forms of holidays. `reason` says why it is left out, if it is."""

    days: list[str]
    name: str
    kind: str = ""
    reason: str = ""


@dataclass
class HolidayFile:
    """The result of reading a file.

    `taken` has the entries of each holiday. `past` counts the entries that ended more than KEPT_PAST_DAYS ago, which
    are listed nowhere. `unused_filters` are those that match no entry.
    """

    taken: dict[str, list[HolidayEntry]] = field(default_factory=dict)
    left_out: list[HolidayEntry] = field(default_factory=list)
    past: int = 0
    unused_filters: list[str] = field(default_factory=list)


class _Filters:
    """Each filter is a text to search for in any case, optionally after one of FILTER_FIELDS and a colon."""

    def __init__(self, include: Sequence[str], exclude: Sequence[str]) -> None:
        self._include, self._exclude = ({text: _filter_of(text) for text in texts} for texts in (include, exclude))
        self.unused = dict.fromkeys([*include, *exclude])

    def reason(self, texts: dict[str, str], mark: str) -> str:
        """Returns why an entry is left out, or "". `mark` is the reason that the file itself gives, if any."""
        texts = {name: _folded(text) for name, text in texts.items()}
        included, excluded = (self._matching(filters, texts) for filters in (self._include, self._exclude))
        # A broad filter, such as the name of a state, must not turn that state's observances into holidays.
        if mark and not (mark == OBSERVANCE and texts["summary"] in included):
            return mark
        return EXCLUDED if excluded else NOT_INCLUDED if self._include and not included else ""

    def _matching(self, filters: dict[str, tuple[Sequence[str], str]], texts: dict[str, str]) -> list[str]:
        found = []
        for given, (names, wanted) in filters.items():
            if any(wanted in texts.get(name, "") for name in names):
                self.unused.pop(given, None)
                found.append(wanted)
        return found


def read_holiday_file(
    text: str, zone: tzinfo, today: date, include: Sequence[str] = (), exclude: Sequence[str] = ()
) -> HolidayFile:
    """Reads an iCalendar file, or a list with a holiday and an optional name on each line. Raises ValueError.

    `zone` gives the dates of times in UTC. An entry must match one of `include`, if given, and none of `exclude`.
    """
    text = text.lstrip("\ufeff")
    since = today - timedelta(days=KEPT_PAST_DAYS)
    filters = _Filters(include, exclude)
    result = HolidayFile()
    is_calendar = text.lstrip().upper().startswith("BEGIN:VCALENDAR")
    entries = list(_of_calendar(text, zone, since, filters) if is_calendar else _of_list(text, filters))
    worked = {day for entry in entries if entry.reason == WORKING_DAY for day in entry.days}
    for entry in entries:
        days = [day for day in entry.days if not is_date(day) or day >= since.isoformat()]
        if not days:
            result.past += 1
        elif entry.reason or worked.issuperset(days):
            result.left_out.append(entry._replace(days=days, reason=entry.reason or WORKING_DAY))
        else:
            for day in set(days) - worked:
                result.taken.setdefault(day, []).append(entry)
    if len(result.taken) > MAX_HOLIDAYS:
        raise ValueError(
            f"there are more than {MAX_HOLIDAYS} holidays; select some with --holiday-include, or write "
            "a recurring one without its year"
        )
    if not result.taken:
        raise ValueError(_why_empty(result, entries))
    result.taken = dict(sorted(result.taken.items()))
    result.left_out.sort()
    result.unused_filters = list(filters.unused)
    return result


def _why_empty(result: HolidayFile, entries: list[HolidayEntry]) -> str:
    if result.left_out:
        reasons = " or ".join(sorted({entry.reason for entry in result.left_out}))
        return (
            f"the file has no current holidays, because each entry is {reasons}; select entries with "
            f"--holiday-include, such as '{result.left_out[0].name}'"
        )
    if entries:
        return "the file has no current holidays, because it ended more than a year ago; get a newer one"
    return "the file has no current holidays; give an iCalendar file, or one date on each line"


def _filter_of(text: str) -> tuple[Sequence[str], str]:
    name, colon, rest = _folded(text).partition(":")
    names, wanted = ([name], rest.strip()) if colon and name in FILTER_FIELDS else (FILTER_FIELDS, _folded(text))
    if not wanted:
        raise ValueError("a filter is empty; give a text to search for, such as 'Public holiday'")
    return names, wanted


def _folded(text: str) -> str:
    return " ".join(text.replace("\u2019", "'").casefold().split())


def _of_list(text: str, filters: _Filters) -> Iterator[HolidayEntry]:
    for days, name, comment in holidays_in_list(text):
        reason = filters.reason({"summary": name, "description": comment}, "")
        yield HolidayEntry(days, clipped(name, MAX_NAME_CHARS), "", reason)


def _of_calendar(text: str, zone: tzinfo, since: date, filters: _Filters) -> Iterator[HolidayEntry]:
    from raftmft.text import calendar_events  # slow to import

    events = calendar_events.events_in(text)
    occurrences = calendar_events.Occurrences(zone, since)
    marks_days_off = any(event.get("X-APPLE-SPECIAL-DAY", "").upper() == "WORK-HOLIDAY" for event in events)
    for event in events:
        texts = {name: event.get(name.upper(), "") for name in ("summary", "description", "location")}
        texts["category"] = event.get("CATEGORIES", "")
        texts["kind"] = _kind(texts)
        name = clipped(" ".join(texts["summary"].split()), MAX_NAME_CHARS)
        reason = filters.reason(texts, _mark(event, texts, marks_days_off))
        try:
            days = occurrences.of(event)
        except calendar_events.TooMuchWork:
            raise ValueError("the calendar has too many events; export only its holidays") from None
        except ValueError as error:
            if not reason:
                raise ValueError(
                    f"the event '{name}' {error}; leave it out with --holiday-exclude, and give its "
                    "dates with --holiday"
                ) from None
            days = [""]
        yield HolidayEntry(days, name, clipped(texts["kind"], MAX_KIND_CHARS), reason)


def _heading(description: str) -> str:
    return re.split(r"\n| - ", description, maxsplit=1)[0].strip()


def _kind(texts: dict[str, str]) -> str:
    """Returns the heading of an event's description, such as "Federal Holiday", or else its categories."""
    heading = _heading(texts["description"])
    return heading if 0 < len(heading) <= MAX_KIND_CHARS and heading != texts["summary"] else texts["category"]


def _mark(event: dict[str, str], texts: dict[str, str], marks_days_off: bool) -> str:
    """Returns the reason that the calendar gives for an event not being a day off, or ""."""
    special_day = event.get("X-APPLE-SPECIAL-DAY", "").upper()
    if event.get("STATUS", "").upper() == "CANCELLED":
        return CANCELLED
    if special_day == "ALTERNATE-WORKDAY" or _WORKING_DAY.search(texts["summary"]):
        return WORKING_DAY
    labels = [_heading(texts["description"]), *texts["category"].split(",")]
    is_observance = (
        any(_OBSERVANCE.fullmatch(label.strip()) for label in labels)
        or _GOOGLE_HINT.match(texts["description"][:1000])
        or "(not a public holiday)" in texts["summary"].lower()
    )
    return OBSERVANCE if is_observance or (marks_days_off and not special_day) else ""
