"""Measures the rate of the line to a member whose copies are late.

A late copy may be due to the line, a disk or a busy processor. A *train* of Probe messages on a connection of its own
tells them apart: the peer answers each from memory, and only a line spreads the answers out evenly. A busy machine
delays them, but then handles them together.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Awaitable, Callable, Collection
from contextlib import closing

import trio

from raftmft.cluster.tls import PeerTlsStream
from raftmft.coordination.lines import FAST_BYTES_PER_S, SLOW_FACTOR, LineMap
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.wire import peer
from raftmft.wire.frames import FrameError

PROBE_BYTES = 128 << 10
"""The size of a probe. The peer receives it without a thread."""
PROBES = 2
"""A train has an empty probe, and then this many of PROBE_BYTES."""

# A line counts as slow only after this many trains and this much time.
MIN_TRAINS = 3
MIN_SLOW_S = 0.6

SAME_RATE_FACTOR = 1.25
"""A single train confirms the known rate of a slow line only if it is at most this many times as fast."""
LIMIT_S = 60.0
SUSPECT_AGAIN_S = 3.0
"""The shortest pause between measurements of a fast line. It grows, because all copies are late under overload."""
MAX_SUSPECT_AGAIN_S = 120.0
"""The limit to which that pause grows."""
PAUSE_GROWTH = 4
CHECK_AGAIN_S = 15.0
"""The pause between measurements of a slow line. It doubles without traffic, up to MAX_CHECK_AGAIN_S."""
MAX_CHECK_AGAIN_S = 300.0
LOOP_TURNS = 4
"""A train may need this many turns of both event loops. If their lag explains its time, the line counts as fast."""
SILENT_CHUNKS = 16
"""The connections on a slow line share it, so it may carry this many chunks before one of them is complete."""
UNDECIDED_S = 3.0
"""The additional silence that a member is allowed while the measurement of its line is undecided."""

log = logging.getLogger(__name__)


class LineMeter:
    """Keeps `rates`, in bytes per second, while `run` is running. Its owner derives `map` from them."""

    def __init__(self) -> None:
        self.rates: dict[str, float] = {}
        self.map = LineMap()
        self._measured_at: dict[str, float] = {}
        self._pauses_s: dict[str, float] = {}
        self.loop_lag_s: Callable[[str], float] = lambda member: 0.0
        """Returns the lag of this member's event loop plus that of another's."""
        self._due_at: dict[str, float] = {}
        self._wake = trio.Event()
        self.undecided = ""
        """The member that is connected for a measurement, if any."""

    def suspect(self, member: str, *, is_urgent: bool = False) -> None:
        """Has the line to a member measured, unless that was done recently."""
        now = trio.current_time()
        if self._is_limited(member):
            pause_s = CHECK_AGAIN_S
        elif is_urgent:
            pause_s = SUSPECT_AGAIN_S
        else:
            pause_s = self._pauses_s.get(member, 0.0)
        if self._measured_at.get(member, -math.inf) + pause_s <= now < self._due_at.get(member, math.inf):
            self._due_at[member] = now
            self._wake.set()

    def is_measuring(self, member: str) -> bool:
        """Returns whether a measurement of the line to a member is in progress, or waits for its turn."""
        return self._due_at.get(member, math.inf) <= trio.current_time()

    def window_bytes(self, member: str) -> int:
        """Returns Line.window_bytes for a member."""
        return self.map.line(member).window_bytes

    def allowance_s(self, member: str) -> float:
        """Returns how much longer than usual the member may stay silent because of its line."""
        if chunk_s := self.map.line(member).chunk_s:
            return SILENT_CHUNKS * chunk_s
        return UNDECIDED_S if member == self.undecided else 0.0

    async def run(
        self,
        dial: Callable[[str], Awaitable[PeerTlsStream]],
        linked: Callable[[], Collection[str]],
        on_change: Callable[[], None],
    ) -> None:
        """Measures one line at a time, until cancelled. `dial` opens a bulk stream to one of the `linked()` members."""
        while True:
            self._wake = trio.Event()
            member = min(self._due_at, key=self._due_at.__getitem__, default="")
            due_at = self._due_at.get(member, math.inf)
            if due_at > trio.current_time():
                with trio.move_on_at(due_at):
                    await self._wake.wait()
                continue
            was_limited = self._is_limited(member)
            if member in linked():
                await self._measure(member, dial)
            now = trio.current_time()
            del self._due_at[member]
            if self._is_limited(member):
                pause_s = 2 * (now - self._measured_at[member]) if was_limited else CHECK_AGAIN_S
                self._due_at[member] = now + min(pause_s, MAX_CHECK_AGAIN_S)
            self._measured_at[member] = now
            next_pause_s = PAUSE_GROWTH * self._pauses_s[member] if member in self._pauses_s else SUSPECT_AGAIN_S
            self._pauses_s[member] = min(next_pause_s, MAX_SUSPECT_AGAIN_S)
            if self._is_limited(member) != was_limited:  # the cause may be at this end
                self._due_at.update({other: now for other in linked() if self._is_limited(other) == was_limited})
            on_change()

    def _is_limited(self, member: str) -> bool:
        return self.rates.get(member, math.inf) < FAST_BYTES_PER_S

    async def _measure(self, member: str, dial: Callable[[str], Awaitable[PeerTlsStream]]) -> None:
        samples: list[float] = []
        try:
            with trio.move_on_after(LIMIT_S), closing(await dial(member)) as stream:
                self.undecided = member
                stream.uses_threads = False
                began = trio.current_time()
                while not (rate := conclude(samples, trio.current_time() - began, self.rates.get(member, math.inf))):
                    samples.append(await _send_train(stream))
                train_s = PROBES * PROBE_BYTES / rate
                if rate >= FAST_BYTES_PER_S or train_s > LOOP_TURNS * self.loop_lag_s(member):
                    self.rates[member] = rate
                elif not self._is_limited(member) or rate > SLOW_FACTOR * self.rates[member]:
                    # The lag explains the result. A slow line keeps its rate unless it has become much faster.
                    self.rates[member] = FAST_BYTES_PER_S
        except (RaftmftError, FrameError, trio.BrokenResourceError) as error:
            log.debug("cannot measure the line to %s: %s", member, error, extra=fields(member=member))
        finally:
            self.undecided = ""


def conclude(samples: list[float], took_s: float, known: float) -> float | None:
    """Returns the rate of a line from those of its trains, or None if more are needed. `known` is its previous rate."""
    if len(samples) == 1:
        if min(samples[0], SLOW_FACTOR * known) >= SLOW_FACTOR * FAST_BYTES_PER_S:
            return samples[0]
        if known < FAST_BYTES_PER_S and known / SLOW_FACTOR <= samples[0] <= SAME_RATE_FACTOR * known:
            return known  # the train may have shared the line with content
    if len(samples) < MIN_TRAINS:
        return None
    rate = sorted(samples)[-2]  # a pause of either process makes one train look fast
    return rate if rate >= FAST_BYTES_PER_S or took_s >= MIN_SLOW_S else None


async def _send_train(stream: PeerTlsStream) -> float:
    """Returns the rate at which a train was answered. Raises BrokenResourceError or FrameError."""
    bodies = [b""] + [bytes(PROBE_BYTES)] * PROBES
    train = [peer.encode_bulk(peer.Probe(seq), len(body)) + body for seq, body in enumerate(bodies)]
    answered_at: list[float] = []
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(stream.send_all, *train)
            while len(answered_at) < len(train):
                header_length, _ = peer.bulk_lengths(await _receive(stream, peer.BULK_PREFIX.size))
                await _receive(stream, header_length)
                answered_at.append(trio.current_time())
    except ExceptionGroup as group:
        raise group.exceptions[0] from None
    return PROBES * PROBE_BYTES / max(1e-6, answered_at[-1] - answered_at[0])


async def _receive(stream: PeerTlsStream, size: int) -> bytearray:
    data = bytearray(size)
    if not await stream.receive_exactly_into(memoryview(data)):
        raise trio.BrokenResourceError("the peer closed the connection")
    return data
