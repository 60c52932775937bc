"""The free space that the chunk store leaves on its disk, and what each part is for.

    0 .. floor          the node writes nothing: the journal waits, as it does for a stalled disk
    floor .. reserve    for the journal, the state, snapshots, audit packs and compaction; no new content
    above the reserve   content

Other programs may share the disk, so each component checks the current free space rather than its own usage.
"""

from __future__ import annotations

import os

DISK_SHARE = 16
"""A segment is at most the disk's size divided by this number, because compaction needs free space for one segment."""
STATE_ROOM_BYTES = 1 << 30
"""Space for the log (at most about 200 MiB), the growth of the state and its checkpoint, and a snapshot."""
FLOOR_BYTES = 64 << 20
"""Space for writes that cannot wait: applying journal entries to the state, and writing marker files and keys."""
FLOOR_SHARE = 64

# The stages within the reserve, as multiples of the floor. See "A full disk" in node/DESIGN.md.
TIGHT_FLOORS = 7
INDEX_FLOORS = 6
SEVERE_FLOORS = 4
CRITICAL_FLOORS = 3
LAST_FLOORS = 1.5

BALLAST_FLOORS = 3
"""The size of the ballast file (node/host/ballast.py), as a multiple of the floor."""


def reserve_bytes(disk_bytes: int, segment_bytes: int) -> int:
    """Returns the space that content must leave free: one segment, plus space for the journal, the state and its
    snapshots. It is at most an eighth of the disk.
    """
    return min(segment_bytes, disk_bytes // DISK_SHARE) + min(STATE_ROOM_BYTES, disk_bytes // DISK_SHARE)


def floor_bytes(disk_bytes: int) -> int:
    """Returns the space that the journal must leave free."""
    return min(FLOOR_BYTES, disk_bytes // FLOOR_SHARE)


def free_and_floor(folder: str | os.PathLike[str]) -> tuple[int, int]:
    """Returns the free space and the floor of a directory's disk, in bytes. Raises OSError."""
    disk = os.statvfs(folder)
    return disk.f_bavail * disk.f_frsize, floor_bytes(disk.f_blocks * disk.f_frsize)
