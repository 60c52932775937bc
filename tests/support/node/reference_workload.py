"""Content of every kind is created, moved and freed at random, while members sweep, crash, join and leave.

What must exist is read from the tables themselves, not from the registry that is under test.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import trio
from blake3 import blake3

from raftmft.core import commands as c
from raftmft.core.levels import LEVELS
from raftmft.core.manifest import Manifest
from raftmft.core.members import placement
from raftmft.node.runtime.errors import value_of
from tests.support.core.reference_world import Scenes, Step, referenced
from tests.support.node.chunk_cluster import MEMBERS, Cluster, Lost, Member

ROUNDS = 4
REMOVAL_LIMIT_S = 600.0
"""In virtual time."""


class ReferenceStorm:
    """n0 has the sessions and stays, but stores nothing. All members that store are replaced."""

    def __init__(self, folder: Path, seed: int, replicas: int, *, uses_counts: bool) -> None:
        self.folder = folder
        self.cluster = Cluster(folder, seed, replicas, uses_counts=uses_counts)
        self.random = self.cluster.random
        self.state = self.cluster.newest
        self.stored = 0

    async def run(self, background: trio.Nursery) -> None:
        """Raises Lost as soon as referenced content is on no member."""
        await self.cluster.start(background)
        self.ok(c.MemberSet("n0", mode="witness"))
        scenes = Scenes(self.state, "n0", self.ok, self.store)
        for name, scene in scenes.all.items():
            scene(f"{name}-stays")
        background.start_soon(self._follow_log)
        await trio.sleep(5)  # the first sweeps
        self.check()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._change_content, scenes)
            for number in range(1, MEMBERS):
                await self._join(f"n{MEMBERS + number}")
                await self._leave(self.cluster.members[number])

    def ok(self, command: c.Command) -> dict[str, Any]:
        self.cluster.append(command)
        return value_of(self.cluster.last_outcome)

    def store(self) -> Manifest:
        """A new chunk on a write quorum of its owners. The others must fetch it."""
        self.stored += 1
        data = b"%100d" % self.stored
        chunk_id = blake3(data).digest()
        owners = self.random.sample(self._owners(chunk_id), self.cluster.quorum)
        for member in self.cluster.members:
            if member.name in owners:
                member.disk.append(chunk_id, data)
        return Manifest(len(data), 0, chunk_id)

    def check(self) -> None:
        """Raises Lost if referenced content is on no member."""
        members = self._members()
        for chunk_id, table in referenced(self.state._db).items():
            if not any(member.disk.find(chunk_id) for member in members):
                raise Lost(f"content in {table} is on no member")

    def surplus_and_missing(self) -> tuple[list[str], list[str]]:
        """Copies that should not exist, and copies that should exist but do not."""
        wanted = {
            f"{owner} {chunk_id.hex()[:8]}"
            for chunk_id in referenced(self.state._db)
            for owner in self._owners(chunk_id)
        }
        found = {
            f"{member.name} {chunk_id.hex()[:8]}" for member in self._members() for chunk_id in member.disk.index.ids()
        }
        return sorted(found - wanted), sorted(wanted - found)

    async def _change_content(self, scenes: Scenes) -> None:
        steps: list[Step] = []
        for number in range(ROUNDS * len(scenes.all)):
            steps.append(self.random.choice(list(scenes.all.values()))(f"file-{number}"))
            await self.cluster.pause(0.5)
            if self.random.random() < 0.7:
                steps.pop(self.random.randrange(len(steps)))()
            self.check()

    async def _follow_log(self) -> None:
        """Members apply entries with a delay, and then wake their repairers as a node does."""
        while True:
            await self.cluster.pause(1.0)
            for member in self._members():
                if member.is_up and member.machine.applied < len(self.cluster.log):
                    member.apply(len(self.cluster.log))
                    member.repairer.kick()

    async def _join(self, name: str) -> None:
        number = len(self.cluster.members)
        token = blake3(name.encode()).hexdigest()
        spec = c.MemberSpec(name, name, "127.0.0.1", 7000 + number, 7000 + number, 7000 + number, token)
        self.cluster.members.append(member := Member(self.cluster, name, self.folder))
        self.ok(c.TokenCreate(token, "active", 60_000))
        self.ok(c.MemberAdmit(token, token, spec, 2_000_000_000_000, "1.0", LEVELS[-1].number))
        await member.begin()
        self.ok(c.MemberReady(name))

    async def _leave(self, member: Member) -> None:
        """As `member remove`: waits for what node/members/handover.py waits for. A member may restart meanwhile."""
        self.ok(c.MemberSet(member.name, mode="leaving"))
        epoch = self.state.settings.placement
        staying = [one for one in self._members() if one.name != "n0" and one is not member]
        if self.random.random() < 0.5:
            await self.cluster.pause(3.0)
            await (restarted := self.random.choice(staying)).crash()
            await restarted.begin()
        with trio.fail_after(REMOVAL_LIMIT_S):
            while any(min(one.marker.placement, one.marker.index) < epoch or one.repairer.missing for one in staying):
                self.check()
                await trio.sleep(0.5)
        self.ok(c.MemberRemove(member.name))
        await member.crash()
        self.check()

    def _members(self) -> list[Member]:
        return [member for member in self.cluster.members if self.state.members.get(member.name)]

    def _owners(self, chunk_id: bytes) -> tuple[str, ...]:
        storing = [placement.StorageMember(m.id, m.weight, m.zone) for m in self.state.members.list() if m.stores]
        return placement.owners(chunk_id, storing, self.cluster.replicas)
