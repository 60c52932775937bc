"""Damage to the journal in the simulation: a twin of LogScrubber and LogOpener."""

from __future__ import annotations

import copy
from typing import TYPE_CHECKING

from raftmft.errors import PromisesLost
from raftmft.raft.journal import Journal
from raftmft.raft.salvage import Salvage
from tests.sim.disk import SECTOR, SimFile

if TYPE_CHECKING:
    from tests.sim.member import Member
    from tests.sim.patterns import Patterns

PATH = "journal"


def promises(journal: Journal, covered: int) -> tuple[object, ...]:
    """Returns everything that a member with a state at `covered` must not forget."""
    entries = [journal.slice(index, index)[0] for index in range(covered + 1, journal.last_index + 1)]
    return (
        journal.getCurrentTerm(),
        journal.getVotedForNodeId(),
        journal.term_at(covered),
        entries,
        [command for _, command in journal.configurations[-1:]],
    )


class LogDamage:
    """The faults. Each returns whether it has happened."""

    def __init__(self, patterns: Patterns) -> None:
        self.patterns = patterns
        self.cluster = patterns.cluster
        self.rng = patterns.cluster.rng

    def at_start(self) -> bool:
        """A member writes its anchor, runs on, and is found damaged after a power failure."""
        if (member := self._choose()) is None:
            return False
        if anchor := member.replica.journal.anchor(member.replica.compaction.latest_index):
            anchor.write(member.disk, PATH)
        member.later(self.rng.choice((0.001, 0.3, 2.0)), lambda: self._salvage(member))
        return True

    def _salvage(self, member: Member) -> None:
        """Damage that is refused is undone, because "wipe" covers the rejoin."""
        if self.cluster.is_healed:
            return
        member.crash(power=True)
        member.mend_disk()
        self.patterns.restart(member, self.rng.choice((0.02, 0.5)))
        whole = Journal(PATH, disk=member.disk)
        covered = max((one.index for one in member.snapshots.held if one.index <= whole.last_index), default=0)
        disk = copy.deepcopy(member.disk)
        self._damage(disk.files[self.rng.choice(disk.names(PATH))])
        try:
            Journal(PATH, disk=disk, was_closed=True)
        except PromisesLost:
            if image := Salvage(disk, PATH).proven(covered, was_closed=True):
                Salvage(disk, PATH).replace(image)
                assert promises(Journal(PATH, disk=disk), covered) == promises(whole, covered), "a repair has lost data"
                disk.lose_power(self.rng)
                member.disk = disk
                self.cluster.coverage["log repairs"] += 1

    def while_running(self) -> bool:
        """A member rewrites its journal amid other faults. The bytes stay intact, so that it may crash meanwhile."""
        if (member := self._choose()) is None:
            return False
        journal = member.replica.journal
        compaction = member.replica.compaction
        for part, _ in journal.durable_segments()[:1]:
            part.damage = "simulated"
        if not any(compaction.repair(index) for index in (member.state.applied, compaction.latest_index)):
            return False
        self.cluster.note(f"{member.name} rewrites its journal")
        self.cluster.coverage["log repairs"] += 1
        member.wake()
        if self.rng.random() < 0.5:
            member.later(self.rng.choice((0.001, 0.05)), lambda: self._salvage(member))
        return True

    def _choose(self) -> Member | None:
        up = [member for member in self.cluster.members.values() if member.replica is not None]
        return self.rng.choice(up) if up else None

    def _damage(self, file: SimFile) -> None:
        at = self.rng.randrange(file.size)
        if self.rng.random() < 0.5:
            file.content[at] ^= 1 << self.rng.randrange(8)
        else:
            file.content[at : at + 4 * SECTOR] = bytes(min(4 * SECTOR, file.size - at))
        file.durable = bytes(file.content)
