"""Converts the spellings that people use into canonical values. Each function raises ValueError with one line."""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

from raftmft.core.identity.access import rights
from raftmft.core.identity.access.fields import USER
from raftmft.core.identity.access.hours import parse_hours
from raftmft.core.identity.credentials.key_restrictions import parse_sources
from raftmft.core.identity.credentials.saslprep import composed, login_name
from raftmft.core.names import user_name_problem
from raftmft.core.protocols import ALL, ALLOWABLE_PROTOCOLS, parse_protocols
from raftmft.core.retention.enforcement.policies import FOREVER_S, NO_TRASH
from raftmft.core.state import Refuse
from raftmft.text.addresses import networks_text
from raftmft.text.amounts import duration_of, moment_of, size_of, unambiguous
from raftmft.text.display import clipped

FLAGS = {"true": True, "yes": True, "on": True, "1": True, "false": False, "no": False, "off": False, "0": False}
NO_LIMIT = ("", "none", "never", "unlimited")
_PERIODS = {"off": 0, "none": 0, "forever": FOREVER_S}
_RIGHTS = {"dropbox": "drop-box", "pickup": "pick-up", "readonly": "read-only"}
_DIGITS = re.compile("[0-9]{1,19}")


def flag_of(text: str) -> bool:
    """Reads a boolean. This is the only parser of booleans that people write."""
    try:
        return FLAGS[text.strip().lower()]
    except KeyError:
        raise ValueError(f"give true or false (or yes or no), not '{clipped(text, 64)}'") from None


def whole_of(text: str) -> int:
    """Reads a number that has only digits."""
    if not _DIGITS.fullmatch(text):
        raise ValueError(f"give a whole number, 0 or more, not '{clipped(text, 64)}'")
    return int(text)


def bytes_in(text: str) -> int:
    """Reads a size or a rate, like 50GiB or 10MB/s."""
    return size_of(text.removesuffix("/s"))


def seconds_in(text: str) -> int:
    """Reads a duration. A number without a unit is seconds."""
    return int(text) if _DIGITS.fullmatch(text) else duration_of(text)


def period_of(text: str) -> int:
    """Reads a retention period in seconds: a duration, "off" or "forever"."""
    return _PERIODS[text.lower()] if text.lower() in _PERIODS else seconds_in(unambiguous(text))


def trash_of(text: str) -> int:
    """Reads the `trash_s` of a retention policy: a period, "off" or "default"."""
    return 0 if text.lower() == "default" else period_of(text) or NO_TRASH


def tidy_path(text: str) -> str:
    """Returns the path with one slash before each name."""
    return "/" + "/".join(name for name in text.split("/") if name not in ("", "."))


def rights_of(text: str) -> str:
    """Reads rights like "Drop Box, list"."""
    words = [re.sub(r"[\s_-]", "", word) for word in text.lower().split(",")]
    try:
        return rights.rights_text(rights.rights_of(",".join(_RIGHTS.get(word, word) for word in words)))
    except Refuse as refusal:
        raise ValueError(str(refusal)) from None


def expiry_of(text: str) -> str:
    """Reads an account's expiry time. A date without a time means the end of that day."""
    moment = moment_of(text, datetime.now(UTC), day=timedelta(days=1, seconds=-1))
    if not 1970 <= moment.year < 9999:
        raise ValueError("give a time between 1970 and 9998, or never")
    return f"{moment.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"


def hours_of(text: str) -> str:
    """Reads login hours, and checks that this host knows their time zone."""
    text = " ".join(text.replace("\u2013", "-").replace(";", ",").split())
    try:
        zone = parse_hours(text).zone
    except Refuse as refusal:
        raise ValueError(str(refusal)) from None
    with suppress(KeyError, ValueError, OSError):
        ZoneInfo(zone)
        return text
    raise ValueError(f"there is no time zone {clipped(zone, 64)}; write it like Europe/Berlin")


def patterns_of(text: str) -> str:
    """Reads a list of file name patterns."""
    patterns = [re.sub(r"^!\s+", "!", part.strip()) for part in re.split("[,;]", text) if part.strip()]
    if not patterns or "/" in text:
        raise ValueError(
            "give patterns of names without a slash, like *.csv,!tmp*"
            + "; rules, expectations and jobs select a directory with --path" * ("/" in text)
        )
    return ",".join(patterns)


def networks_of(text: str) -> str:
    """Reads allowed and denied networks. A list that only denies allows all other addresses."""
    patterns = networks_text(text).split(",")
    if all(one.startswith("!") for one in patterns):
        patterns.insert(0, "*")
    try:
        return ",".join(parse_sources(",".join(patterns)))
    except Refuse as refusal:
        raise ValueError(str(refusal).removeprefix("from: ")) from None


def protocols_of(text: str, known: tuple[str, ...] = ALLOWABLE_PROTOCOLS) -> str:
    """Reads a list of protocols. "default" gives "". "none" is refused, because it could be read as "no protocol"."""
    if text.lower() in ("", "default"):
        return ""
    try:
        return ",".join(parse_protocols(",".join(re.findall(r"[^\s,;]+", text.lower())), known))
    except ValueError:
        raise ValueError(
            f"give a list of {', '.join(known[:-1])} and {known[-1]}, or {ALL}, or default to remove the "
            f"setting; not '{clipped(text, 64)}'"
        ) from None


def links_of(text: str) -> str:
    """Reads the kinds of share links that are allowed. "none" gives ""."""
    words = set(re.findall(r"[^\s,;]+", text.lower()))
    if words <= {"none"}:
        return ""
    if not words <= {"share", "request", "all"}:
        raise ValueError(f"give share, request, share,request or none; not '{clipped(text, 64)}'")
    return ",".join(kind for kind in ("share", "request") if words & {kind, "all"})


def or_no_limit[T](read: Callable[[str], T], no_limit: T) -> Callable[[str], T]:
    """Extends a reader, so that words like "none" and "unlimited" give `no_limit`."""
    return lambda text: no_limit if text.lower() in NO_LIMIT else read(text)


def new_name(kind: str, name: str) -> str:
    """Returns the composed name for a new resource. A user's name must also be usable for an SSH login."""
    if problem := user_name_problem(name):
        raise ValueError(problem.replace(USER, kind, 1))
    return login_name(name) if kind == USER else composed(name)
