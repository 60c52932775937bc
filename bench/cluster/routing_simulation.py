"""Simulates session routing in virtual time, and compares it with other methods on the same arrivals.

Each connection arrives at a random member, which learns the others' loads with a delay, through simulated gossip. The
result is the busiest member's sessions per unit of weight, averaged over time, as a multiple of the same figure for an
omniscient router. That router sees every member's current sessions, but not the future. The other methods also respect
weights, and "power of two" uses the same delayed loads as raftmft.
"""

from __future__ import annotations

import heapq
import itertools
import random
from collections.abc import Callable
from dataclasses import dataclass, replace

from bench.cluster.gossip_simulation import LOAD, Network
from raftmft.coordination import routing

STEP_S, WARM_S = 0.02, 90.0
SESSIONS_EACH = 50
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
    one second.
    """

    weights: tuple[int, ...]
    lives_s: tuple[float, ...] = (30,)
    burst: int = 0


MIXED = (2, 2, 2, 2, 60)
CASES = {
    "steady, 5 equal": Case((100,) * 5),
    "long and short, 5 equal": Case((100,) * 5, MIXED),
    "bursts, 5 equal": Case((100,) * 5, burst=50),
    "steady, 5 unequal": Case((100, 100, 200, 200, 400)),
    "all at once, 3": Case((100, 100, 200), MIXED, 50),
    "all at once, 9": Case((100, 100, 200) * 3, MIXED, 50),
    "all at once, 15": Case((100, 100, 200) * 5, MIXED, 50),
}


def _arrivals(case: Case, seconds: float, seed: int) -> list[tuple[float, int, float]]:
    """Returns (time, member that accepts it, duration) for each connection, latest first."""
    chance, units = random.Random(seed), sum(case.weights) // 100
    per_s = SESSIONS_EACH * units * len(case.lives_s) / sum(case.lives_s)
    times = [chance.uniform(0, seconds) for _ in range(round(per_s * seconds))]
    times += [at + chance.random() for at in range(0, int(seconds), 30) for _ in range(case.burst * units)]
    return [(at, chance.randrange(len(case.weights)), chance.expovariate(1 / chance.choice(case.lives_s)))
            for at in sorted(times, reverse=True)]


def _door(way: str, me: str, members: list[Member], network: Network) -> Callable[[], str]:
    weights, chance, routed = {m.id: m.weight for m in members}, random.Random(me), routing.Routed()
    lots = [m.id for m in members for _ in range(m.weight // 100)]
    turns = itertools.cycle(chance.sample(lots, len(lots)))

    def choose() -> str:
        if way in ("round robin", "random"):
            return next(turns) if way == "round robin" else chance.choice(lots)
        if way == "omniscient":
            return min(weights, key=lambda m: (network.sessions[m] + 1) / weights[m])
        loads = {m: network.members[me].load_of(m) or LOAD for m in weights}
        loads[me] = replace(LOAD, sessions=network.sessions[me])
        if way == "power of two":
            return min(chance.sample(lots, 2), key=lambda m: loads[m].sessions / weights[m])
        chosen = routing.choose(members, loads, routed.counts(loads, network.now), me)
        assert chosen is not None
        routed.note(chosen, loads[chosen].sessions, network.now)
        return chosen

    return choose


def _busiest(case: Case, way: str, seconds: float, seed: int) -> float:
    network = Network(len(case.weights), 0.0, seed)
    members = list(map(Member, network.names, case.weights))
    doors = [_door(way, name, members, network) for name in network.names]
    arrivals, ends, total = _arrivals(case, WARM_S + seconds, seed), list[tuple[float, str]](), 0.0
    for step in range(round((WARM_S + seconds) / STEP_S)):
        now = step * STEP_S
        network.run(STEP_S)
        while ends and ends[0][0] <= now:
            network.sessions[heapq.heappop(ends)[1]] -= 1
        while arrivals and arrivals[-1][0] <= now:
            _, door, life_s = arrivals.pop()
            network.sessions[chosen := doors[door]()] += 1
            heapq.heappush(ends, (now + life_s, chosen))
        if now >= WARM_S:
            total += max(network.sessions[m.id] / m.weight for m in members)
    return total


def measure(case: Case, minutes: float, ways: tuple[str, ...] = WAYS, seed: int = 1) -> dict[str, float]:
    """Returns the result of each routing method for one workload."""
    best = _busiest(case, "omniscient", 60 * minutes, seed)
    return {way: round(_busiest(case, way, 60 * minutes, seed) / best, 3) for way in ways}
