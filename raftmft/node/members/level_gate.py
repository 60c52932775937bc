"""Keeps a node from serving while its state is below the previous release's feature level.

Only `core` knows the lower levels. A state passes through them in a new cluster, on a member that replays the log from
its beginning, after a restore, and when all hosts of an older cluster were upgraded at once. In the last case, the
level rises only when every member has started again or has been removed. Until then, a node runs only Raft, membership,
`status` and `member remove`.

Such a state is also the only one that can list a member which still runs an older release. That member gets neither
a link nor gossip, so it counts this one as dead, and does not rely on it.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

import trio

from raftmft import __version__
from raftmft.cluster.hello import LocalIdentity, PeerRefused, PeerUnreachable, inquire
from raftmft.core.commands import FeatureRaise
from raftmft.core.levels import PREVIOUS_RELEASE, PREVIOUS_VERSION
from raftmft.errors import NotApplied
from raftmft.node.members.roster import Roster
from raftmft.node.runtime.epoch import OPERATION_LIMIT_S
from raftmft.node.runtime.state import ReplicatedState
from raftmft.wire.peer import RecoveryNote

STARTING = "this node has not joined its cluster yet"


class LevelGate:
    """`opened` is set once the state has the previous release's level. The level never falls, so it stays set."""

    def __init__(
        self,
        me: LocalIdentity,
        state: ReplicatedState,
        roster: Roster,
        linked: Callable[[], frozenset[str]],
        voters: Callable[[], tuple[str, ...]],
    ) -> None:
        self._me = me
        self._machine = state.machine
        self._roster = roster
        self._linked = linked
        self._voters = voters
        self._refused: set[str] = set()
        self.opened = trio.Event()
        self._check_level()
        state.subscribe(self._check_level, [FeatureRaise])
        state.on_installed(self._check_level)

    @property
    def is_open(self) -> bool:
        """Whether the node may run more than Raft and membership."""
        return self.opened.is_set()

    async def require(self) -> None:
        """Waits briefly for the level, which a new cluster reaches at once. Raises NotApplied with the reason."""
        with trio.move_on_after(OPERATION_LIMIT_S):
            await self.opened.wait()
        if not self.is_open:
            raise NotApplied(self.reason())

    def awaited(self) -> list[str]:
        """Returns the names of the members that hold the level back. A linked one is about to report its level."""
        present = self._present()
        rows = self._machine.members.list()
        return sorted(row.name for row in rows if row.supports < PREVIOUS_RELEASE and row.id not in present)

    def refused(self) -> list[str]:
        """Returns the names of the members that were refused for their release, and have had no link since."""
        return [row.name for row in self._roster.rows() if row.id in self._refused]

    def reason(self) -> str:
        """Returns one line that says what this node waits for, and what to do about it."""
        voters = self._voters()
        can_remove = len(self._present().intersection(voters)) > len(voters) // 2
        if refused := self.refused():
            return f"{_too_old(refused)}, and {_removal(refused[0])}" if can_remove else _too_old(refused)
        if not (names := self.awaited()):
            return STARTING
        if can_remove:
            if_lost = _removal(names[0])
        else:
            if_lost = "use raftmft recover if a majority will never return (docs/recovery/recover-cluster.md)"
        return (
            f"the cluster is at feature level {self._machine.settings.level}, and serves no clients until every member "
            f"has started with {PREVIOUS_VERSION} or later. Waiting for {', '.join(names)}: upgrade and start each, or "
            f"{if_lost}"
        )

    async def check_release(self, member: str) -> None:
        """See hello.ReleaseCheck. 0.6.0 greets like the releases before it, but only it answers an inquiry."""
        address = self._roster.peer_addresses().get(member)
        if self.is_open or address is None:
            return
        with suppress(PeerUnreachable):  # a one-way firewall proves nothing about the release
            _, welcome = await inquire(self._me, address, self._me.cluster_id, RecoveryNote())
            if welcome.recovery is None:
                self._refused.add(member)
                raise PeerRefused(_too_old([row.name for row in self._roster.rows() if row.id == member]))

    def link_up(self, member: str) -> None:
        """Notes that a member has been accepted, and so has been upgraded if it was refused before."""
        self._refused.discard(member)

    def gossip_addresses(self) -> dict[str, tuple[str, int]]:
        """Returns those of the roster, without the refused members."""
        addresses = self._roster.gossip_addresses()
        return {member: address for member, address in addresses.items() if member not in self._refused}

    def _present(self) -> frozenset[str]:
        return self._linked() | {self._me.member}

    def _check_level(self, *_: object) -> None:
        if self._machine.settings.level >= PREVIOUS_RELEASE:
            self.opened.set()


def _removal(name: str) -> str:
    return f"remove one that will not return (raftmft member remove {name})"


def _too_old(names: list[str]) -> str:
    return (
        f"{__version__} cannot run beside a release before {PREVIOUS_VERSION}, which it found on "
        f"{', '.join(sorted(names))}. Either upgrade every host to {PREVIOUS_VERSION} first, one at a time and without "
        f"downtime, or stop all hosts, upgrade all to {__version__} and start all (docs/operations/upgrade.md)"
    )
