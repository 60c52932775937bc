"""Fields as people write them ("50 GiB", "yes", "Drop Box", "inbox/"), in the one form of core/tenants/terms.py."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

from raftmft.core.addresses import networks_text
from raftmft.core.amounts import duration_of, moment_of, size_of
from raftmft.core.keylimits import parse_key_line, parse_sources, with_limits
from raftmft.core.names import clipped, user_name_problem
from raftmft.core.options import OPTIONS
from raftmft.core.prepared import composed, login_name
from raftmft.core.state import Refuse
from raftmft.core.tenants.hours import parse_hours
from raftmft.core.tenants.rights import rights_of, rights_text
from raftmft.core.tenants.terms import DEFAULTS, DIRECTORY, GRANT, USER, Fields, check
from raftmft.node.directory import settings as directories
from raftmft.node.keys import hashes
from raftmft.node.keys.publickeys import read_public_keys

_FLAGS = {"true": True, "yes": True, "on": True, "1": True, "false": False, "no": False, "off": False, "0": False}
_NO_LIMIT = ("", "none", "never", "unlimited")
_RIGHTS = {"dropbox": "drop-box", "pickup": "pick-up", "readonly": "read-only"}


def tidy(kind: str, fields: Fields) -> Fields:
    """None is a field's default. ValueError with one line."""
    if kind == DIRECTORY:
        return _directory(directories.tidy(fields))
    made = dict(fields)
    for name in fields.keys() & DEFAULTS[kind].keys():
        try:
            made[name] = _value(name, DEFAULTS[kind][name], fields[name])
        except (ValueError, Refuse) as error:
            raise ValueError(f"{name}: {str(error).removeprefix('from: ')}") from None
    try:
        check(kind, made)
    except Refuse as refusal:
        raise ValueError(str(refusal)) from None
    return made


def new_name(kind: str, name: str) -> str:
    """The name, composed. ValueError if nothing may have it, or nobody could log in by it."""
    if problem := user_name_problem(name):
        raise ValueError(problem.replace(USER, kind, 1))
    return login_name(name) if kind == USER else composed(name)


def tidy_path(text: str) -> str:
    """With one slash before each name."""
    return "/" + "/".join(name for name in text.split("/") if name not in ("", "."))


def tidy_option(key: str, value: str) -> str:
    """The value as the state takes it: people write networks and times in many ways."""
    if key in OPTIONS and OPTIONS[key].kind == "networks":
        return networks_text(value)
    if key in OPTIONS and key.endswith("_s") and not value.isdigit():
        with suppress(ValueError):
            return str(duration_of(value))
    return value


def _directory(fields: Fields) -> Fields:
    try:
        return fields | {"template": tidy(USER, fields["template"])}
    except ValueError as error:
        raise ValueError(f"template: {error}") from None


def _value(name: str, default: Any, value: Any) -> Any:
    """What is of a wrong type stays, for `check` to say so."""
    if value is None:
        return default
    if name == "grants":
        return sorted(map(_grant, value), key=lambda one: (one["at"], one["path"])) if type(value) is list else value
    texts = [value] if isinstance(value, str) else value
    if not isinstance(texts, list) or not all(isinstance(text, str) for text in texts):
        return value
    if name == "keys":
        return _keys(texts)
    if isinstance(default, list):
        return sorted({composed(text) for text in texts if text})
    text = ",".join(texts).strip()
    if isinstance(default, bool):
        return _FLAGS.get(text.lower(), text)
    if name in ("note", "directory"):
        return text
    if text.lower() in _NO_LIMIT:
        return default
    if name.endswith(("_bytes", "_rate")):
        return size_of(text.removesuffix("/s"))
    return _TEXTS[name](text) if name in _TEXTS else int(text) if re.fullmatch("[0-9]{1,19}", text) else text


def _grant(given: Any) -> Fields:
    if (not isinstance(given, dict) or not {"folder", "rights"} <= given.keys() <= set(GRANT)
            or not all(isinstance(given.get(part, ""), str) for part in GRANT[:3])):
        raise ValueError("each has folder and rights, and may have at and path")
    rights = ",".join(map(str, given["rights"])) if isinstance(given["rights"], list) else str(given["rights"])
    words = [re.sub(r"[\s_-]", "", word) for word in rights.lower().split(",")]
    folder = composed(given["folder"])
    return {"folder": folder, "at": tidy_path(given.get("at") or folder), "path": tidy_path(given.get("path", "")),
            "rights": rights_text(rights_of(",".join(_RIGHTS.get(word, word) for word in words)))}


def _keys(texts: list[str]) -> list[str]:
    lines: dict[str, str] = {}
    for line, fingerprint, limits in (parse_key_line(one) for text in texts for one in read_public_keys(text)):
        lines.setdefault(fingerprint, with_limits(line, ",".join(limits.sources) or None, limits.expires_ms or None))
    return sorted(lines.values())


def _expires(text: str) -> str:
    moment = moment_of(text, datetime.now(UTC), day=timedelta(days=1, seconds=-1))
    if not 1970 <= moment.year < 9999:
        raise ValueError("give a time between 1970 and 9998, or never")
    return f"{moment.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"


def _hours(text: str) -> str:
    text = " ".join(text.replace("\u2013", "-").replace(";", ",").split())
    zone = parse_hours(text).zone
    try:
        ZoneInfo(zone)
    except (KeyError, ValueError, OSError):
        raise ValueError(f"there is no time zone {clipped(zone, 64)}; write it like Europe/Berlin") from None
    return text


def _names(text: str) -> str:
    patterns = [re.sub(r"^!\s+", "!", part.strip()) for part in re.split("[,;]", text) if part.strip()]
    if not patterns or "/" in text:
        raise ValueError("give patterns of names without a slash, like *.csv,!tmp*")
    return ",".join(patterns)


def _networks(text: str) -> str:
    patterns = networks_text(text).split(",")
    return ",".join(parse_sources(",".join(["*"] * all(one.startswith("!") for one in patterns) + patterns)))


def _hash(text: str) -> str:
    if problem := hashes.problem_of(text):
        raise ValueError(problem)
    return text


_TEXTS = {"expires": _expires, "hours": _hours, "names": _names, "networks": _networks, "password_hash": _hash}
