"""A log line names its subjects in fields too, with the same field names everywhere. Checked in the source."""

from __future__ import annotations

import ast
import functools
import inspect
import logging
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftmft.logs.lines import MAX_USER_CHARS, fields
from raftmft.node.runtime import oplog
from raftmft.wire.worker.logins import EndSession
from raftmft.wire.worker.names import Rename
from raftmft.wire.worker.uploads import EndUpload
from tests.support.source_checks import assert_no_violations, modules

pytestmark = pytest.mark.slow

LEVELS = {"debug", "info", "warning", "error", "exception", "critical", "log", "say"}
NAMES = set(inspect.signature(fields).parameters)
NEEDS = {
    "session": "session",
    "user": "user",
    "username": "user",
    "address": "address",
    "client": "address",
    "member": "member",
    "_member": "member",
    "target": "member",
    "upload": "upload",
    "index": "index",
    "epoch": "epoch",
    "worker": "worker",
    "chunk_id": "chunk",
    "index_id": "chunk",
}
"""What is called so in the code of a call's values -> the field that the call must have."""
NOUNS = re.compile(r"\b(session|user|member|upload|worker|chunk|epoch)s? %")
"""What is named so in a call's text."""
WHOLE = {"session", "user", "address"}
"""What `**about` brings: the whole client."""


def calls(tree: ast.AST) -> Iterator[ast.Call]:
    for node in ast.walk(tree):
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr in LEVELS:
            owner = ast.unparse(node.func.value)
            if owner in ("log", "logger") or node.func.attr == "say":
                yield node


def text_and_values(call: ast.Call) -> tuple[str, list[ast.expr]]:
    args = call.args[1:] if isinstance(call.func, ast.Attribute) and call.func.attr == "log" else call.args
    texts = [n.value for n in ast.walk(args[0]) if isinstance(n, ast.Constant) and isinstance(n.value, str)]
    return " ".join(texts), args[1:]


def named(value: ast.expr) -> Iterator[str]:
    """What a value is called: the last name of each dotted one, and its owner: `self._member`, `worker.number`."""
    for node in ast.walk(value):
        if isinstance(node, ast.Attribute):
            yield node.attr
        elif isinstance(node, ast.Name):
            yield node.id


def needed(call: ast.Call) -> set[str]:
    text, values = text_and_values(call)
    found = {NEEDS[name] for value in values for name in named(value) if name in NEEDS}
    return found | set(NOUNS.findall(text))


def given(call: ast.Call) -> set[str] | None:
    """The names of the call's fields; None if it gives them as a whole that was made elsewhere, or has none to give."""
    extra = next((keyword.value for keyword in call.keywords if keyword.arg == "extra"), None)
    if extra is None:
        return set()
    if isinstance(extra, ast.Call) and ast.unparse(extra.func) == "fields":
        names = {keyword.arg for keyword in extra.keywords if keyword.arg}
        return names | (WHOLE if any(keyword.arg is None for keyword in extra.keywords) else set())
    if isinstance(extra, ast.Dict):  # core knows no fields(); {"fields": {...}}
        (inner,) = extra.values
        return {ast.literal_eval(key) for key in inner.keys} if isinstance(inner, ast.Dict) else None
    return None


@functools.cache
def calls_in(path: Path) -> list[ast.Call]:
    source = path.read_text()
    return list(calls(ast.parse(source))) if re.search(r"\b(log|logger|say)\b", source) else []


def wrong_fields(path: Path) -> Iterator[tuple[Path, int, str]]:
    for call in calls_in(path):
        names = given(call)
        if names is None:
            continue
        if unknown := names - NAMES:
            yield path, call.lineno, f"unknown fields {sorted(unknown)}"
        if missing := needed(call) - names:
            yield path, call.lineno, f"missing fields {sorted(missing)}"


def test_identifiers_in_log_messages_are_also_structured_fields() -> None:
    assert_no_violations(violation for path in modules() for violation in wrong_fields(path))


def test_the_checker_finds_log_calls_and_their_required_and_given_fields() -> None:
    found = [call for path in modules() for call in calls_in(path)]
    assert len(found) > 60 and sum(bool(needed(call)) for call in found) > 25
    (bad,) = calls(ast.parse('log.info("session %d of %s ends", number, worker.sessions[i].user)'))
    assert needed(bad) == {"session", "user", "worker"} and given(bad) == set()
    (good,) = calls(ast.parse('log.info("%s", link.member, extra=fields(member=link.member, **about))'))
    assert needed(good) == {"member"} and given(good) == {"member", *WHOLE}


def test_operation_lines_use_the_same_names() -> None:
    requests = Rename(4, (b"x",), (b"y",), False), EndUpload(4, 9, (b"x",), False), EndSession(4, "closed")
    found = {
        name
        for request in requests
        for name in oplog._fields(request, "a.1", ("ann", "192.0.2.1:7"), None, 12, "ok", 3.0)
    }
    assert {"op", "session", "upload", "reason"} <= found
    assert found - NAMES == {"path", "target", "outcome", "ms"}


def test_empty_fields_are_omitted_and_user_names_are_sanitized() -> None:
    assert fields(session=0, user="", member="n1", chunk=bytes(range(32))) == {
        "fields": {"session": 0, "member": "n1", "chunk": "0001020304050607"}
    }
    (user,) = fields(user="x\n" * 999)["fields"].values()
    assert len(user) == MAX_USER_CHARS and "\n" not in user
    record = logging.LogRecord("raftmft.x", logging.INFO, "f", 1, "x", (), None)
    assert not set(fields(session=1)) & set(record.__dict__), "logging refuses an extra that is its own"
