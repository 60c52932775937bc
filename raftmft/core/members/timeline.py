"""The *timeline*: the log index and the random nonce of the cluster's latest boot epochs.

Hosts that start from an old copy of their disks commit boot epochs that the original history does not have. The
timeline is part of the state, so it distinguishes the two histories even after their logs were compacted.
"""

from __future__ import annotations

import struct

TIMELINE = "timeline"
"""Its key in the `settings` table."""
MARK = struct.Struct(">Q8s")
MAX_MARKS = 200


def extended(timeline: bytes, index: int, nonce: bytes) -> bytes:
    """Returns the timeline with a new mark, and without the oldest one if it was full."""
    return (timeline + MARK.pack(index, nonce))[-MAX_MARKS * MARK.size :]


def differ(one: bytes, other: bytes, upto: int) -> bool:
    """Returns whether two timelines differ in the range that both cover. Both states must have applied `upto`."""
    both = [list(MARK.iter_unpack(timeline)) for timeline in (one, other)]
    start = max(marks[0][0] if len(marks) >= MAX_MARKS else 0 for marks in both)
    first, second = ([mark for mark in marks if start <= mark[0] <= upto] for marks in both)
    return first != second
