"""The names in one reply to READDIR, each with a line in the format of `ls -l`."""

from __future__ import annotations

import stat
import time
from functools import lru_cache

from raftmft.files.attrs import FileAttrs

MAX_NAMES_PER_REPLY = 100
"""The same as OpenSSH's server."""
MAX_LISTING_BYTES = 34_000
"""The Node.js client ssh2 1.2 and 1.3 rejects longer packets from a server other than OpenSSH."""
HALF_YEAR_S = 182 * 24 * 3600
_HEADER_BYTES = 9
"""The packet type, the request id and the number of names."""
_ROW_BYTES = 8 + 32
"""For each name: two lengths and the attributes."""
_MONTHS = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")


class Listing:
    """Collects the rows of one reply. `owner` is shown as the user and group of every name."""

    def __init__(self, owner: bytes) -> None:
        self._owner, self._bytes, self._now_s = owner, _HEADER_BYTES, time.time()
        self.rows: list[tuple[bytes, bytes, FileAttrs]] = []

    def add(self, name: bytes, attrs: FileAttrs) -> bool:
        """Adds a name. Returns False, without adding it, if the reply is full."""
        line = longname(name, attrs, self._owner, self._now_s)
        self._bytes += len(name) + len(line) + _ROW_BYTES
        if len(self.rows) == MAX_NAMES_PER_REPLY or self._bytes > MAX_LISTING_BYTES:
            return False
        self.rows.append((name, line, attrs))
        return True


def longname(name: bytes, attrs: FileAttrs, user: bytes, now_s: float | None = None) -> bytes:
    """Returns a line in the format of `ls -l`, with `user` as the owner and group, and with times in UTC.

    The target of a link is omitted, because curl adds it.
    """
    now, moment = time.time() if now_s is None else now_s, attrs.mtime or 0
    return b"%s %4d %-8s %-8s %8d %s %s" % (_mode_text(attrs.mode or 0), attrs.nlink, user, user, attrs.size or 0,
                                            _date_text(moment // 60, abs(now - moment) < HALF_YEAR_S), name)


@lru_cache(256)
def _mode_text(mode: int) -> bytes:
    return stat.filemode(mode).encode()


@lru_cache(4096)
def _date_text(minute: int, is_near: bool) -> bytes:
    when = time.gmtime(minute * 60)
    time_or_year = f"{when.tm_hour:02d}:{when.tm_min:02d}" if is_near else f"{when.tm_year:5d}"
    return f"{_MONTHS[when.tm_mon - 1]} {when.tm_mday:2d} {time_or_year}".encode()
