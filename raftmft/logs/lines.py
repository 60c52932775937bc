"""Formats log records as exactly one line each, even if file or user names contain control characters."""

from __future__ import annotations

import json
import logging
import sys
import threading
from datetime import UTC, datetime
from types import TracebackType
from typing import Any

from raftmft.text.display import clipped, one_line

log = logging.getLogger(__name__)

MAX_EVENT_CHARS = 8192
MAX_USER_CHARS = 80
CHUNK_CHARS = 16
"""This many hex digits of a chunk id are enough to identify the chunk in a log."""


def fields(
    *,
    op: str = "",
    session: int | None = None,
    user: str = "",
    address: str = "",
    member: str = "",
    upload: int | None = None,
    index: int | None = None,
    epoch: int | None = None,
    worker: int | None = None,
    chunk: bytes = b"",
    file: object = None,
    request: str = "",
    actor: str = "",
    reason: str = "",
    count: int | None = None,
) -> dict[str, dict[str, Any]]:
    """Returns logging's `extra` for these fields, omitting unknown values. It keeps field names the same in all lines.

    - `op` is the id of the SFTP operation.
    - `session`, `user` and `address` (HOST:PORT) describe a client. `address` can also be that of a connecting host.
    - `member` is a member id, `index` a Raft index, `epoch` a boot epoch, and `worker` a worker's number.
    - `chunk` is a chunk id, and `file` is a file on this host.
    - `request` is what a worker, a peer or an administrator (`actor`) asked for.

    Operation lines (node/runtime/oplog.py) have additional fields.
    """
    given = {
        "op": op,
        "session": session,
        "user": clipped(user, MAX_USER_CHARS),
        "address": address,
        "member": member,
        "upload": upload,
        "index": index,
        "epoch": epoch,
        "worker": worker,
        "chunk": chunk.hex()[:CHUNK_CHARS],
        "file": file,
        "request": request,
        "actor": actor,
        "reason": reason,
        "count": count,
    }
    return {"fields": {name: value for name, value in given.items() if value is not None and value != ""}}


def log_what_nobody_catches() -> None:
    """Sends warnings and uncaught exceptions to the log instead of printing them on standard error.

    This covers exceptions that end the process or a thread, and exceptions that are ignored in a finalizer.
    """
    logging.captureWarnings(True)

    def ends(kind: type[BaseException], error: BaseException, trace: TracebackType | None) -> None:
        if issubclass(kind, KeyboardInterrupt):
            sys.__excepthook__(kind, error, trace)
        else:
            log.critical("uncaught %s: this is a bug, please report it", kind.__name__, exc_info=(kind, error, trace))

    def lost(found: sys.UnraisableHookArgs) -> None:
        error = found.exc_value or found.exc_type()
        log.error("%s", found.err_msg or "an exception was ignored", exc_info=(type(error), error, found.exc_traceback))

    sys.excepthook = ends
    sys.unraisablehook = lost
    threading.excepthook = lambda found: ends(found.exc_type, found.exc_value or found.exc_type(), found.exc_traceback)


class LineFormatter(logging.Formatter):
    """Formats a record as one line of text or JSON, without raw control characters. `process` names the logging
    process.

    A record's `fields` (logging's `extra={"fields": {...}}`) become members of the JSON object, or key=value pairs
    after the message.
    """

    def __init__(self, process: str, *, as_json: bool = False) -> None:
        super().__init__()
        self._process = process
        self._as_json = as_json

    def format(self, record: logging.LogRecord) -> str:
        """Returns the line without a trailing newline."""
        time = datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds")[:23] + "Z"
        level = record.levelname.lower()
        event = _safe(record.getMessage())
        more = getattr(record, "fields", {})
        exception = _safe(self.formatException(record.exc_info)) if record.exc_info else ""
        if self._as_json:
            fields = {"time": time, "level": level, "process": self._process, "logger": record.name, "event": event}
            return json.dumps(
                {
                    **fields,
                    **({"exception": exception} if exception else {}),
                    **{key: _field(value) for key, value in more.items() if key not in fields},
                }
            )
        text = _pairs(more)
        return f"{time} {level} {self._process} {record.name}: {event}{text}{' | ' if exception else ''}{exception}"


def _pairs(more: dict[str, Any]) -> str:
    """Returns " key=value" for each field. Values rarely need escaping, which one check of the whole text shows."""
    text = "".join([f" {key}={value!s}" for key, value in more.items()])
    if (
        text.isprintable()
        and text.count(" ") == text.count("=") == len(more)
        and '"' not in text
        and "= " not in f"{text} "
        and len(text) <= MAX_EVENT_CHARS
    ):
        return text
    return "".join([f" {key}={_quoted(_field(value))}" for key, value in more.items()])


def _field(value: Any) -> int | float | str:
    return value if isinstance(value, int | float) else _safe(str(value))


def _quoted(value: float | str) -> str:
    """Returns the value as a JSON string if it could be mistaken for several values, and unchanged otherwise."""
    is_plain = not isinstance(value, str) or (value and not any(c in value for c in ' "='))
    return str(value) if is_plain else json.dumps(value, ensure_ascii=False)


def _safe(text: str) -> str:
    if not text.isprintable():
        text = one_line(text.encode("utf-8", "backslashreplace").decode())
    return text if len(text) <= MAX_EVENT_CHARS else text[: MAX_EVENT_CHARS - 1] + "\u2026"
