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
"""The errors that mean that the disk has lost the data."""
PAGE = 4096
FILL_STEP_BYTES = 64 << 10
"""How many bytes `fill_cache` reads at a time."""
LABEL = "label"
"""The file that identifies a content directory (node/host/volumes.py)."""
CHANGED = "was unmounted, mounted over or emptied while the node was running"
_SCRATCH = memoryview(bytearray(FILL_STEP_BYTES))


def fsync_directory(directory: str | os.PathLike[str]) -> None:
    """Makes the directory's current entries durable. Raises OSError."""
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


def label_identity(directory: str) -> tuple[int, int] | None:
    """Returns the device and inode of the directory's label, or None if it has none. Raises OSError."""
    try:
        status = os.stat(f"{directory}/{LABEL}")
    except FileNotFoundError:
        return None
    return status.st_dev, status.st_ino


def try_lock(fd: int) -> bool:
    """Takes a segment's exclusive lock. Returns False if a running process has it."""
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def list_segments(directory: str, writer: str = "") -> list[str]:
    """Returns the sorted names of all segments, or of one writer's. Reads the whole directory."""
    segments = []
    with os.scandir(directory) as found:
        for one in found:
            if one.name.startswith(writer) and (parsed := format.parse_segment_name(one.name)):
                owner, _ = parsed
                if not writer or owner == writer:
                    segments.append(one.name)
    return sorted(segments)


def pwrite_all(fd: int, data: bytes | bytearray | memoryview, offset: int) -> None:
    """Writes all of `data`, continuing after short writes. Raises OSError."""
    done = 0
    while done < len(data):
        done += os.pwrite(fd, data[done:], offset + done)


def pread_all(fd: int, length: int, offset: int) -> bytes:
    """Returns `length` bytes, or fewer at the end of the file. Continues after short reads. Raises OSError."""
    data = os.pread(fd, length, offset)
    if len(data) == length or not data:
        return data
    parts = [data]
    done = len(data)
    while done < length and (data := os.pread(fd, length - done, offset + done)):
        parts.append(data)
        done += len(data)
    return b"".join(parts)


def pread_into(fd: int, buffer: memoryview, offset: int) -> memoryview:
    """Like `pread_all`, but reads into `buffer` and returns the filled part."""
    done = os.preadv(fd, [buffer], offset)
    while done < len(buffer) and (more := os.preadv(fd, [buffer[done:]], offset + done)):
        done += more
    return buffer[:done]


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
    parts = []
    end = offset + length
    while offset < end:
        step = min(end, (offset // PAGE + 1) * PAGE) - offset
        parts.append(pread_readable(fd, step, offset))
        offset += step
    return b"".join(parts)


def fill_cache(fd: int, start: int, min_end: int, max_end: int) -> int:
    """Loads preallocated pages into the page cache, from `start` to at least `min_end` and at most `max_end`. Returns
    the offset that was reached.

    A read creates many large pages at a time, and does not wait for the disk because nothing was written there yet. A
    small write to existing pages is 10 to 20% faster, including its share of the fdatasync.
    """
    while start < min_end:
        step_bytes = min(max_end - start, FILL_STEP_BYTES - start % FILL_STEP_BYTES)
        done = os.preadv(fd, [_SCRATCH[:step_bytes]], start)
        if not done:
            return min_end  # the file is shorter than expected, so the write creates its own pages
        start += done
    return start


def finish(directory: str, segment: str, fd: int, hint: Hint) -> None:
    """Truncates the segment to its content, syncs it, and writes its hint file. The caller must have its lock.

    The order guarantees that a durable hint file describes a durable segment. After an OSError, the hint file may be
    missing, but nothing else is lost.
    """
    os.ftruncate(fd, hint.end)
    os.fsync(fd)
    write_hint(directory, segment, hint)


def write_hint(directory: str, segment: str, hint: Hint) -> None:
    """Atomically and durably replaces the segment's hint file. After an OSError, it is the old or the new one."""
    path = os.path.join(directory, format.hint_name(segment))
    temporary = path + ".tmp"
    out = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, FILE_MODE)
    try:
        content = memoryview(format.pack_hint(hint))
        while content:
            content = content[os.write(out, content) :]
        os.fsync(out)
    except BaseException:
        os.unlink(temporary)
        raise
    finally:
        os.close(out)
    os.rename(temporary, path)
    fsync_directory(directory)


def clear_orphans(directory: str, segments: set[str]) -> None:
    """Deletes the hint files of all segments other than these. Raises OSError."""
    with os.scandir(directory) as found:
        for one in found:
            name = one.name.removesuffix(".tmp")
            if name.endswith(format.HINT_SUFFIX):
                segment = name.removesuffix(format.HINT_SUFFIX) + format.SEGMENT_SUFFIX
                if segment not in segments and format.parse_segment_name(segment):
                    os.unlink(one.path)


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
