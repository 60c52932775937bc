"""Takes a file out of the default trash if its content was already lost when it was deleted or replaced.

`status` advises to remove a lost file or to upload it again. Its trash entry could never be restored, and would keep
the cluster degraded for the whole period. An entry that loses its content later stays, so that the loss is reported.
"""

from __future__ import annotations

from raftmft.cluster.repairer import Repairer
from raftmft.core.retention.commands import KeptDrop
from raftmft.core.retention.pressure import added_since
from raftmft.node.chunks.presence import ContentLost, Presence
from raftmft.node.config.view import read_view
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import idle_until

LOOK_EVERY_S = 2.0


class LostTrash:
    """The task `lost-trash`. Each member checks the content of which it cannot obtain its own copies."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, repairer: Repairer, presence: Presence) -> None:
        self._machine = state.machine
        self._epoch = epoch
        self._repairer = repairer
        self._presence = presence
        self._checked_index = self._machine.applied

    async def until_due(self) -> None:
        """Waits until the state has changed while this member may lack chunks."""
        await idle_until(self._is_due, LOOK_EVERY_S)

    async def round(self) -> None:
        """Drops the new entries whose content no member has. Raises RaftmftError, and checks them again next time."""
        index = self._machine.applied
        positions = await self._repairer.owed()
        entries = await read_view(self._machine.path, lambda view: added_since(view.db, self._checked_index, positions))
        for version, content in entries:
            try:
                await self._presence.require(content, f"version {version}")
            except ContentLost:
                await self._epoch.execute(KeptDrop(version, content))  # it is refused if another member was faster
        self._checked_index = index

    def _is_due(self) -> bool:
        repairer = self._repairer
        is_checking_again = repairer.caught_up and not repairer.is_checked  # it has forgotten what it lacks
        if not (repairer.lacking or is_checking_again) or not self._machine.retention.policies.is_level_16:
            self._checked_index = self._machine.applied
        return self._checked_index != self._machine.applied
