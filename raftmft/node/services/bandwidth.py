"""The node's part of bandwidth limits. coordination/bandwidth.py explains the leases.

Every node sends its workers the list of limited sessions, and forwards their requests to the leader. The leader grants
leases in rounds. Each round begins with a read barrier, and distributes only the bytes that had accrued in the buckets
before it. A majority still followed this leader at that time, so its successor's buckets start later. No period is
therefore distributed twice, and no clocks are compared. A member that is cut off gets no leases, even if it is the
leader.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable
from functools import partial

import trio

from raftmft.cluster.links import PeerLinks
from raftmft.coordination.bandwidth import LEASE_S, Buckets, round_s
from raftmft.core import commands as c
from raftmft.errors import RaftmftError
from raftmft.node.workers.workers import Worker
from raftmft.raft.driver import RaftDriver
from raftmft.wire import leases
from raftmft.wire.leases import DIRECTIONS, LEASE, WANT, Note
from raftmft.wire.worker.bandwidth import Lease, Limited, Want
from raftmft.wire.worker.routing import handles

LOOK_AGAIN_S = 0.25
"""The sessions' limits are checked at most once in this period, however often the state changes."""
MAX_WORKERS = 4096
"""Limits the workers of the whole cluster that one round serves. The others ask again."""

Rates = Callable[[str], Iterable[tuple[str, int, int]]]
"""Returns the limits that apply to a user: the key, and the upload and download rates in bytes/s (0 is unlimited)."""


class Lessor:
    """Grants leases while this node is the leader. `send(member, lease)` must not block."""

    def __init__(self, driver: RaftDriver, rates: Rates, send: Callable[[str, Note], None]) -> None:
        self._driver = driver
        self._rates = rates
        self._send = send
        self._wants: dict[tuple[str, str], Note] = {}
        self._wake = trio.Event()
        self._term = 0
        self._buckets: dict[int, Buckets] = {}

    def wanted(self, member: str, note: Note) -> None:
        """Takes back a worker's unused bytes, and queues its request for the next round."""
        for amount in note.unused if self._buckets else ():
            self._buckets[amount.direction].take_back(amount.user, amount.size)
        self._wants.pop((member, note.worker), None)
        if note.amounts and len(self._wants) < MAX_WORKERS:
            self._wants[member, note.worker] = note
            self._wake.set()

    async def run(self) -> None:
        """Runs rounds whenever there are requests, until cancelled."""
        while True:
            await self._wake.wait()
            now = trio.current_time()
            term = await self._confirmed_term()
            wants = self._wants
            self._wants = {}
            self._wake = trio.Event()
            if term:
                if term != self._term:
                    self._term = term
                    self._buckets = {way: Buckets(partial(_limits, self._rates, way), now) for way in DIRECTIONS}
                self._share_out(wants, now)
            await trio.sleep_until(now + round_s(sum(len(note.amounts) for note in wants.values())))

    async def _confirmed_term(self) -> int:
        """Returns the current term if a majority confirms that this member is the leader, and otherwise 0."""
        before = self._driver.status()
        if before.role != "leader":
            return 0
        try:
            await self._driver.barrier(timeout_s=LEASE_S)
        except RaftmftError:
            return 0
        return before.term if self._driver.status().term == before.term else 0

    def _share_out(self, wants: dict[tuple[str, str], Note], now: float) -> None:
        answers = {who: Note(note.worker, note.asked_s, [], []) for who, note in wants.items()}
        for direction, buckets in self._buckets.items():
            asked = [(who, want) for who, note in wants.items() for want in note.amounts if want.direction == direction]
            random.shuffle(asked)  # a remainder that cannot be divided goes to the first
            sizes = buckets.lease([(want.user, want.size) for _, want in asked], now)
            for (who, want), size in zip(asked, sizes, strict=True):
                if size:
                    answers[who].amounts.append(want._replace(size=size))
        for (member, _), answer in answers.items():
            self._send(member, answer)


class Bandwidth:
    """Runs on every node. Keep `run` running, and call `changed` whenever limits may have changed."""

    COMMANDS = frozenset(c.COMMANDS.values()) - c.FILE_COMMANDS - {c.NoOp}
    """The commands that may change a limit, or the sessions to which it applies."""

    def __init__(
        self, me: str, links: PeerLinks, driver: RaftDriver, rates: Rates, workers: Callable[[], Iterable[Worker]]
    ) -> None:
        self._me = me
        self._links = links
        self._driver = driver
        self._rates = rates
        self._workers = workers
        self._lessor = Lessor(driver, rates, self._lease_to)
        self._changed = trio.Event()
        links.on_message(WANT, lambda member, body: self._lessor.wanted(member, leases.decode(body)))
        links.on_message(LEASE, lambda _, body: self._lease_to(me, leases.decode(body)))

    async def run(self) -> None:
        """Grants leases and keeps the workers' lists of limited sessions up to date, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._lessor.run)
            while True:
                await self._changed.wait()
                self._changed = trio.Event()
                for worker in self._workers():
                    self._send_limited(worker)
                await trio.sleep(LOOK_AGAIN_S)

    def changed(self, *_: object) -> None:
        """Schedules a check of the sessions' limits."""
        self._changed.set()

    def entered(self, worker: Worker, user: str) -> None:
        """Sends a new session's limit to its worker, so that it arrives before the reply to the login."""
        if self._directions(user):
            self._send_limited(worker)

    @handles
    async def want(self, worker: Worker, want: Want) -> None:
        """Forwards a worker's request to the leader. It is dropped if no leader is reachable."""
        note = leases.checked(want.note)._replace(worker=worker.name)
        leader = self._driver.status().leader
        if leader == self._me:
            self._lessor.wanted(leader, note)
        elif leader is not None:
            self._links.send(leader, WANT, leases.encode(note))

    def _lease_to(self, member: str, note: Note) -> None:
        if member != self._me:
            self._links.send(member, LEASE, leases.encode(note))
            return
        for worker in self._workers():
            if worker.name == note.worker:
                worker.link.notify(Lease(note))

    def _directions(self, user: str) -> list[int]:
        return sorted({way for _, *both in self._rates(user) for way in DIRECTIONS if both[way]})

    def _send_limited(self, worker: Worker) -> None:
        directions = {user: self._directions(user) for user in set(worker.sessions.values())}
        limited = [(session, user, way) for session, user in worker.sessions.items() for way in directions[user]]
        if limited != worker.limited:
            worker.limited = limited
            worker.link.notify(Limited(limited))


def _limits(rates: Rates, direction: int, user: str) -> dict[str, int]:
    """Returns the user's limits for this direction, in bytes per second, by key."""
    return {key: both[direction] for key, *both in rates(user) if both[direction]}
