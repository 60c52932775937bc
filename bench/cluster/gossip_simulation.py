"""Simulates gossip in virtual time to measure failure detection time, false positives and network traffic.

The members run coordination/swim.py at the tick rate of real nodes, and each reports a load that changes constantly.
Datagrams take 1 to 20 ms, and a given fraction is lost. The peer links that real nodes fall back on are not simulated.
"""

from __future__ import annotations

import heapq
import itertools
import random
import statistics
from collections.abc import Callable
from typing import Any

from raftmft.cluster.gossip import TICK_S
from raftmft.coordination.swim import ActivityReport, LoadReport, Membership, Outgoing, SwimMessage
from raftmft.wire.gossip import BOOT_SIZE, TOKEN_SIZE, GossipCodec

LOAD = LoadReport(
    70,
    40 << 20,
    0.3,
    1 << 40,
    "active",
    10**7,
    0,
    "0.1.0",
    True,
    disk_mib=2 << 20,
    room_mib=1 << 20,
    activity=ActivityReport(20, 20, 3, 30, 30, 30, 0, 1, 1 << 31),
)
LOAD_EVERY_S = 0.25
SETTLE_S = 10.0
GIVE_UP_S = 30.0
WEIGHED_EVERY = 97
AROUND_BYTES = 28 + BOOT_SIZE + 2 * TOKEN_SIZE
"""The size of the IP and UDP headers, plus the boot id and tokens that members add to each datagram."""


class Network:
    """A simulated network of members. `load_of` returns the load that a member reports."""

    def __init__(self, count: int, loss: float, seed: int) -> None:
        self.chance = random.Random(seed)
        self._loss = loss
        self.now = 0.0
        self.names = [f"{number:016x}" for number in range(count)]
        self.members: dict[str, Membership] = {}
        self.load_of: Callable[[str], LoadReport] = lambda name: LOAD
        self.sent = self.bytes = self.false_deaths = 0
        self._reported = dict.fromkeys(self.names, 0.0)
        self._due: list[tuple[float, int, str, str, SwimMessage | None]] = []
        self._order = itertools.count()
        self._codec = GossipCodec(self.names[0], b"")
        for name in self.names:
            self.start(name)
            heapq.heappush(self._due, (self.chance.uniform(0, 3 * TICK_S), next(self._order), name, "", None))
        self.run(SETTLE_S)
        self.bytes = 0

    def start(self, name: str) -> None:
        self.members[name] = Membership(name, incarnation=(1 << 40) + int(self.now * 1000), chance=self.chance)
        self.members[name].set_members(self.names)

    def run(self, seconds: float) -> None:
        end = self.now + seconds
        while self._due[0][0] <= end:
            self.now, _, name, sender, message = heapq.heappop(self._due)
            if message is None:
                heapq.heappush(self._due, (self.now + TICK_S + 1e-9, next(self._order), name, "", None))
            if (member := self.members.get(name)) is None:
                continue
            if self.now >= self._reported[name] + LOAD_EVERY_S:
                self._reported[name] = self.now
                member.set_load(self.load_of(name))
            self._post(name, member.tick(self.now) if message is None else member.receive(sender, message, self.now))
            self.false_deaths += sum(e.what == "dead" and e.member in self.members for e in member.take_events())
        self.now = end

    def announce(self, name: str) -> None:
        member = self.members[name]
        member.set_load(self.load_of(name))
        self._post(name, member.announcement())

    def _post(self, sender: str, outgoing: Outgoing) -> None:
        for to, message in outgoing:
            self.sent += 1
            if self.sent % WEIGHED_EVERY == 0:
                self.bytes += WEIGHED_EVERY * (len(self._codec.encode(to, message)) + AROUND_BYTES)
            if self.chance.random() >= self._loss:
                arrival = self.now + self.chance.uniform(0.001, 0.02)
                heapq.heappush(self._due, (arrival, next(self._order), to, sender, message))

    def death(self) -> float:
        """Kills a member and returns the seconds until all others have declared it dead. Restarts it afterwards."""
        self.run(self.chance.uniform(3, 4))
        name = self.chance.choice(self.names)
        began = self.now
        del self.members[name]
        while any(m.state_of(name) != "dead" for m in self.members.values()) and self.now < began + GIVE_UP_S:
            self.run(0.02)
        self.start(name)
        return self.now - began


def measure(count: int, minutes: float, deaths: int, loss: float = 0.1, seed: int = 1) -> dict[str, Any]:
    """Returns the figures for a cluster of `count` members."""
    network = Network(count, loss, seed)
    network.run(60 * minutes)
    bytes_per_s = round(network.bytes / count / (60 * minutes))
    times = [round(network.death(), 2) for _ in range(deaths)]
    return {
        "members": count,
        "median_s": round(statistics.median(times), 2),
        "longest_s": max(times),
        "false_deaths": network.false_deaths,
        "bytes_per_s": bytes_per_s,
        "deaths_s": times,
    }
