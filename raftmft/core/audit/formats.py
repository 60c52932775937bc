"""Audit records for other programs. Strangers choose names to log in by, so no field can end its own place."""

from __future__ import annotations

import csv
import io
import json
import re
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import Any

from raftmft.core.audit.query import Record

BOM = "\ufeff"
_LAST_MS = 253_402_300_799_000  # the end of the year 9999, where datetime ends
_FORMULA = re.compile(r"(^|;)(?=[\s\"]*[-=+@])")
"""Also behind a semicolon, at which spreadsheets split lines in many countries."""
_CEF_KEYS = {"index": "externalId", "time": "rt", "kind": "act", "user": "suser", "path": "filePath", "size": "fsize",
             "digest": "fileHash", "outcome": "outcome", "member": "deviceExternalId"}
_CEF_LABELLED = {"target": "cs1", "hash": "cs2", "address": "cs3", "session": "cn1"}
_CEF_ESCAPES = str.maketrans({"\\": "\\\\", "=": "\\=", "\n": "\\n", "\r": "\\r"})
_LOG_AUDIT, _WARNING, _INFORMATIONAL = 13, 4, 6


def iso(time_ms: int) -> str:
    """A time of the state as people and JSON see it."""
    moment = datetime.fromtimestamp(min(time_ms, _LAST_MS) / 1000, UTC)
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def json_line(record: Record) -> str:
    """What `audit verify` reads."""
    return json.dumps(record, separators=(",", ":"))


def csv_text(rows: Iterable[Sequence[Any]]) -> str:
    """What a spreadsheet would take for a formula has an apostrophe in front."""
    text = io.StringIO()
    csv.writer(text, quoting=csv.QUOTE_NONNUMERIC).writerows(
        [_FORMULA.sub(r"\1'", cell) if isinstance(cell, str) else cell for cell in row] for row in rows)
    return text.getvalue()


def cef_line(record: Record, version: str) -> str:
    """In the Common Event Format, from the program of this version."""
    pairs = {key: record[field] for field, key in _CEF_KEYS.items() if record[field] is not None}
    if ipv4 := re.fullmatch(r"([0-9.]+):([0-9]+)", record["address"] or ""):
        pairs["src"], pairs["spt"] = ipv4.groups()
    for field, key in _CEF_LABELLED.items():
        if record[field] is not None:
            pairs[f"{key}Label"], pairs[key] = field, record[field]
    extension = " ".join(f"{key}={str(value).translate(_CEF_ESCAPES)}" for key, value in pairs.items())
    kind = record["kind"]
    return f"CEF:0|raftmft|raftmft|{version}|{kind}|{kind.replace('_', ' ')}|{5 if _warns(record) else 1}|{extension}"


def syslog_frame(record: Record, cluster: str, text: str) -> bytes:
    """A message of RFC 5424 behind its length, as RFC 5425 frames it."""
    priority = 8 * _LOG_AUDIT + (_WARNING if _warns(record) else _INFORMATIONAL)
    host = re.sub("[^!-~]", "_", cluster)[:255] or "-"
    message = f"<{priority}>1 {iso(record['time'])} {host} raftmft - {record['kind']} - {text}".encode()
    return b"%d %s" % (len(message), message)


def _warns(record: Record) -> bool:
    return bool(record["kind"] == "login_refused")
