"""Creates, locks, finishes and fsyncs the store's files in an order that is safe against power failures."""

from __future__ import annotations

import errno
import fcntl
import os

from raftmft.store import format
from raftmft.store.format import Hint

FILE_MODE = 0o600
DIRECTORY_MODE = 0o700
UNREADABLE = {errno.EIO, errno.EBADMSG, errno.EUCLEAN}
"""Errors that say that the disk has lost what stood there."""
PAGE = 4096
FILLED = 64 << 10
"""Bytes of a file whose pages are made at a time."""
_READ_AWAY = memoryview(bytearray(FILLED))


def fsync_directory(directory: str) -> None:
    """The directory's present entries are durable. OSError."""
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


def try_lock(fd: int) -> bool:
    """Takes the exclusive lock of a segment; False if a living process has it."""
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def list_segments(directory: str) -> list[str]:
    """The names of all segments, sorted."""
    return sorted(name for name in os.listdir(directory) if format.parse_segment_name(name))


def pread_all(fd: int, length: int, offset: int) -> bytes:
    """`length` bytes, or fewer at the end of the file. One call but for short reads. OSError."""
    data = os.pread(fd, length, offset)
    if len(data) == length or not data:
        return data
    parts = [data]
    done = len(data)
    while done < length and (data := os.pread(fd, length - done, offset + done)):
        parts.append(data)
        done += len(data)
    return b"".join(parts)


def pread_into(fd: int, room: memoryview, offset: int) -> memoryview:
    """As `pread_all`, but what fits into `room` is read into it."""
    done = os.preadv(fd, [room], offset)
    while done < len(room) and (more := os.preadv(fd, [room[done:]], offset + done)):
        done += more
    return room[:done]


def pread_readable(fd: int, length: int, offset: int) -> bytes:
    """Like `pread_all`, but unreadable pages are returned as 0xFF bytes, which match no header and no hash.

    Raises OSError for other errors.
    """
    try:
        return pread_all(fd, length, offset)
    except OSError as error:
        if error.errno not in UNREADABLE:
            raise
        if offset // PAGE == (offset + length - 1) // PAGE:
            return b"\xff" * max(0, min(length, os.fstat(fd).st_size - offset))
    parts, end = [], offset + length
    while offset < end:
        step = min(end, (offset // PAGE + 1) * PAGE) - offset
        parts.append(pread_readable(fd, step, offset))
        offset += step
    return b"".join(parts)


def fill_cache(fd: int, start: int, least: int, most: int) -> int:
    """The page cache has pages from `start` to at least `least` of what is preallocated up to `most`; returns the end
    of them.

    Reading makes them, many and large ones at a time, and without waiting for the disk, on which nothing was written
    there. A small write that finds its pages takes a tenth to a fifth less, its share of the fdatasync counted.
    """
    while start < least:
        done = os.preadv(fd, [_READ_AWAY[:min(most - start, FILLED - start % FILLED)]], start)
        if not done:
            return least  # not as long as was said: the write makes its own pages
        start += done
    return start


def finish(directory: str, segment: str, fd: int, hint: Hint) -> None:
    """The segment is cut to its content, durable, and has its hint file. OSError: it may lack the hint, and no more.

    The caller holds the segment's lock. The order matters: a hint that stands on disk describes a segment that does
    too.
    """
    os.ftruncate(fd, hint.end)
    os.fsync(fd)
    write_hint(directory, segment, hint)


def write_hint(directory: str, segment: str, hint: Hint) -> None:
    """The segment has this hint file, durably. OSError: it has the one from before, or this one."""
    path = os.path.join(directory, format.hint_name(segment))
    temporary = path + ".tmp"
    out = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, FILE_MODE)
    try:
        content = memoryview(format.pack_hint(hint))
        while content:
            content = content[os.write(out, content):]
        os.fsync(out)
    except BaseException:
        os.unlink(temporary)
        raise
    finally:
        os.close(out)
    os.rename(temporary, path)
    fsync_directory(directory)


def clear_orphans(directory: str) -> None:
    """Hint files whose segments are gone are gone, too. OSError."""
    names = set(os.listdir(directory))
    for name in names:
        segment = name.removesuffix(".tmp").removesuffix(format.HINT_SUFFIX) + format.SEGMENT_SUFFIX
        if format.HINT_SUFFIX in name and segment not in names and format.parse_segment_name(segment):
            os.unlink(os.path.join(directory, name))


def read_hint(directory: str, segment: str) -> Hint | None:
    """Returns the segment's hint, or None if it is missing or damaged. Raises OSError for other errors."""
    try:
        with open(os.path.join(directory, format.hint_name(segment)), "rb") as file:
            return format.parse_hint(file.read())
    except FileNotFoundError:
        return None
    except OSError as error:
        if error.errno not in UNREADABLE:
            raise
        return None
