"""Limits the disk space of the AS2 messages that this member's workers have not stored yet.

Anyone who knows a partner's AS2 IDs can send such a message. Addresses from which the partner has not logged in are
therefore counted separately, and get less space, so that they cannot take all of the partner's.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection

from raftmft.core.outcome import Code
from raftmft.node.runtime.errors import Rejected
from raftmft.node.workers.workers import Worker
from raftmft.wire.worker.as2 import ReserveSpool
from raftmft.wire.worker.routing import handles

PARTNER_FACTOR = 4
"""The messages of a partner may take this multiple of its maximum size."""
LEAST_PARTNER_BYTES = 1 << 30
"""The messages of a partner may always take this much."""


class SpoolSpace:
    """`make_room` is DiskMonitor.make_room, and `workers` returns the running workers."""

    def __init__(self, make_room: Callable[[int], Awaitable[int]], workers: Callable[[], Collection[Worker]]) -> None:
        self._make_room = make_room
        self._workers = workers
        self._reserved: dict[tuple[Worker, int], ReserveSpool] = {}

    def used_bytes(self) -> int:
        """Returns the reserved space. The files of a worker that has died have disappeared with it."""
        self._reserved = {key: one for key, one in self._reserved.items() if key[0] in self._workers()}
        return sum(one.size_bytes for one in self._reserved.values())

    @handles
    async def reserve(self, worker: Worker, request: ReserveSpool) -> None:
        """Replaces a reservation. A refusal ends it, so that the other messages can be completed."""
        self._reserved.pop((worker, request.number), None)
        if not request.size_bytes:
            return
        total_bytes = self.used_bytes() + request.size_bytes
        alike = [one for one in (*self._reserved.values(), request) if one.is_known_address == request.is_known_address]
        # As much as is spooled must remain free, because the messages are then copied to the chunk store.
        margin_bytes = 0 if request.is_known_address else sum(one.size_bytes for one in alike)
        partner_bytes = sum(one.size_bytes for one in alike if one.partner == request.partner)
        if partner_bytes > max(PARTNER_FACTOR * request.max_size_bytes, LEAST_PARTNER_BYTES):
            raise Rejected(Code.LIMIT, "too many large messages of this partner are arriving at once")
        self._reserved[worker, request.number] = request  # before the wait, so that other messages count it
        if total_bytes + margin_bytes > await self._make_room(total_bytes + margin_bytes):
            self._reserved.pop((worker, request.number), None)
            raise Rejected(Code.LIMIT, "this server has too little disk space for the message")
