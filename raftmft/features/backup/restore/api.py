"""Admin API operations that abandon and retry the copy of a restored cluster's content from its backup."""

from __future__ import annotations

from typing import Any

from raftmft.core.commands import RestoreAbandon, RestoreBegin
from raftmft.core.outcome import Code
from raftmft.core.restore.source import COMPLETE
from raftmft.features.backup.access import TargetAccess
from raftmft.features.backup.restore.source import TASKS
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import V1, ApiOperation, Call
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.state import ReplicatedState


class RestoreApi:
    """The operations behind `raftmft backup abandon-restore` and `raftmft backup retry-restore`."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, access: TargetAccess) -> None:
        self._state = state
        self._epoch = epoch
        self._access = access

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        target = Field("target", "text", "a backup target to read instead of the restore's previous source")
        return [
            ApiOperation(
                "POST",
                f"{V1}/restore",
                "Copy the content that a restore has not brought back yet",
                self._retry,
                {"source": str, "snapshot": str},
                body=(target,),
            ),
            ApiOperation(
                "DELETE",
                f"{V1}/restore",
                "Stop copying content from the backup of a restored cluster",
                self._abandon,
                {},
            ),
        ]

    async def _abandon(self, call: Call) -> Any:
        await self._epoch.barrier()
        if self._state.machine.restore.current() is None:
            raise Rejected(Code.CONFLICT, "no content is being restored from a backup; see raftmft status")
        return await self._epoch.value(RestoreAbandon(call.actor))

    async def _retry(self, call: Call) -> Any:
        await self._epoch.barrier()
        restore = self._state.machine.restore.latest()
        if restore is None or restore.state == COMPLETE:
            raise Rejected(Code.CONFLICT, "there is no unfinished restore from a backup target; see raftmft status")
        location = restore.location
        sealed = restore.sealed
        target = restore.target
        if "target" in call.body:
            target = call.body["target"]
            sealed = b""
            location = self._access.require(target).settings.location
            async with self._access.open(target) as agent:  # A source that works is not replaced by one that does not.
                await agent.call(f"{TASKS}:require_snapshot", {"snapshot": restore.snapshot}, background=False)
        await self._epoch.value(
            RestoreBegin(location, restore.snapshot, restore.through, restore.total_bytes, sealed, target, call.actor)
        )
        return {"source": location, "snapshot": restore.snapshot}
