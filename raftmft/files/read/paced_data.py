"""The bytes of one read, under the session's bandwidth limit."""

from __future__ import annotations

from collections.abc import AsyncIterator

from raftmft.files.pacing import Pace
from raftmft.files.traffic import Traffic


class PacedData:
    """The result of a read. Iterating yields the bytes as fast as the bandwidth limit allows, and counts them.

    The iteration ends early if the connection is lost.
    """

    def __init__(self, parts: list[memoryview], pace: Pace, traffic: Traffic) -> None:
        self._parts = parts
        self._pace = pace
        self._traffic = traffic
        self.size = sum(map(len, parts))
        """In bytes; 0 at the end of the file."""

    async def __aiter__(self) -> AsyncIterator[memoryview]:
        for part in self._parts:
            async for piece in self._pace.pieces(part):
                self._traffic.bytes_out += len(piece)
                yield piece
