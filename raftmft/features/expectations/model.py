"""An expectation: which files must arrive by which deadlines, or must be downloaded within which time."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Annotated, Any, ClassVar
from zoneinfo import ZoneInfo

from pydantic import Field

from raftmft.core.expectations.records import DATE_PLACEHOLDERS, MAX_COUNT, PLACEHOLDER
from raftmft.core.expectations.registry import MAX_PERIOD_S, OMITTED_IF_EMPTY
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.names import bytes_of, text_of
from raftmft.node.config import selection
from raftmft.node.config.common import spelling, values
from raftmft.node.config.common.model import MAX_TEXTS, Fields, Resource
from raftmft.node.config.common.values import Flag, Size, Text
from raftmft.node.config.schedule import ScheduleText
from raftmft.node.runtime import schedules
from raftmft.text.display import clipped
from raftmft.text.holidays import WEEKDAYS, holidays_of
from raftmft.text.mail_addresses import addresses_of, lowered
from raftmft.text.schedules import FORMS

MAX_TIMES = 24
MAX_ADDRESSES = 20
NO_MAIL_SERVER = "nobody will be told until the cluster has a mail server; an administrator must run raftmft mail set"
MAX_DATE_OFFSET = 366
BUSINESS = "business"
_TIME = re.compile(r"([0-9]{1,2})(?:[:.h]?([0-5][0-9]))?(?::00)? ?(am|pm)?")
_DAY_NAMES = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_DAY_SETS = {"daily": "mon-sun", "all": "mon-sun", "*": "mon-sun", "weekdays": "mon-fri", "weekends": "sat-sun"}
_DEADLINE_FIELDS = ("by", "days", "schedule", "holidays", "window_s", "min_count", "date_offset")
_REPLACES = {"by": ("schedule", "collect_s"), "schedule": ("by", "days", "collect_s"), "collect_s": _DEADLINE_FIELDS}
"""Giving one of these fields resets the stored values of others, which cannot be combined with it."""


def names_of(text: str) -> str:
    """Reads name patterns, which may have date placeholders."""
    names = re.sub(r"\{\{\s*(\w+)\s*\}\}", lambda match: "{{" + match[1].lower() + "}}", spelling.patterns_of(text))
    if "{{" in PLACEHOLDER.sub("", names):
        raise ValueError(f"the placeholders are {', '.join('{{' + name + '}}' for name in DATE_PLACEHOLDERS)}")
    return names


def location_of(text: str) -> str:
    """Reads a shared folder's name, /:FOLDER/path or /USER/path, and returns it in one of the last two forms."""
    tree, *names = spelling.tidy_path(text if text.startswith(("/", ":")) else f":{text}")[1:].split("/")
    if not tree.removeprefix(":") or ".." in (tree, *names):
        raise ValueError("give a shared folder like inbox or /:inbox/orders, or a path in a home like /USER/in")
    return "/".join(["", composed(tree), *(text_of(bytes_of(name)) for name in names)])


def times_of(text: str) -> str:
    """Reads times of day, like "06:00" or "6am, 18:30"."""
    times = set()
    for part in re.split("[,;]", text.lower()):
        match = _TIME.fullmatch(part.strip())
        if match is None or int(match[1]) > (12 if match[3] else 23):
            raise ValueError(f"'{clipped(part.strip(), 40)}' is not a time of day from 00:00 to 23:59")
        hour = int(match[1]) % 12 + 12 * (match[3] == "pm") if match[3] else int(match[1])
        times.add(f"{hour:02}:{match[2] or '00'}")
    if len(times) > MAX_TIMES:
        raise ValueError(f"give at most {MAX_TIMES} times, or use a schedule")
    return ",".join(sorted(times))


def days_of(text: str) -> str:
    """Reads days of the week, like "mon-fri" or "Saturday, Sunday". Returns "" for all seven."""

    def number(name: str) -> int:
        found = [at for at, day in enumerate(_DAY_NAMES) if len(name) > 1 and day.startswith(name)]
        if not found:
            raise ValueError(f"'{clipped(name, 40)}' is not a day of the week; write for example mon-fri or sat,sun")
        return found[0]

    days: set[int] = set()
    for part in re.findall(r"[^\s,;]+", re.sub(r"\s*[-\u2013]\s*", "-", text.lower())):
        start, _, end = _DAY_SETS.get(part, part).partition("-")
        first = number(start)
        last = number(end or start)
        days.update((first + step) % 7 for step in range((last - first) % 7 + 1))
    names = [WEEKDAYS[day] for day in sorted(days)]
    if len(days) in (0, 7):
        return ""
    return f"{names[0]}-{names[-1]}" if 2 < len(days) == max(days) - min(days) + 1 else ",".join(names)


def weekdays_in(days: str) -> frozenset[int]:
    """Returns the numbers of days of the week as `days_of` spells them. Monday is 0."""
    ranges = [[WEEKDAYS.index(name) for name in part.split("-")] for part in (days or "mon-sun").split(",")]
    return frozenset(day for ends in ranges for day in range(ends[0], ends[-1] + 1))


def _offset_days(text: str) -> str:
    if text.lower() in ("calendar", BUSINESS):
        return BUSINESS if text.lower() == BUSINESS else ""
    try:
        return days_of(text) or "mon-sun"
    except ValueError:
        raise ValueError(f"give calendar, business, or days like sun-thu, not '{clipped(text, 40)}'") from None


def _offset(text: str) -> int:
    if not re.fullmatch(r"[+-]?[0-9]{1,4}", text):
        raise ValueError(f"give a number of days, like -1 for the day before, not '{clipped(text, 40)}'")
    return int(text)


def _addresses(texts: list[str]) -> list[str]:
    found = {lowered(one): one for text in texts if text.lower() != "none" for one in addresses_of(text)}
    if len(found) > MAX_ADDRESSES:
        raise ValueError(f"give at most {MAX_ADDRESSES} addresses, or use a mailing list")
    return sorted(found.values())


def _optional(read: Callable[[str], Any], nothing: Any = "") -> values.Conversion:
    return values.from_text(
        lambda text: nothing if text.lower() in ("", "none") else read(text), values.SCALAR, values.STRINGS
    )


_Period = Annotated[int, Field(ge=0, le=MAX_PERIOD_S), _optional(spelling.seconds_in, 0)]


class Expectation(Resource):
    """Files that must arrive by deadlines, or must be downloaded within a time."""

    unknown: ClassVar[str] = "an expectation has no field"

    names: Annotated[str, Field(max_length=1024), _optional(names_of, "*")] = Field(
        "*", description="the file names, like orders-*.csv or orders-{{date}}.csv; default: any name"
    )
    folder: Annotated[Text, _optional(location_of)] = Field(
        "", description="where the files arrive, including subdirectories: a shared folder, /:FOLDER/path or /USER/path"
    )
    path: selection.SelectedPath = Field(
        "", description=f"the directory in which the files arrive, including subdirectories: {selection.PATH_HELP}"
    )
    exclude: selection.Exclusions = Field([], description=selection.EXCLUDE_HELP)
    user: Annotated[Text, _optional(composed)] = Field("", description="the user who uploads the files")
    by: Annotated[Text, _optional(times_of)] = Field(
        "", description="the deadline as a time of day, like 06:00, or several separated by commas"
    )
    days: Annotated[Text, _optional(days_of)] = Field(
        "", description="with by: the days of the week, like mon-fri; default: every day"
    )
    schedule: ScheduleText = Field("", description=f"instead of by: the deadlines as {FORMS}")
    zone: Annotated[Text, _optional(schedules.zone_of, "UTC")] = Field(
        "UTC", description="the time zone of the deadlines and holidays, like Europe/Berlin; default: UTC"
    )
    holidays: Annotated[list[Text], Field(max_length=MAX_TEXTS), values.from_texts(holidays_of)] = Field(
        [], description="days without deadlines, each like 2027-12-24, 12-25, 12-24..12-31, easter+1 or 05-last-mon"
    )
    window_s: _Period = Field(
        0, description="seconds before a deadline in which files count for it; 0 means since the previous deadline"
    )
    min_count: Annotated[int, Field(ge=1, le=MAX_COUNT), values.READ_WHOLE] = Field(
        1, description="the number of files that must arrive for each deadline; default: 1"
    )
    min_bytes: Size = Field(0, description="a smaller file does not count")
    date_offset: Annotated[int, Field(ge=-MAX_DATE_OFFSET, le=MAX_DATE_OFFSET), _optional(_offset, 0)] = Field(
        0, description="days that are added to the deadline's date for the placeholders; -1 is the day before"
    )
    offset_days: Annotated[Text, _optional(_offset_days)] = Field(
        "",
        description="the days that date_offset counts: calendar (default), business, or days of the week like "
        "sun-thu; the last two skip holidays",
    )
    collect_s: _Period = Field(
        0, description="instead of deadlines: seconds within which each file must be completely downloaded"
    )
    notify: Annotated[list[Text], values.from_texts(_addresses)] = Field(
        [], description="email addresses that get a message at a missed deadline, and another when the file follows"
    )
    enabled: Flag = Field(True, description="whether the expectation is checked; default: true")
    note: Text = Field("", description="a one-line comment")


def changed(before: Fields, given: Fields) -> Fields:
    """Returns the spec that results from giving fields to a stored one, or to {}. Raises ValueError.

    It has every field, except for an empty `offset_days`, `path`, `exclude` or `notify`, so that specs of earlier
    versions compare as equal.
    """
    fields = Expectation.read(given)
    defaults = Expectation.defaults()
    resets = {name: defaults[name] for field, names in _REPLACES.items() if fields.get(field) for name in names}
    spec = defaults | before | resets | fields
    cron, zone = schedules.split_zone(spec["schedule"])
    if zone:
        if fields.get("zone", "UTC") not in ("UTC", zone):
            raise ValueError(f"the schedule has the time zone {zone}, but zone is {spec['zone']}; give only one")
        spec |= {"schedule": cron, "zone": zone}
    if fields.get("offset_days") and not spec["date_offset"]:
        raise ValueError("offset_days applies only to a date offset; add for example --date-offset -1")
    if not (spec["offset_days"] and spec["date_offset"]):
        del spec["offset_days"]
    _check(spec, defaults)
    return {field: value for field, value in spec.items() if value or field not in OMITTED_IF_EMPTY}


def _check(spec: Fields, defaults: Fields) -> None:
    if not (spec["folder"] or spec["user"] or spec["path"].startswith("/")):
        raise ValueError(
            "an expectation needs a folder, a user, or both; a path like /:FOLDER/ready also names a folder"
        )
    for text, _ in selection.contradictions(spec, [spec["folder"]] if spec["folder"] else []):
        raise ValueError(text)
    if sum(bool(spec[field]) for field in _REPLACES) != 1:
        raise ValueError(
            "an expectation needs exactly one of a time of day (--by), a schedule (--schedule) "
            "and a time for collection (--collect-within)"
        )
    if spec["collect_s"] and (unused := [field for field in _DEADLINE_FIELDS if spec[field] != defaults[field]]):
        raise ValueError(f"{unused[0].removesuffix('_s')} applies only to deadlines, not to a time for collection")
    if spec["days"] and not spec["by"]:
        raise ValueError("days applies only to a time of day (--by); put the days into the cron expression")
    if spec["date_offset"] and not PLACEHOLDER.search(spec["names"]):
        raise ValueError("a date offset needs a placeholder in the names, like orders-{{date}}.csv")
    try:
        ZoneInfo(spec["zone"])
    except KeyError, ValueError, OSError:
        raise ValueError(f"this host does not know the time zone {spec['zone']}; update its tzdata") from None
