"""The last hour of every member, for the charts. In memory only; Prometheus is for what is older.

Each member tells all others what it does, and each keeps all of it by its own clock. So any member can show what a dead
one did last. One that has just started takes the time before from another, when somebody first wants to see it.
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

EVERY_S, KEPT_S = 5, 3600
ASK_LIMIT_S = 1.0
PULSE, PAST = "pulse", "pulse.past"
Values = list[float]
"""Bytes in, bytes out and operations, each a second; sessions."""
Sample = tuple[int, dict[str, Values]]
"""Seconds since the epoch; by member id."""


class LoadHistory:
    """`counts()`: bytes in, bytes out and operations since the start, and sessions. `url`: this node's panel, "" if it
    cannot be reached from where others' can. `may_tell()`: whether all members know these messages.
    """

    def __init__(self, me: str, links: PeerLinks, counts: Callable[[], tuple[int, int, int, int]], url: str,
                 may_tell: Callable[[], bool]) -> None:
        self._me, self._links, self._counts, self._may_tell = me, links, counts, may_tell
        self._heard: dict[str, tuple[float, Values]] = {}
        self._gave_past: set[str] = set()
        self.samples: deque[Sample] = deque(maxlen=KEPT_S // EVERY_S)
        self.panels = {me: url}
        links.on_message(PULSE, self._hear)
        links.handle(PAST, self._give_past)

    async def run(self) -> None:
        """Until cancelled."""
        before, at = self._counts(), trio.current_time()
        while True:
            await trio.sleep(EVERY_S)
            counts, now = self._counts(), trio.current_time()
            mine = [*(round((counts[i] - before[i]) / (now - at), 1) for i in range(3)), counts[3]]
            before, at, second = counts, now, int(time.time())
            for member in self._links.connected() if self._may_tell() else ():
                self._links.send(member, PULSE, msgpack.packb([mine, self.panels[self._me]]))
            self._heard = {member: heard for member, heard in self._heard.items() if now - heard[0] < 1.5 * EVERY_S}
            while self.samples and self.samples[-1][0] >= second:  # the clock was set back
                self.samples.pop()
            self.samples.append((second, {self._me: mine, **{member: one[1] for member, one in self._heard.items()}}))

    async def fetch_past(self) -> None:
        """Takes what others know of the time before this node ran; waits for at most ASK_LIMIT_S."""
        async def ask(member: str) -> None:
            with suppress(RaftmftError, *NONSENSE):
                told = await self._links.request(member, PAST, timeout_s=ASK_LIMIT_S)
                now = int(time.time())
                first = self.samples[0][0] if self.samples else now
                past = [(now - int(age), {str(who): _values(what) for who, what in all_.items()}) for age, all_ in told]
                self.samples = deque([*(one for one in past if one[0] < first), *self.samples], self.samples.maxlen)
                self._gave_past.add(member)  # others may know more: this one may have just started, too

        if self._may_tell() and len(self.samples) != self.samples.maxlen:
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
        raise ValueError("four numbers are wanted")
    return values
