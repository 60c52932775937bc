"""This node's view of the cluster: members from Raft, liveness and load from gossip, and quorum from the Raft driver.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import asdict
from typing import Any

import trio

from raftmft.cluster.gossip import Gossip
from raftmft.coordination import routing
from raftmft.coordination.swim import Load, MemberView
from raftmft.core.members import placement
from raftmft.core.members.registry import MemberRow
from raftmft.node.chunks.health import content_totals
from raftmft.node.host.datadir import Seed
from raftmft.node.members.roster import Roster
from raftmft.node.members.status import Facts
from raftmft.node.state import ReplicatedState
from raftmft.raft.driver import RaftDriver

BUSY_BYTES_S = 1 << 20
"""A member whose clients move more than that is busy: little, since clients that are held up move little."""


class ClusterView:
    """Answers for the wiring: who is a member and where, who is alive, who owns a chunk, who gets a new session."""

    def __init__(self, seed: Seed, state: ReplicatedState, driver: RaftDriver, roster: Roster) -> None:
        self._seed, self._state, self._driver, self._roster = seed, state, driver, roster
        self._gossip: Gossip | None = None
        self._routed = routing.Routed()
        self._stored_in: tuple[MemberRow, ...] | None = None
        self._storing: list[placement.StorageMember] = []

    def listen_to(self, gossip: Gossip, my_load: Callable[[], Load], hears: Callable[[str], bool]) -> None:
        """Takes liveness and loads from here; the gossip itself asks this view for addresses, so it comes second.
        `my_load` gives this node's own load as of now, not as of its last report; `hears` whether a link talks.
        """
        self._gossip, self._my_load, self._hears = gossip, my_load, hears

    def members(self) -> tuple[MemberRow, ...]:
        """As Raft lists them, and before that, as the seed does."""
        return self._roster.rows()

    def member(self, member_id: str) -> MemberRow | None:
        """One member."""
        return next((m for m in self.members() if m.id == member_id), None)

    def storing(self) -> list[placement.StorageMember]:
        """The members that store chunks."""
        rows = self._roster.rows()
        if rows is not self._stored_in:  # asked several times for each chunk
            self._stored_in = rows
            self._storing = [placement.StorageMember(m.id, m.weight, m.zone) for m in rows if m.stores]
        return self._storing

    def placed(self) -> tuple[int, list[placement.StorageMember], int]:
        """The placement epoch, who stores, and how many copies a chunk should have, all as of one state. `storing` may
        be a little behind that.
        """
        machine = self._state.machine
        storing = [placement.StorageMember(m.id, m.weight, m.zone) for m in machine.members.list() if m.stores]
        return machine.settings.placement, storing, max(1, min(self._wanted_replicas(), len(storing)))

    def replicas(self) -> int:
        """How many copies a chunk should have."""
        return max(1, min(self._wanted_replicas(), len(self.storing())))

    def write_quorum(self) -> int:
        """Returns how many members must store a chunk before it is acknowledged: the write quorum of the effective R.

        It is lower only if so few members store content (two and a witness) that the failure of a minority would stop
        all writes. The remaining members are then sufficient, while the others are down and there is a Raft quorum. The
        failure tolerance in the status follows the same rule.
        """
        storing = self.storing()
        wanted = placement.write_quorum(self.replicas())
        if len(storing) == len(self.members()):
            return wanted
        status = self._driver.status()
        floor = placement.least_holders(len(storing), len(status.configuration.voters))
        if floor >= wanted or not self.has_quorum():
            return wanted
        return max(floor, min(wanted, sum(self.is_here(member.id) for member in storing)))

    def is_here(self, member_id: str) -> bool:
        """Whether anything tells that the member lives: gossip, or its link."""
        return self.alive(member_id) or self._hears(member_id)

    def _wanted_replicas(self) -> int:
        machine = self._state.machine
        return int(machine.options.get("replicas")) if machine.is_bootstrapped else self._seed.replicas

    def ranking(self, chunk_id: bytes) -> tuple[str, ...]:
        """All storing members in the order of a chunk's rendezvous."""
        return placement.ranking(chunk_id, self.storing())

    def takers(self, chunk_id: bytes, has_room: Callable[[str], bool]) -> tuple[str, ...]:
        """All storing members in the order in which they are given a chunk: as if those that do not answer, or have no
        room, were no members, and then those. So the next one of its own zone stands in for an owner.
        """
        storing = self.storing()
        here = [member for member in storing if self.alive(member.id) and has_room(member.id)]
        if len(here) == len(storing):
            return placement.ranking(chunk_id, storing)
        away = [member for member in storing if member not in here]
        return placement.ranking(chunk_id, here) + placement.ranking(chunk_id, away)

    def places(self, chunk_id: bytes) -> tuple[str, ...]:
        """All members in the order in which they are asked for a chunk: a leaving member, which is to store nothing any
        more, comes last, and may have the last copy.
        """
        ranking = self.ranking(chunk_id)
        return (*ranking, *(member.id for member in self.members() if member.id not in ranking))

    def owns(self, chunk_id: bytes) -> bool:
        """Whether this member should hold the chunk."""
        return self._seed.me in placement.owners(chunk_id, self.storing(), self.replicas())

    def alive(self, member_id: str) -> bool:
        """Whether gossip holds the member for alive."""
        assert self._gossip is not None, "the view is asked before it listens to the gossip"
        return member_id == self._seed.me or self._gossip.state_of(member_id) == "alive"

    def states(self) -> dict[str, str]:
        """Member id -> alive, suspect or dead."""
        seen = {member: view.state for member, view in self._seen().items()}
        return {**seen, self._seed.me: "alive"}

    def loads(self) -> Mapping[str, Mapping[str, Any]]:
        """Member id -> its last reported load, as a dict. This member's own load is the current one."""
        reported = {member: asdict(view.load) for member, view in self._seen().items() if view.load is not None}
        return {**reported, self._seed.me: asdict(self._my_load())}

    def is_busy(self) -> bool:
        """Whether clients of any member move much now: long work in the background is to leave them room."""
        return any(view.load is not None and view.load.bytes_per_s > BUSY_BYTES_S for view in self._seen().values())

    def has_quorum(self) -> bool:
        """Whether this node is in fresh contact with a majority and knows a leader."""
        status = self._driver.status()
        return status.has_quorum and status.leader is not None

    def choose(self, tried: Collection[str] = ()) -> str | None:
        """The member that gets the next session; None if nobody here or elsewhere can serve it."""
        loads = {member: view.load for member, view in self._seen().items()
                 if view.state == "alive" and view.load is not None}
        loads[self._seed.me] = self._my_load()
        now = trio.current_time()
        joined = [member for member in self.members() if member.joined and member.id not in tried]
        chosen = routing.choose(joined, loads, self._routed.counts(loads, now), self._seed.me)
        if chosen is not None:
            self._routed.note(chosen, loads[chosen].sessions, now)
        return chosen

    def _seen(self) -> Mapping[str, MemberView]:
        assert self._gossip is not None, "the view is asked before it listens to the gossip"
        return self._gossip.view()

    def dead(self) -> dict[str, float]:
        """Members that gossip holds for dead -> seconds since their last Raft acknowledgement (on the leader)."""
        contacts = self._driver.status().contacts
        dead = [member for member, state in self.states().items() if state == "dead"]
        return {member: contacts.get(member, float("inf")) for member in dead}

    def facts(self) -> Facts:
        """What `status` is made of."""
        status = self._driver.status()
        machine = self._state.machine
        chunks, size = content_totals(machine)
        replicas = machine.options.row("replicas")
        return Facts(
            cluster=self._seed.cluster, members=self.members(), states=self.states(), loads=self.loads(),
            recorded_sessions={m.id: machine.sessions.count(m.id) for m in self.members()}, leader=status.leader,
            term=status.term, commit_index=status.commit_index, has_quorum=status.has_quorum,
            replicas=self._wanted_replicas(), voters=status.configuration.voters,
            level=machine.settings.level, chunk_count=chunks, content_bytes=size,
            without_udp=self._gossip.without_udp() if self._gossip else (),
            is_replicas_set=replicas is not None and replicas.is_set)
