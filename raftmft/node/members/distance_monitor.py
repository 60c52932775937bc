"""Keeps the distances current, and moves the leadership near a majority (cluster/DESIGN.md, "Distance")."""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import suppress

import trio

from raftmft.cluster.gossip import Gossip
from raftmft.cluster.links import PeerLinks
from raftmft.coordination.distance import Distances, assess, locate
from raftmft.coordination.leader_placement import LeaderPlacement
from raftmft.coordination.swim import DistanceReport, LoadReport
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.members.view import ClusterView
from raftmft.node.runtime.tasks import note_run
from raftmft.raft.base import LEADER
from raftmft.raft.driver import RaftDriver
from raftmft.raft.replica import Replica
from raftmft.wakeups import beat

log = logging.getLogger(__name__)

KEEP_LEADING = "raft.keep_leading"
LOOK_EVERY_S = 0.5
ASK_LIMIT_S = 2.0
HAND_OVER_LIMIT_S = 2.0


class DistanceMonitor:
    """Keeps `position` and the view's `distances` current.

    `on_change` is called when the set of distant members has changed. The constructor registers the request handler.
    """

    def __init__(
        self,
        replica: Replica,
        driver: RaftDriver,
        links: PeerLinks,
        gossip: Gossip,
        view: ClusterView,
        on_change: Callable[[], None],
    ) -> None:
        self._me = replica.member
        self._replica = replica
        self._driver = driver
        self._links = links
        self._gossip = gossip
        self._view = view
        self._on_change = on_change
        self._placement = LeaderPlacement()
        self.position: DistanceReport | None = None
        links.handle(KEEP_LEADING, self._asked_to_keep)

    async def run(self) -> None:
        """Runs until cancelled."""
        gossip = self._gossip
        view = self._view
        while True:
            await beat(LOOK_EVERY_S)
            members = [row.id for row in view.members()]
            loads = {
                member: load
                for member in members
                if gossip.state_of(member) != "dead" and (load := gossip.load_of(member))
            }
            round_trips_s = {**gossip.round_trips.known_s, self._me: 0.0}
            self.position = locate(round_trips_s, members, self._replica.engine.configuration.voters, view.slow_lines())
            positions = {member: load.position for member, load in loads.items()} | {self._me: self.position}
            self._adopt(assess(view.distances, round_trips_s, positions))
            if used := view.relay_lines.take_due(view.lines.rates, loads, trio.current_time()):
                view.lines.suspect(used)
            if self._replica.engine.state() == LEADER:
                await self._place_leader(loads)
            note_run()

    async def keep_leader(self, member: str) -> None:
        """Informs the leader `member` that an administrator chose it, so that its distance is no reason to resign."""
        if member == self._me:
            await self._asked_to_keep(member, {})
            return
        with suppress(RaftmftError):
            await self._links.request(member, KEEP_LEADING, timeout_s=ASK_LIMIT_S)

    async def _asked_to_keep(self, _: str, __: object) -> None:
        mine = self._view.member(self._me)
        is_witness = mine is not None and mine.is_witness
        self._placement.keep(self._replica.engine.term(), self._view.distances, is_witness=is_witness)

    def _adopt(self, distances: Distances) -> None:
        before = self._view.distances
        self._view.distances = distances
        self._replica.engine.distant = distances.distant
        for member in distances.distant ^ before.distant:
            self._gossip.round_trips.doubt(member)
            if member in distances.distant:
                log.info(
                    "member %s is distant, so other members are preferred; see raftmft status",
                    self._name(member),
                    extra=fields(member=member),
                )
            elif member in distances.to_majority_s:
                log.info("member %s is no longer distant", self._name(member), extra=fields(member=member))
        if distances.distant != before.distant:
            self._on_change()

    async def _place_leader(self, loads: dict[str, LoadReport]) -> None:
        view = self._view
        engine = self._replica.engine
        working = [voter for voter in engine.configuration.voters if view.health(voter).is_working]
        if successor := self._placement.successor(engine.term(), view.distances, loads, working, trio.current_time()):
            log.info(
                "this member is %s; transferring leadership to %s, which is near a majority",
                "distant" if view.is_distant(self._me) else "a witness",
                self._name(successor),
                extra=fields(member=successor),
            )
            with trio.move_on_after(HAND_OVER_LIMIT_S):
                await self._driver.hand_over(successor)

    def _name(self, member: str) -> str:
        return row.name if (row := self._view.member(member)) else member
