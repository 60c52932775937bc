"""The free space that the chunk store leaves on its disk, and what each part is for.

    0 .. floor          the node writes nothing: the journal waits, as it does for a stalled disk
    floor .. reserve    for the journal, the state, snapshots and compaction; no new content
    above the reserve   content

Other programs may share the disk, so each component checks the current free space rather than its own usage.
"""

from __future__ import annotations

DISK_SHARE = 16
"""No segment is larger than this part of the disk: compaction must have room for one."""
STATE_ROOM_BYTES = 1 << 30
"""For the log (some 200 MiB at most), two snapshots, and the copy of the state that the next one is made of."""
FLOOR_BYTES = 64 << 20
"""For what cannot wait: entries that are on the disk are applied to the state, marks and keys are written."""
FLOOR_SHARE = 64


def reserve_bytes(disk_bytes: int, segment_bytes: int) -> int:
    """What content leaves free: one segment, and room for the journal, the state and its snapshots; an eighth of a
    small disk.
    """
    return min(segment_bytes, disk_bytes // DISK_SHARE) + min(STATE_ROOM_BYTES, disk_bytes // DISK_SHARE)


def floor_bytes(disk_bytes: int) -> int:
    """What the journal leaves free."""
    return min(FLOOR_BYTES, disk_bytes // FLOOR_SHARE)
