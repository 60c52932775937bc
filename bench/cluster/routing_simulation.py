"""Simulates session routing in virtual time, and compares it with other methods on the same arrivals.

Each connection arrives at a member, which learns the others' loads with a delay, through simulated gossip. A member's
CPU use follows its sessions and relays, and is measured with noise and as late as on a real node.

The main result is the busiest member's sessions per unit of weight, averaged over time, as a multiple of the same
figure for an omniscient router. That router sees every member's current sessions, but not the future. The other methods
also respect weights, and "power of two" uses the same delayed loads as raftmft.
"""

from __future__ import annotations

import heapq
import itertools
import random
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, replace

from bench.cluster.gossip_simulation import LOAD, Network
from raftmft.coordination import routing
from raftmft.coordination.swim import ActivityReport, LoadReport
from raftmft.node.workers.pressure import SAMPLE_EVERY_S, SMOOTHING

STEP_S = 0.02
WARM_S = 90.0
SESSIONS_EACH = 50
CPU_NOISE = 0.05
RELAY_COST = 0.1
WAYS = ("raftmft", "round robin", "random", "power of two")


@dataclass(frozen=True)
class Member:
    id: str
    weight: int
    mode: str = "active"


@dataclass(frozen=True)
class Case:
    """A workload.

    `lives_s` are mean session lengths, all equally likely. Every 30 s, `burst` extra sessions per member arrive within
    one second. Clients connect to the "first" member, to a "random" one, or to each "in turn". `cpu` is the CPU use of
    a member with the average number of sessions. The `last` member may be "saturated" by another program, or the
    "leader". `loss` is the part of the gossip that is lost.
    """

    weights: tuple[int, ...]
    lives_s: tuple[float, ...] = (30,)
    burst: int = 0
    entry: str = "random"
    cpu: float = 0.2
    last: str = ""
    loss: float = 0.0


@dataclass(frozen=True)
class Result:
    """The busiest member's sessions as a multiple of the average, and the parts of all sessions that were relayed and
    that the last member served.
    """

    busiest: float
    relayed: float
    to_last: float


MIXED = (2, 2, 2, 2, 60)
CASES = {
    "one address, long and short, 5": Case((100,) * 5, MIXED, entry="first"),
    "one address, bursts, 9 unequal": Case((100, 100, 200) * 3, MIXED, 50, "first", cpu=0.1),
    "in turn, busy, 5": Case((100,) * 5, entry="in turn", cpu=1.2),
    "in turn, bursts, 5": Case((100,) * 5, burst=50, entry="in turn"),
    "random, steady, 5": Case((100,) * 5),
    "random, steady, 5 unequal": Case((100, 100, 200, 200, 400)),
    "random, bursts, 15 unequal": Case((100, 100, 200) * 5, MIXED, 50),
    "short, 30% gossip lost, 5": Case((100,) * 5, (2,), cpu=0.7, loss=0.3),
    "one saturated, 3": Case((100,) * 3, cpu=0.4, last="saturated"),
    "busy leader, 9": Case((100,) * 9, entry="in turn", cpu=0.9, last="leader"),
}


def _arrivals(case: Case, seconds: float, seed: int) -> list[tuple[float, int, float]]:
    """Returns (time, member that accepts it, duration) for each connection, latest first."""
    chance = random.Random(seed)
    units = sum(case.weights) // 100
    count = len(case.weights)
    per_s = SESSIONS_EACH * units * len(case.lives_s) / sum(case.lives_s)
    times = [chance.uniform(0, seconds) for _ in range(round(per_s * seconds))]
    times += [at + chance.random() for at in range(0, int(seconds), 30) for _ in range(case.burst * units)]
    return [
        (
            at,
            {"first": 0, "in turn": number % count, "random": chance.randrange(count)}[case.entry],
            chance.expovariate(1 / chance.choice(case.lives_s)),
        )
        for number, at in enumerate(sorted(times, reverse=True))
    ]


class _Cluster:
    def __init__(self, case: Case, seed: int) -> None:
        self.case = case
        self.network = Network(len(case.weights), case.loss, seed)
        names = self.network.names
        self.members = list(map(Member, names, case.weights, strict=True))
        self.last = names[-1]
        self.sessions = Counter[str]()
        self.relays = Counter[str]()
        self._sampled = dict.fromkeys(names, 0.0)
        self._cpu = dict.fromkeys(names, 0.0)
        self._routers = {name: routing.Router(name, lambda name=name: self.network.announce(name)) for name in names}
        self.network.load_of = self._load_of

    def _is(self, name: str, what: str) -> bool:
        return name == self.last and self.case.last == what

    def _load_of(self, name: str) -> LoadReport:
        activity = ActivityReport(
            0,
            *self._routers[name].arrivals(self.network.now),
            host_percent=round(100 * self._cpu[name]),
            host_id=int(name, 16),
        )
        return replace(LOAD, sessions=self.sessions[name], activity=activity)

    def measure_cpu(self, step: int) -> None:
        for member in self.members:
            name = member.id
            if step % round(1 / STEP_S) == 0:
                work = (self.sessions[name] + RELAY_COST * self.relays[name]) * 100 / member.weight / SESSIONS_EACH
                used = self.network.chance.gauss(work * self.case.cpu + self._is(name, "saturated"), CPU_NOISE)
                self._sampled[name] = max(0.0, min(1.0, used))
            self._cpu[name] += SMOOTHING * STEP_S / SAMPLE_EVERY_S * (self._sampled[name] - self._cpu[name])

    def listener(self, way: str, me: str) -> Callable[[], str]:
        weights = {m.id: m.weight for m in self.members}
        chance = random.Random(me)
        lots = [m.id for m in self.members for _ in range(m.weight // 100)]
        turns = itertools.cycle(chance.sample(lots, len(lots)))

        def choose() -> str:
            if way in ("round robin", "random"):
                return next(turns) if way == "round robin" else chance.choice(lots)
            if way == "omniscient":
                return min(weights, key=lambda m: (self.sessions[m] + 1) / weights[m])
            loads = {m: load for m in weights if (load := self.network.members[me].load_of(m))}
            loads[me] = self._load_of(me)
            if way == "power of two":
                return min(chance.sample(lots, 2), key=lambda m: loads.get(m, LOAD).sessions / weights[m])
            leader = self.last if self.case.last == "leader" else None
            chosen = self._routers[me].route(self.members, loads, leader, self.network.now)
            assert chosen is not None
            return chosen

        return choose


def simulate(case: Case, seconds: float, way: str = "raftmft", seed: int = 1, warm_s: float = WARM_S) -> Result:
    """Returns the result of one routing method over `seconds`, which begin after `warm_s`."""
    cluster = _Cluster(case, seed)
    names = cluster.network.names
    listeners = [cluster.listener(way, name) for name in names]
    arrivals = _arrivals(case, warm_s + seconds, seed)
    ends = list[tuple[float, str, str]]()
    busiest = average = 0.0
    counts = Counter[str]()
    cluster.network.run(2)
    for step in range(round((warm_s + seconds) / STEP_S)):
        now = step * STEP_S
        cluster.network.run(STEP_S)
        cluster.measure_cpu(step)
        while ends and ends[0][0] <= now:
            _, entry, chosen = heapq.heappop(ends)
            cluster.sessions[chosen] -= 1
            cluster.relays[entry] -= chosen != entry
        while arrivals and arrivals[-1][0] <= now:
            _, number, life_s = arrivals.pop()
            entry = names[number]
            chosen = listeners[number]()
            cluster.sessions[chosen] += 1
            cluster.relays[entry] += chosen != entry
            heapq.heappush(ends, (now + life_s, entry, chosen))
            if now >= warm_s:
                counts.update(all=1, relayed=chosen != entry, to_last=chosen == cluster.last)
        if now >= warm_s:
            busiest += max(cluster.sessions[m.id] / m.weight for m in cluster.members)
            average += len(ends) / sum(case.weights)
    return Result(busiest / average, counts["relayed"] / counts["all"], counts["to_last"] / counts["all"])


def measure(case: Case, minutes: float, ways: tuple[str, ...] = WAYS, seed: int = 1) -> dict[str, float]:
    """Returns the main result of each routing method for one workload, and the other results of raftmft."""
    results = {way: simulate(case, 60 * minutes, way, seed) for way in ("omniscient", *ways)}
    return {
        **{way: round(results[way].busiest / results["omniscient"].busiest, 3) for way in ways},
        "relayed": round(results["raftmft"].relayed, 3),
        "to last": round(results["raftmft"].to_last, 3),
    }
