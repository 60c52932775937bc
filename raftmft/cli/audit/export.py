"""Writes audit exports atomically, and verifies them without a cluster.

A verifiable export has one JSON record per line, in the form in which it is hashed, with its hash in hex.
"""

from __future__ import annotations

import codecs
import io
import json
import os
import sys
from collections.abc import Callable
from typing import IO, Any

from raftmft import __version__
from raftmft.cli.common.client import Client
from raftmft.cli.common.output import note_holders, note_removed, progress
from raftmft.core.audit.formats import BOM, cef_line, csv_text, iso, json_line
from raftmft.core.audit.log import CSV_COLUMNS, FIELDS, GENESIS, chain, line_of
from raftmft.core.audit.query import Record
from raftmft.core.audit.removed import KIND, OVERTAKEN, Removed, stated_by
from raftmft.errors import RaftmftError

PAGE = 5000
MAX_LINE_BYTES = 1 << 20
READ_LIMIT_S = 3600.0
FORMATS: dict[str, Callable[[Record], str]] = {
    "jsonl": lambda record: json_line(record) + "\n",
    "csv": lambda record: csv_text([[iso(record[name]) if name == "time" else record[name] for name in CSV_COLUMNS]]),
    "cef": lambda record: cef_line(record, __version__) + "\n",
}


def ask(client: Client, route: str, /, **query: Any) -> Any:
    """Like Client.get for a route below /api/v1/audit, but with enough time to read the whole log."""
    return client.get(f"/api/v1/audit{route}", READ_LIMIT_S, **query)


def export_to(client: Client, target: str | None, after: int, form: str, **filters: str | None) -> dict[str, int]:
    """Writes all current records after an index to a file or standard output. Returns their count and last index.

    The file gets its name only once it is complete and synced to disk.
    """
    if target is None:
        return _write(client, sys.stdout.buffer, after, form, filters, lambda text: None)
    part = f"{target}.part"
    try:
        with (
            open(part, "wb", opener=lambda path, flags: os.open(path, flags, 0o600)) as stream,
            progress("exporting the audit log") as tell,
        ):
            done = _write(client, stream, after, form, filters, tell)
            stream.flush()
            os.fsync(stream.fileno())
        os.replace(part, target)
    except BaseException:
        if os.path.exists(part):
            os.remove(part)
        raise
    return done


def _write(
    client: Client,
    stream: IO[bytes],
    after: int,
    form: str,
    filters: dict[str, str | None],
    tell: Callable[[str], None],
) -> dict[str, int]:
    through = -1
    count = 0
    at = after
    while True:
        page = client.get("/api/v1/audit/chain", after=at, limit=PAGE, **filters)
        if page.get("removed") and through >= 0:
            raise RaftmftError(OVERTAKEN)
        note_removed(page)
        if through < 0:
            note_holders(page)
        if form == "csv" and through < 0:
            stream.write((BOM + csv_text([CSV_COLUMNS])).encode())  # without a BOM, Excel assumes a code page
        through = page["through"] if through < 0 else through
        records = [
            {**record, "protocol": protocol}
            for record, protocol in zip(page["records"], page["protocols"], strict=True)
            if record["index"] <= through
        ]
        for record in records:
            stream.write(FORMATS[form](record).encode())
        count += len(records)
        tell(f"{count} records")
        if len(records) < PAGE:
            stream.flush()
            return {"records": count, "last_index": records[-1]["index"] if records else at}
        at = records[-1]["index"]


def verify_file(
    stream: IO[bytes],
    each: Callable[[bytes, bytes], None] = lambda *_: None,
    on_removal: Callable[[Removed, int], None] = lambda *_: None,
) -> dict[str, Any]:
    """Verifies an export, and returns the result in the form of the API. Raises RaftmftError for a malformed line.

    If the export starts in the middle of the log, its first record is trusted. `each` is called with every line and its
    hash. If a record says that exactly the preceding records were removed, `on_removal` is called with their summary
    and with that record's number in the log.
    """
    previous = GENESIS
    count = 0
    index = 0
    from_beginning = True
    first: tuple[tuple[Any, ...], bytes] | None = None
    lines = _as_utf8(stream)
    while line := lines.readline(MAX_LINE_BYTES):
        if not line.strip():
            continue
        count += 1
        fields, stored = _record(line, count)
        expected = chain(previous, fields)
        if count == 1 and expected != stored:
            from_beginning = False
            expected = stored
            first = (fields, stored)
        index = fields[0]
        previous = expected
        if expected != stored:
            return {
                "ok": False,
                "bad_index": index,
                "count": count,
                "head": stored.hex(),
                "from_beginning": from_beginning,
            }
        each(line_of(fields), stored)
        if first and KIND in fields:
            removed = stated_by(dict(zip(FIELDS, fields, strict=True)))
            if removed and chain(removed.head, first[0]) == first[1]:
                on_removal(removed, removed.records + count)
    return {"ok": True, "bad_index": None, "count": count, "head": previous.hex(), "from_beginning": from_beginning}


def _as_utf8(stream: IO[bytes]) -> IO[bytes]:
    """Returns the stream, converted if it starts with a UTF-16 byte order mark, as Windows editors may write."""
    head = stream.peek(2)[:2] if isinstance(stream, io.BufferedReader) else b""
    utf_16 = head in (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
    return codecs.EncodedFile(stream, "utf-8", "utf-16", "replace") if utf_16 else stream


def _record(line: bytes, number: int) -> tuple[tuple[Any, ...], bytes]:
    try:
        record = json.loads(line)
        fields = tuple(record.pop(field) for field in FIELDS)
        stored = bytes.fromhex(record.pop("hash"))
        if record or len(stored) != len(GENESIS) or type(fields[0]) is not int:
            raise ValueError
        return fields, stored
    except ValueError, KeyError, TypeError, AttributeError, RecursionError:
        raise RaftmftError(
            f"line {number} is not an audit export record; create an export with raftmft audit export"
        ) from None
