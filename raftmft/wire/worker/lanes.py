"""Flow control for the requests on the link between a node and a worker (node/DESIGN.md). The module does no I/O.

Each kind of request belongs to a *lane*, which has a fixed number of slots. A request occupies a slot from the moment
it is sent until its reply arrives, even if its caller has been cancelled, because the receiver still works on it.
Without a free slot, it waits at the sender. The receiver can therefore always read on, so that a reply or a
notification never waits for a slot.

The requests of one lane are sent in order. A request must not depend on a later one of its own lane, on any member.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass

from raftmft.errors import NotApplied

MAX_WAITING = 16_384


@dataclass(frozen=True, slots=True, eq=False)
class Lane:
    """The limits for one class of requests."""

    slots: int
    max_waiting: int | None = MAX_WAITING
    """Further requests are refused. None is for requests that must not fail, and whose callers are limited."""
    outlives_caller: bool = False
    """Whether a waiting request is sent even if its caller has been cancelled."""


CONTROL = Lane(64, None)
"""Settings, health checks, and what other requests wait for. These need no other member."""
CHUNKS = Lane(256, None)
UPLOADS = Lane(256, None)
"""The commands for files that are open for writing."""
LOGOUTS = Lane(128, None)
SESSIONS = Lane(384)
"""The other requests of clients that have logged in."""
LOGINS = Lane(4608, 4096)
"""The requests of clients that have not. With fewer slots, those in the login queue could block all others."""
REVOCATIONS = Lane(64, outlives_caller=True)
"""The node's orders that a worker carries out immediately."""
KILLS = Lane(64, outlives_caller=True)
"""The node's orders to end a session, which wait for its uploads and its logout."""
BACKGROUND = Lane(64)
"""The node's requests that wait for a client or a disk."""
LANES = (CONTROL, CHUNKS, UPLOADS, LOGOUTS, REVOCATIONS, KILLS, SESSIONS, BACKGROUND, LOGINS)
"""In the order in which they continue after a pause."""
MAX_IN_PROGRESS = sum(lane.slots for lane in LANES)
"""The receiver's limit. A correct sender stays below it, because neither side uses all lanes."""


class Lanes:
    """The requests of one sender, by their numbers. `write` sends a frame, and may call `pause`.

    `is_cancelled` identifies a waiting request whose caller has been cancelled, but has not called `withdraw` yet.
    """

    def __init__(
        self, write: Callable[[bytes], object], is_cancelled: Callable[[int], bool] = lambda number: False
    ) -> None:
        self._write = write
        self._is_cancelled = is_cancelled
        self._free = {lane: lane.slots for lane in LANES}
        self._waiting: dict[Lane, OrderedDict[int, bytes]] = {lane: OrderedDict() for lane in LANES}
        self._sent: dict[int, Lane] = {}
        self._is_paused = False

    def send(self, lane: Lane, number: int, frame: bytes) -> None:
        """Sends a request as soon as it has a slot. Raises NotApplied if too many are waiting."""
        waiting = self._waiting[lane]
        if self._free[lane] and not waiting and not self._is_paused:
            self._free[lane] -= 1
            self._sent[number] = lane
            self._write(frame)
        elif lane.max_waiting is not None and len(waiting) >= lane.max_waiting:
            raise NotApplied("this node is overloaded: too many requests are waiting; try again")
        else:
            waiting[number] = frame

    def withdraw(self, lane: Lane, number: int) -> None:
        """Drops the request of a cancelled caller, unless it has been sent or must still be."""
        if not lane.outlives_caller:
            self._waiting[lane].pop(number, None)

    def answered(self, number: int) -> None:
        """Frees the slot of a request. An unknown number is ignored."""
        if (lane := self._sent.pop(number, None)) is not None:
            self._free[lane] += 1
            if self._waiting[lane]:
                self._advance(lane)

    def pause(self) -> None:
        """Makes all requests wait until `resume`."""
        self._is_paused = True

    def resume(self) -> None:
        """Sends the waiting requests for which there are slots."""
        self._is_paused = False
        for lane in LANES:
            self._advance(lane)

    def _advance(self, lane: Lane) -> None:
        waiting = self._waiting[lane]
        while waiting and self._free[lane] and not self._is_paused:
            number, frame = waiting.popitem(last=False)
            if lane.outlives_caller or not self._is_cancelled(number):
                self._free[lane] -= 1
                self._sent[number] = lane
                self._write(frame)
