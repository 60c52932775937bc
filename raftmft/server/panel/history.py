"""Keeps the last hour of every member's activity in memory for the panel's charts. Use Prometheus for older data.

Each member sends its activity to all others, and each stores the samples with its own timestamps. Any member can
therefore show the last activity of a dead member. A node that has just started fetches the earlier samples from other
members when a panel first needs them.
"""

from __future__ import annotations

import math
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import msgpack
import trio

from raftmft.cluster.links import PeerLinks
from raftmft.errors import RaftmftError
from raftmft.text.addresses import is_web_address
from raftmft.wire.frames import NONSENSE, unpack

EVERY_S = 5
KEPT_S = 3600
ASK_LIMIT_S = 1.0
PULSE = "pulse"
PAST = "pulse.past"
Values = list[float]
"""Bytes received, bytes sent and operations, each per second, followed by the number of sessions."""
Sample = tuple[int, dict[str, Values]]
"""A time in seconds since the Unix epoch, and the values by member ID."""


class LoadHistory:
    """Samples this node's activity and collects that of the other members.

    `counts()` returns the bytes received, bytes sent and operations since startup, and the number of sessions. `url` is
    the address of this node's panel, or "" if browsers that use another node's panel cannot reach it.
    """

    def __init__(
        self,
        me: str,
        links: PeerLinks,
        counts: Callable[[], tuple[int, int, int, int]],
        url: str,
    ) -> None:
        self._me = me
        self._links = links
        self._counts = counts
        self._heard: dict[str, tuple[float, Values]] = {}
        self._gave_past: set[str] = set()
        self.samples: deque[Sample] = deque(maxlen=KEPT_S // EVERY_S)
        self.panels = {me: url}
        links.on_message(PULSE, self._hear)
        links.handle(PAST, self._give_past)

    async def run(self) -> None:
        """Takes and broadcasts a sample every EVERY_S seconds until canceled."""
        before = self._counts()
        at = trio.current_time()
        while True:
            await trio.sleep(EVERY_S)
            counts = self._counts()
            now = trio.current_time()
            mine = [*(round((counts[i] - before[i]) / (now - at), 1) for i in range(3)), counts[3]]
            before = counts
            at = now
            second = int(time.time())
            for member in self._links.connected():
                self._links.send(member, PULSE, msgpack.packb([mine, self.panels[self._me]]))
            self._heard = {member: heard for member, heard in self._heard.items() if now - heard[0] < 1.5 * EVERY_S}
            while self.samples and self.samples[-1][0] >= second:  # the clock was set back
                self.samples.pop()
            self.samples.append((second, {self._me: mine, **{member: one[1] for member, one in self._heard.items()}}))

    async def fetch_past(self) -> None:
        """Fetches the samples from before this node started from other members. Waits for at most ASK_LIMIT_S."""

        async def ask(member: str) -> None:
            with suppress(RaftmftError, *NONSENSE):
                told = await self._links.request(member, PAST, timeout_s=ASK_LIMIT_S)
                now = int(time.time())
                first = self.samples[0][0] if self.samples else now
                past = [(now - int(age), {str(who): _values(what) for who, what in all_.items()}) for age, all_ in told]
                self.samples = deque([*(one for one in past if one[0] < first), *self.samples], self.samples.maxlen)
                self._gave_past.add(member)  # still ask the others: this member may have just started too

        if len(self.samples) != self.samples.maxlen:
            async with trio.open_nursery() as nursery:
                for member in sorted(self._links.connected() - self._gave_past)[:4]:
                    nursery.start_soon(ask, member)

    async def _give_past(self, _: str, __: dict[str, Any]) -> Any:
        now = int(time.time())
        return [(now - second, values) for second, values in self.samples]

    def _hear(self, member: str, body: bytes) -> None:
        with suppress(*NONSENSE):
            values, url, *_ = unpack(body)
            self._heard[member] = trio.current_time(), _values(values)
            self.panels[member] = url if isinstance(url, str) and is_web_address(url, has_path=False) else ""


def _values(told: Any) -> Values:
    values = [float(value) for value in told[:4]]
    if len(values) < 4 or not all(map(math.isfinite, values)):
        raise ValueError("expected four finite numbers")
    return values
