"""The attributes of a file, directory or link, as clients see and set them."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import NamedTuple

from raftmft.wire.worker.names import Entry

MODE_BITS = 0o7777


@dataclass(slots=True)
class FileAttrs:
    """Attributes that a client sets or receives. None means absent.

    `size` is in bytes and times are in seconds. `mode` may include the file type bits.
    """

    size: int | None = None
    uid: int | None = None
    gid: int | None = None
    mode: int | None = None
    atime: int | None = None
    mtime: int | None = None
    nlink: int = 1

    def settable(self) -> dict[str, int]:
        """Returns the attributes other than the size, by name. The mode has no type bits."""
        values = {
            "mode": None if self.mode is None else self.mode & MODE_BITS,
            "uid": self.uid,
            "gid": self.gid,
            "atime": self.atime,
            "mtime": self.mtime,
        }
        return {key: value for key, value in values.items() if value is not None}

    def changed(self, by: FileAttrs) -> FileAttrs:
        """Returns a copy with the attributes of `by` applied. The type and size do not change."""
        values = by.settable()
        if "mode" in values:
            values["mode"] |= (self.mode or 0) & ~MODE_BITS
        return replace(self, **values)


class DiskSpace(NamedTuple):
    """The user's quota if there is one, and otherwise the capacity of the cluster."""

    total_bytes: int
    free_bytes: int
    files: int
    is_read_only: bool


def attrs_of(entry: Entry) -> FileAttrs:
    """Returns the attributes of an entry that the node has sent."""
    return FileAttrs(entry.size, entry.uid, entry.gid, entry.mode, entry.atime, entry.mtime, entry.nlink)
