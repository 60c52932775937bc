"""Bandwidth in a node: it tells its workers who is limited and passes their notes on; while it leads, it leases.

The theory is in coordination/bandwidth.py. Each round begins with a read barrier, and shares out only what had flowed
into the buckets before that. A majority then still followed this leader, so its successor's buckets begin later: no
moment is shared out twice, and no clocks are compared. A member that is cut off, leader or not, gets nothing.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable
from functools import partial

import trio

from raftmft.cluster.links import PeerLinks
from raftmft.coordination.bandwidth import LEASE_S, Buckets, round_s
from raftmft.errors import RaftmftError
from raftmft.node.workers.workers import Worker
from raftmft.raft.driver import RaftDriver
from raftmft.wire import leases
from raftmft.wire.leases import DIRECTIONS, LEASE, WANT, Note
from raftmft.wire.worker.bandwidth import Lease, Limited, Want
from raftmft.wire.worker.routing import handles

LOOK_AGAIN_S = 0.25
"""However often the state changes, the sessions' limits are looked at once in this time."""
MAX_WORKERS = 4096
"""Of the whole cluster in one round; further ones ask again."""

Rates = Callable[[str], Iterable[tuple[str, int, int]]]
"""The limits that cover a user: key, and bytes a second up and down, 0 for any."""


class Lessor:
    """The leader's part. `send(member, lease)` must not block."""

    def __init__(self, driver: RaftDriver, rates: Rates, send: Callable[[str, Note], None]) -> None:
        self._driver, self._rates, self._send = driver, rates, send
        self._wants: dict[tuple[str, str], Note] = {}
        self._wake = trio.Event()
        self._term = 0
        self._buckets: dict[int, Buckets] = {}

    def wanted(self, member: str, note: Note) -> None:
        """A worker's WANT came."""
        for amount in note.unused if self._buckets else ():
            self._buckets[amount.direction].take_back(amount.user, amount.size)
        self._wants.pop((member, note.worker), None)
        if note.amounts and len(self._wants) < MAX_WORKERS:
            self._wants[member, note.worker] = note
            self._wake.set()

    async def run(self) -> None:
        """Makes rounds while anything is wanted, until cancelled."""
        while True:
            await self._wake.wait()
            now = trio.current_time()
            term = await self._confirmed_term()
            wants, self._wants, self._wake = self._wants, {}, trio.Event()
            if term:
                if term != self._term:
                    self._term = term
                    self._buckets = {way: Buckets(partial(_limits, self._rates, way), now) for way in DIRECTIONS}
                self._share_out(wants, now)
            await trio.sleep_until(now + round_s(sum(len(note.amounts) for note in wants.values())))

    async def _confirmed_term(self) -> int:
        """The term in which this member led when it was called, as a majority says; else 0."""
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
            random.shuffle(asked)  # bytes that cannot be divided go to the first
            sizes = buckets.lease([(want.user, want.size) for _, want in asked], now)
            for (who, want), size in zip(asked, sizes, strict=True):
                if size:
                    answers[who].amounts.append(want._replace(size=size))
        for (member, _), answer in answers.items():
            self._send(member, answer)


class Bandwidth:
    """Every member's part. `run` must be running, and `changed` be called whenever limits may have."""

    def __init__(self, me: str, links: PeerLinks, driver: RaftDriver, rates: Rates,
                 workers: Callable[[], Iterable[Worker]]) -> None:
        self._me, self._links, self._driver, self._rates, self._workers = me, links, driver, rates, workers
        self._lessor = Lessor(driver, rates, self._lease_to)
        self._changed = trio.Event()
        links.on_message(WANT, lambda member, body: self._lessor.wanted(member, leases.decode(body)))
        links.on_message(LEASE, lambda _, body: self._lease_to(me, leases.decode(body)))

    async def run(self) -> None:
        """Until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._lessor.run)
            while True:
                await self._changed.wait()
                self._changed = trio.Event()
                for worker in self._workers():
                    self._tell_limited(worker)
                await trio.sleep(LOOK_AGAIN_S)

    def changed(self, *_: object) -> None:
        """Something was applied."""
        self._changed.set()

    def entered(self, worker: Worker, user: str) -> None:
        """A session begins: its worker hears of a limit before it hears of the login."""
        if self._directions(user):
            self._tell_limited(worker)

    @handles
    async def want(self, worker: Worker, want: Want) -> None:
        """A worker's WANT; it is dropped if no leader can be reached."""
        note, leader = leases.checked(want.note)._replace(worker=worker.name), self._driver.status().leader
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

    def _tell_limited(self, worker: Worker) -> None:
        directions = {user: self._directions(user) for user in set(worker.sessions.values())}
        limited = [(session, user, way) for session, user in worker.sessions.items() for way in directions[user]]
        if limited != worker.limited:
            worker.limited = limited
            worker.link.notify(Limited(limited))


def _limits(rates: Rates, direction: int, user: str) -> dict[str, int]:
    """Bytes a second, by the key of each limit that covers the user in this direction."""
    return {key: both[direction] for key, *both in rates(user) if both[direction]}
