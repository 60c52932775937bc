"""Finds the chunks in a segment without a usable hint file, after a crash, a power failure or damage to the hint file.

The scan follows the headers from record to record. If a header is invalid, it searches for the next valid one, so one
damaged header does not hide the chunks after it. Unreadable data counts as damaged.

A record is trusted without hashing only if it is below a *synced* mark (format.py) and was reached by an unbroken chain
of headers from the start. Every other record is read again from the disk and hashed, so a damaged gap (format.py)
cannot resurrect a chunk whose data is gone. Damage below the last mark is reported. Damage beyond it looks like a write
interrupted by a power failure, and is called *torn*. A torn record may still have been acknowledged, because the last
sync is not recorded anywhere.
"""

from __future__ import annotations

import os
from typing import NamedTuple

from blake3 import blake3

from raftmft.store import files, format
from raftmft.store.format import Hint, RecordCodec, RecordHeader

SEARCH_WINDOW_BYTES = 1 << 20


class SegmentScanResult(NamedTuple):
    """The result of a scan. `problems` has one line for each place where durable data is damaged. `torn` means that
    data was dropped that may or may not have been durable.
    """

    hint: Hint
    problems: list[str]
    torn: bool


def scan(fd: int, salt: bytes) -> SegmentScanResult:
    """Finds the chunks in a segment. Reads all headers, and the data that is not known to be durable. Raises OSError.

    The caller must have fdatasynced the file, so that its pages can be dropped from the cache and read from the disk.
    After a failed write-back, the cache may contain data that the disk does not.
    """
    codec = RecordCodec(salt)
    size = os.fstat(fd).st_size
    followed, searched, lost = _walk(fd, size, codec)
    synced = max((record.synced for record in (*followed, *searched)), default=0)
    os.posix_fadvise(fd, synced // files.PAGE * files.PAGE, 0, os.POSIX_FADV_DONTNEED)
    problems = [f"damaged from {start} to {end}" for start, end in lost if start < synced]
    kept = [record for record in followed if record.end <= synced and record.chunk_id != format.GAP]
    # Trailing zeros are preallocated space.
    torn = any(end < size or any(files.pread_readable(fd, files.PAGE, start)) for start, end in lost)
    unsynced = [record for record in followed if record.end > synced]
    for record in (*unsynced, *searched):
        if record.chunk_id == format.GAP:
            continue
        if _is_intact(fd, record, codec):
            kept.append(record)
        elif record.end <= synced:
            problems.append(f"the chunk at {record.offset} is damaged")
        else:
            torn = True
    kept.sort(key=lambda record: record.offset)
    entries = b"".join(format.pack_entry(record.chunk_id, record.offset, record.length) for record in kept)
    end = max((record.end for record in kept), default=format.SEGMENT_HEADER)
    return SegmentScanResult(Hint(entries, end, salt), problems, torn)


def headers(fd: int, salt: bytes) -> list[format.SegmentEntry]:
    """Returns the chunks whose record headers are intact, without checking their data. Raises OSError."""
    followed, searched, _ = _walk(fd, os.fstat(fd).st_size, RecordCodec(salt))
    return [(one.chunk_id, one.offset, one.length) for one in (*followed, *searched) if one.chunk_id != format.GAP]


def _walk(
    fd: int, size: int, codec: RecordCodec
) -> tuple[list[RecordHeader], list[RecordHeader], list[tuple[int, int]]]:
    """Returns the records in the unbroken chain from the start, the records after the first break, and the byte ranges
    that were skipped while searching.
    """
    followed: list[RecordHeader] = []
    searched: list[RecordHeader] = []
    lost: list[tuple[int, int]] = []
    position = format.SEGMENT_HEADER
    while position + format.RECORD_HEADER < size:
        record = codec.parse(files.pread_readable(fd, format.RECORD_HEADER, position), position)
        if record is not None and record.offset + record.length <= size:
            records = searched if lost else followed
            records.append(record)
        else:
            record = _search(fd, size, codec, position + format.ALIGNMENT)
            lost.append((position, size if record is None else record.offset - format.RECORD_HEADER))
            if record is None:
                break
            searched.append(record)
        position = record.end
    return followed, searched, lost


def _search(fd: int, size: int, codec: RecordCodec, position: int) -> RecordHeader | None:
    """Returns the first record with a valid header at or after `position`, or None."""
    while position + format.RECORD_HEADER < size:
        window = files.pread_readable(fd, SEARCH_WINDOW_BYTES + format.RECORD_HEADER, position)
        at = window.find(format.RECORD_MAGIC)
        while at >= 0:
            record = codec.parse(window[at : at + format.RECORD_HEADER], position + at)
            if record is not None and record.offset + record.length <= size:
                return record
            at = window.find(format.RECORD_MAGIC, at + 1)
        position += SEARCH_WINDOW_BYTES
    return None


def _is_intact(fd: int, record: RecordHeader, codec: RecordCodec) -> bool:
    """Whether the record's header and data are intact on the disk."""
    start = record.offset - format.RECORD_HEADER
    if codec.parse(files.pread_readable(fd, format.RECORD_HEADER, start), start) != record:
        return False
    return bool(blake3(files.pread_readable(fd, record.length, record.offset)).digest() == record.chunk_id)
