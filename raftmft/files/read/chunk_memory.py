"""Memory for whole chunks that clients read, used again and again.

The system clears each page of fresh memory when it is first touched. For a megabyte that takes longer than to decrypt
it, so memory that nobody refers to any more is kept for the next chunk. Nobody has to give it back: a bytearray cannot
change its length while there is a view of it, and so it tells by itself whether it is in use.
"""

from __future__ import annotations

import threading
from collections import deque

from raftmft.store.reader import LARGEST_RECORD

MAX_UNUSED = 8
"""Rooms that are kept for later; of more, one goes whenever another is taken."""


class ChunkMemory:
    """For all threads of a process."""

    def __init__(self) -> None:
        self._rooms: deque[bytearray] = deque()
        self._lock = threading.Lock()

    def __len__(self) -> int:
        """How many there are, used or not."""
        return len(self._rooms)

    def take(self) -> memoryview:
        """LARGEST_RECORD bytes with anything in them; theirs who have a view of them, or of a part."""
        with self._lock:
            rooms = self._rooms
            for _ in range(len(rooms)):  # the one taken longest ago comes first
                rooms.rotate(-1)
                if _is_unused(rooms[-1]):
                    if len(rooms) > MAX_UNUSED and _is_unused(rooms[0]):
                        rooms.popleft()
                    return memoryview(rooms[-1])
            rooms.append(bytearray(LARGEST_RECORD))
            return memoryview(rooms[-1])


def _is_unused(room: bytearray) -> bool:
    try:
        room.append(0)
    except BufferError:
        return False
    room.pop()
    return True
