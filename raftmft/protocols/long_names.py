"""Lines in the format of `ls -l`, for the listings of SFTP and FTP."""

from __future__ import annotations

import stat
import time
from functools import lru_cache

from raftmft.files.attrs import FileAttrs

HALF_YEAR_S = 182 * 24 * 3600
_MONTHS = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")


def longname(name: bytes, attrs: FileAttrs, user: bytes, now_s: float | None = None) -> bytes:
    """Returns a line in the format of `ls -l`, with `user` as the owner and group, and with times in UTC.

    The target of a link is omitted, because curl adds it.
    """
    now = time.time() if now_s is None else now_s
    moment = attrs.mtime or 0
    return b"%s %4d %-8s %-8s %8d %s %s" % (
        _mode_text(attrs.mode or 0),
        attrs.nlink,
        user,
        user,
        attrs.size or 0,
        _date_text(moment // 60, abs(now - moment) < HALF_YEAR_S),
        name,
    )


@lru_cache(256)
def _mode_text(mode: int) -> bytes:
    return stat.filemode(mode).encode()


@lru_cache(4096)
def _date_text(minute: int, is_near: bool) -> bytes:
    when = time.gmtime(minute * 60)
    time_or_year = f"{when.tm_hour:02d}:{when.tm_min:02d}" if is_near else f"{when.tm_year:5d}"
    return f"{_MONTHS[when.tm_mon - 1]} {when.tm_mday:2d} {time_or_year}".encode()
