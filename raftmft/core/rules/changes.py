"""Formats the audit records for a rule that is added, changed or removed.

Viewers and syslog receivers can read the audit log, and a record can never be withdrawn. These records therefore hide
more than `rule show` does. Besides the sealed secrets, they omit the other places where people put credentials: the
path and query of a URL, the arguments of a command, and the template of a webhook. This code runs in `apply`, so it
must accept any JSON as an action.
"""

from __future__ import annotations

import hashlib
import json
import re
import shlex
from collections.abc import Mapping
from itertools import zip_longest
from typing import Any

from raftmft.core.identity.access.fields import MAX_TEXT
from raftmft.core.rules.store import all_actions
from raftmft.text.display import one_line

Spec = Mapping[str, Any]
HIDDEN = "HIDDEN"
MAX_VALUE_CHARS = 1024
"""A longer value of an action's option, such as a certificate, is recorded as its length and hash."""
_PART_LABEL_CHARS = len(" (part 9999 of 9999): ")
_ORIGIN = re.compile(r"(?P<scheme>[a-zA-Z]+://)(?:[^/?#]*@)?(?P<host>[^/?#]*)(?P<path>[^?#]*)(?P<query>.*)", re.DOTALL)


def audit_records(name: str, before: Spec | None, after: Spec | None) -> list[str]:
    """Returns the records of one change. Text that exceeds MAX_TEXT continues in further records and is never cut."""
    if before is not None and after is not None:
        head = f"rule set {name}"
        details = _differences(before, after) or ["nothing changed"]
    else:
        head = f"rule {'add' if before is None else 'remove'} {name}"
        details = _content(after or before or {})
    text = one_line("; ".join(details)).encode(errors="backslashreplace").decode()
    size = MAX_TEXT - len(head) - _PART_LABEL_CHARS
    parts = [text[start : start + size] for start in range(0, len(text), size)]
    if len(parts) == 1:
        return [f"{head}: {text}"]
    return [f"{head} (part {number} of {len(parts)}): {part}" for number, part in enumerate(parts, 1)]


def _content(spec: Spec) -> list[str]:
    fields = [f"{field}={_value(spec[field])}" for field in _fields(spec) if spec[field] or field == "enabled"]
    return [*fields, *(f"action {step}: {text}" for step, (text, _) in enumerate(_actions(spec), 1))]


def _actions(spec: Spec) -> list[tuple[str, Any]]:
    return [
        ("on failure: " * (at >= len(spec["actions"])) + _action(action), action)
        for at, action in enumerate(all_actions(spec))
    ]


def _differences(before: Spec, after: Spec) -> list[str]:
    found = [
        f"{field}: {_value(before.get(field))} -> {_value(after.get(field))}"
        for field in _fields(before, after)
        if (before.get(field) or None) != (after.get(field) or None)
    ]
    for step, (old, new) in enumerate(zip_longest(_actions(before), _actions(after), fillvalue=("none", None)), 1):
        if old == new:
            continue
        old_text = old[0]
        new_text = new[0]
        found.append(
            f"action {step}: {old_text} -> {new_text}"
            if old_text != new_text
            else f"action {step}: {new_text} (only a secret or hidden value was replaced)"
        )
    return found


def _fields(*specs: Spec) -> list[str]:
    """Returns the names of all fields except the actions, with the triggers first."""
    return sorted(
        {field for spec in specs for field in spec} - {"actions", "on_failure"},
        key=lambda field: (field != "on", field),
    )


def _value(value: Any) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    if not value:
        return "none"
    return ",".join(map(str, value)) if isinstance(value, list) else json.dumps(value, ensure_ascii=False)


def _action(action: Any) -> str:
    if action is None:
        return "none"
    try:
        name, *words = shlex.split(str(action["line"]))
        options = [word.split("=", 1) for word in words]
        return " ".join([name, *(f"{option}={shlex.quote(_option(option, value))}" for option, value in options)])
    except KeyError, TypeError, ValueError:
        return "(unreadable)"


def _option(option: str, value: str) -> str:
    if option == "url":
        value = _url(value)
    elif option == "run":
        program, *arguments = shlex.split(value)
        value = f"{program} {HIDDEN}" if arguments else program
    elif option == "template" and value:
        value = HIDDEN
    if len(value) <= MAX_VALUE_CHARS:
        return value
    digest = hashlib.sha256(value.encode(errors="backslashreplace")).hexdigest()
    return f"({len(value)} characters, SHA-256 {digest})"


def _url(text: str) -> str:
    url = _ORIGIN.fullmatch(text)
    if url is None:
        return HIDDEN
    names_service = url["scheme"].lower().startswith("icap")
    path = url["path"] if names_service or url["path"] in ("", "/") else f"/{HIDDEN}"
    return url["scheme"] + url["host"] + path + (f"?{HIDDEN}" if url["query"] else "")
