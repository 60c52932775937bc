"""Formats audit records as JSON, CSV, CEF and syslog messages.

Unauthenticated clients choose the user names in refused logins, so values are escaped to prevent injection.
"""

from __future__ import annotations

import csv
import io
import json
import re
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import Any

from raftmft.core.audit.kinds import FAILURE_KINDS
from raftmft.core.audit.query import Record
from raftmft.core.protocols import SFTP

BOM = "\ufeff"
_LAST_MS = 253_402_300_799_000  # the end of the year 9999, which is the limit of datetime
_FORMULA = re.compile(r"(^|;)(?=[\s\"]*[-=+@])")
"""Matches the start of a formula, also after a semicolon, which spreadsheets use as the separator in many locales."""
_CEF_KEYS = {
    "index": "externalId",
    "time": "rt",
    "kind": "act",
    "user": "suser",
    "path": "filePath",
    "size": "fsize",
    "digest": "fileHash",
    "outcome": "outcome",
    "member": "deviceExternalId",
}
_CEF_LABELLED = {"target": "cs1", "hash": "cs2", "address": "cs3", "session": "cn1"}
_CEF_ESCAPES = str.maketrans({"\\": "\\\\", "=": "\\=", "\n": "\\n", "\r": "\\r"})
_LOG_AUDIT = 13
_WARNING = 4
_INFORMATIONAL = 6


def iso(time_ms: int) -> str:
    """Formats a time in milliseconds as ISO 8601 in UTC."""
    moment = datetime.fromtimestamp(min(time_ms, _LAST_MS) / 1000, UTC)
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def iso_or_none(time_ms: int | None) -> str | None:
    """Like `iso`, but returns None for 0 or None, which stand for no time."""
    return iso(time_ms) if time_ms else None


def json_line(record: Record) -> str:
    """Formats a record as one line of JSON, which is the format that `raftmft audit verify` reads.

    The derived key "protocol" is omitted, because the line must contain nothing that its hash does not cover.
    """
    return json.dumps({key: value for key, value in record.items() if key != "protocol"}, separators=(",", ":"))


def csv_text(rows: Iterable[Sequence[Any]]) -> str:
    """Formats rows as CSV, and inserts an apostrophe before any text that a spreadsheet would treat as a formula."""
    text = io.StringIO()
    csv.writer(text, quoting=csv.QUOTE_NONNUMERIC).writerows(
        [_FORMULA.sub(r"\1'", cell) if isinstance(cell, str) else cell for cell in row] for row in rows
    )
    return text.getvalue()


def cef_line(record: Record, version: str) -> str:
    """Formats a record in the Common Event Format. `version` is the program's version."""
    pairs = {key: record[field] for field, key in _CEF_KEYS.items() if record[field] is not None}
    if ipv4 := re.fullmatch(r"([0-9.]+):([0-9]+)", record["address"] or ""):
        pairs["src"], pairs["spt"] = ipv4.groups()
    for field, key in _CEF_LABELLED.items():
        if record[field] is not None:
            pairs[f"{key}Label"] = field
            pairs[key] = record[field]
    if record.get("protocol"):
        pairs["app"] = record["protocol"]
    extension = " ".join(f"{key}={str(value).translate(_CEF_ESCAPES)}" for key, value in pairs.items())
    kind = record["kind"]
    return f"CEF:0|raftmft|raftmft|{version}|{kind}|{kind.replace('_', ' ')}|{5 if _warns(record) else 1}|{extension}"


def syslog_frame(record: Record, cluster: str, text: str) -> bytes:
    """Returns an RFC 5424 message with the length prefix that RFC 5425 requires."""
    priority = 8 * _LOG_AUDIT + (_WARNING if _warns(record) else _INFORMATIONAL)
    host = re.sub("[^!-~]", "_", cluster)[:255] or "-"
    process = "-" if record.get("protocol") in (None, SFTP) else record["protocol"]
    message = f"<{priority}>1 {iso(record['time'])} {host} raftmft {process} {record['kind']} - {text}".encode()
    return b"%d %s" % (len(message), message)


def _warns(record: Record) -> bool:
    return record["kind"] in ("login_refused", *FAILURE_KINDS)
