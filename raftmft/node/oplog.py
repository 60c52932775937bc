"""Logs one line for each namespace operation when its outcome is known, linking the client's request to a Raft index.

The worker creates the operation's id (files/operation_ids.py) and sends it with its request. The code that proposes the
command reports the index by calling `committed` in the same task. This module affects no outcome, and formats nothing
if the log level is disabled. READ and WRITE are not namespace operations, and are not logged.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable
from contextvars import ContextVar
from typing import Any

import trio

from raftmft.core.names import path_text
from raftmft.errors import NoQuorum, OutcomeUnknown, RaftmftError
from raftmft.logs.lines import MAX_USER_CHARS
from raftmft.node.errors import Rejected
from raftmft.text.display import clipped
from raftmft.wire.frames import NONSENSE
from raftmft.wire.worker.message import Message

log = logging.getLogger("raftmft.operations")

LEVELS = {
    "fs.open": logging.INFO, "fs.begin": logging.INFO, "fs.publish": logging.INFO, "fs.end": logging.INFO,
    "fs.mkdir": logging.INFO, "fs.rmdir": logging.INFO, "fs.remove": logging.INFO, "fs.rename": logging.INFO,
    "fs.setstat": logging.INFO, "fs.symlink": logging.INFO, "fs.link": logging.INFO, "fs.copy": logging.INFO,
    "auth.password": logging.INFO, "auth.login": logging.INFO, "session.end": logging.INFO,
    "fs.checkpoint": logging.DEBUG,
}
"""The requests that are logged, with their levels. Checkpoints are too frequent for the info level."""
NAMES = {"fs.open": "open", "fs.begin": "open to write", "fs.end": "end upload", "auth.password": "login",
         "auth.login": "login", "session.end": "logout"}
MAX_ID_CHARS = 32


class _Note:
    """Collects the Raft index while an operation is in progress."""

    __slots__ = ("index",)

    def __init__(self) -> None:
        self.index = 0


_NOTE: ContextVar[_Note | None] = ContextVar("raftmft_operation_note", default=None)


def committed(index: int) -> None:
    """Records the Raft index for the current task's operation. A later call replaces an earlier one."""
    note = _NOTE.get()
    if note is not None:
        note.index = index


def is_logged(operation: str) -> bool:
    """Whether this operation is logged at the current log level."""
    level = LEVELS.get(operation)
    return level is not None and log.isEnabledFor(level)


async def logged(request: Message, operation_id: str, who: tuple[str, str], work: Awaitable[object]) -> object:
    """Awaits `work`, logs its outcome, and returns its result or raises its exception.

    `who` is the session's user and address, if known. If this is cancelled, the outcome is logged as unknown.
    """
    note, begun = _Note(), trio.current_time()
    token = _NOTE.set(note)
    value, outcome = None, "outcome unknown"
    try:
        value = await work
        outcome = "ok"
        return value
    except Rejected as refusal:
        outcome = refusal.code
        raise
    except NoQuorum:
        outcome = "no quorum"
        raise
    except OutcomeUnknown:
        raise
    except RaftmftError:
        outcome = "failed"
        raise
    except NONSENSE:
        outcome = "internal"
        raise
    finally:
        _NOTE.reset(token)
        name = NAMES.get(request.NAME) or request.NAME.removeprefix("fs.")
        log.log(LEVELS[request.NAME], "%s", name, extra={"fields": _fields(
            request, operation_id, who, value, note.index, outcome, (trio.current_time() - begun) * 1000)})


def _fields(request: Message, operation_id: str, who: tuple[str, str], reply: object, index: int, outcome: str,
            took_ms: float) -> dict[str, Any]:
    """Returns the fields of the line. They are read by name from whichever requests and replies have them."""
    def asked(name: str) -> Any:
        return getattr(request, name, None)

    fields: dict[str, Any] = {
        "op": operation_id[:MAX_ID_CHARS], "session": asked("session") or getattr(reply, "session", None),
        "user": clipped(who[0] or asked("user") or "", MAX_USER_CHARS),
        "address": who[1] or asked("address"),
        "path": "" if asked("file") else _text(getattr(request, "path", asked("source"))),
        "target": _text(asked("target")),
        "upload": asked("upload") or getattr(reply, "upload", None), "reason": asked("reason"),
        "index": index, "outcome": outcome, "ms": round(took_ms, 1)}
    return {key: field for key, field in fields.items() if field or key == "ms"}


def _text(path: tuple[bytes, ...] | bytes | None) -> str:
    """Returns a path below the home, or the target of a symbolic link, as text."""
    if isinstance(path, bytes):
        return path_text((path,))[1:]
    return "" if path is None else path_text(path)
