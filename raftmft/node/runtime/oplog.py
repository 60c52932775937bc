"""Logs one line for each namespace operation when its outcome is known, linking the client's request to a Raft index.

The worker creates the operation's id (files/operation_ids.py) and sends it with its request. The request's responder
(node/workers/responder.py) collects the index, which a task reports by calling `committed`. This module affects no
outcome, and formats nothing if the log level is disabled. READ and WRITE are not namespace operations, and are not
logged.
"""

from __future__ import annotations

import logging
import time
from contextvars import ContextVar
from typing import Any, Protocol

from raftmft.core.names import path_text
from raftmft.errors import NoQuorum, OutcomeUnknown, RaftmftError
from raftmft.logs.lines import MAX_USER_CHARS
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.ordering import RequestPosition
from raftmft.text.display import clipped
from raftmft.wire.worker.message import WorkerMessage

log = logging.getLogger("raftmft.operations")

LEVELS = {
    "fs.open": logging.INFO,
    "fs.begin": logging.INFO,
    "fs.publish": logging.INFO,
    "fs.end": logging.INFO,
    "fs.mkdir": logging.INFO,
    "fs.rmdir": logging.INFO,
    "fs.remove": logging.INFO,
    "fs.rename": logging.INFO,
    "fs.setstat": logging.INFO,
    "fs.symlink": logging.INFO,
    "fs.link": logging.INFO,
    "fs.copy": logging.INFO,
    "auth.password": logging.INFO,
    "auth.login": logging.INFO,
    "session.end": logging.INFO,
    "fs.put": logging.INFO,
    "fs.register": logging.INFO,
    "fs.checkpoint": logging.DEBUG,
    "resumable.create": logging.INFO,
    "resumable.put": logging.INFO,
    "resumable.open": logging.INFO,
    "resumable.delete": logging.INFO,
    "fs.remove_if": logging.INFO,
    "fs.publish_staged": logging.INFO,
    "fs.publish_inline": logging.INFO,
}
"""The requests that are logged, with their levels. Checkpoints are too frequent for the info level."""
NAMES = {
    "fs.remove_if": "remove",
    "fs.publish_staged": "publish",
    "fs.publish_inline": "publish",
    "fs.open": "open",
    "fs.begin": "open to write",
    "fs.end": "end upload",
    "auth.password": "login",
    "auth.login": "login",
    "session.end": "logout",
    "fs.put": "publish",
    "fs.register": "open to write",
    "resumable.create": "create upload",
    "resumable.put": "upload inline",
    "resumable.open": "resume upload",
    "resumable.delete": "delete upload",
}
MAX_ID_CHARS = 32


class LoggedOperation(Protocol):
    """A request of a worker, and its result once it has ended."""

    message: WorkerMessage
    index: int
    value: object
    error: Exception | None


class ServedOperation(LoggedOperation, Protocol):
    """An operation that the node is serving."""

    position: RequestPosition | None


CURRENT: ContextVar[ServedOperation | None] = ContextVar("raftmft_operation", default=None)
"""The operation for which the current task works."""
_RECORD = vars(log.makeRecord(log.name, logging.INFO, __file__, 0, "", (), None))
"""The attributes that all lines share. Finding them for each record would take longer than formatting the line."""
_LEVEL_NAMES = {level: logging.getLevelName(level) for level in (logging.DEBUG, logging.INFO)}


def committed(index: int) -> None:
    """Records the Raft index for the current task's operation. A later call replaces an earlier one."""
    operation = CURRENT.get()
    if operation is not None:
        operation.index = index


def is_logged(operation: str) -> bool:
    """Whether this operation is logged at the current log level."""
    return operation in LEVELS and log.isEnabledFor(LEVELS[operation])


def write(operation: LoggedOperation, operation_id: str, who: tuple[str, str], began_s: float) -> None:
    """Logs an operation that has ended, and for which `is_logged` was true.

    `who` is the session's user and address, if known. `began_s` is a value of time.monotonic.
    """
    request = operation.message
    error = operation.error
    name = request.NAME
    level = LEVELS[request.NAME]
    fields = _fields(
        request,
        operation_id,
        who,
        operation.value,
        operation.index,
        "ok" if error is None else _outcome(error),
        (time.monotonic() - began_s) * 1000,
    )
    record = logging.LogRecord.__new__(logging.LogRecord)
    record.__dict__ = {
        **_RECORD,
        "msg": NAMES[name] if name in NAMES else name.removeprefix("fs."),
        "fields": fields,
        "levelno": level,
        "levelname": _LEVEL_NAMES[level],
        "created": time.time(),
    }
    log.handle(record)


def _outcome(error: Exception) -> str:
    if isinstance(error, Rejected):
        return error.code
    if isinstance(error, NoQuorum):
        return "no quorum"
    if isinstance(error, OutcomeUnknown):
        return "outcome unknown"
    return "failed" if isinstance(error, RaftmftError) else "internal"


def _fields(
    request: Any, operation_id: str, who: tuple[str, str], reply: object, index: int, outcome: str, took_ms: float
) -> dict[str, Any]:
    """Returns the fields of the line. They are read by name from whichever requests and replies have them."""
    has = request.__dataclass_fields__
    path = request.path if "path" in has else request.source if "source" in has else None
    if "spec" in has:
        path = request.spec.path
    fields: dict[str, Any] = {
        "op": operation_id[:MAX_ID_CHARS],
        "session": "session" in has and request.session or getattr(reply, "session", None),
        "user": clipped(who[0] or "user" in has and request.user or "", MAX_USER_CHARS),
        "address": who[1] or "address" in has and request.address,
        "path": "" if "file" in has and request.file else _text(path),
        "target": "target" in has and _text(request.target),
        "upload": "upload" in has and request.upload or getattr(reply, "upload", None),
        "reason": "reason" in has and request.reason,
        "index": index,
        "outcome": outcome,
        "ms": round(took_ms, 1),
    }
    return {key: field for key, field in fields.items() if field or key == "ms"}


def _text(path: tuple[bytes, ...] | bytes | None) -> str:
    """Returns a path below the home, or the target of a symbolic link, as text."""
    if isinstance(path, bytes):
        return path_text((path,))[1:]
    return "" if path is None else path_text(path)
