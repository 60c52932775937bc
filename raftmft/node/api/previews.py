"""The admin API's previews: GET /impact/COMMAND says what a destructive command would do, and changes nothing.

A preview needs the same role as its command. It is a route of its own, and not a flag of the command's route, so that
no version of a node can mistake it for the command.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from raftmft.core.state import Refuse
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import V1, ApiOperation, Call
from raftmft.node.config.impact import SHAPE, Impact
from raftmft.node.config.view import read_view
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.state import ReplicatedState

FORCE = Field("force", "flag", "preview the command with --force")
FINGERPRINT = Field("fingerprint", "text", "the key's fingerprint, SHA256:...", required=True)

Preview = Callable[[Call], Awaitable[Impact]]


def name_field(kind: str) -> Field:
    """Returns the field that names the subject of a command."""
    return Field("name", "text", f"the {kind}'s name", required=True)


class Previews:
    """The base of a group of previews, which `--dry-run`, confirmation prompts and the panel show."""

    def __init__(self, state: ReplicatedState, epoch: Epoch) -> None:
        self._machine = state.machine
        self._epoch = epoch

    def _route(self, command: str, role: str, preview: Preview, *query: Field, managers: bool = False) -> ApiOperation:
        return ApiOperation(
            "GET",
            f"{V1}/impact/{command.replace(' ', '-')}",
            f"Preview the effects of `raftmft {command}`, without changing anything",
            partial(self._answer, preview),
            SHAPE,
            role,
            query=query,
            managers=managers,
        )

    async def _answer(self, preview: Preview, call: Call) -> Any:
        await self._epoch.barrier()
        try:
            return (await preview(call)).document()
        except Refuse as refusal:
            raise Rejected(refusal.rejection.code, refusal.rejection.text) from None

    async def _scan(self, preview: Callable[..., Impact], *arguments: Any) -> Impact:
        """Calls `preview(view, *arguments)` in a thread, so that a large folder does not stall the node."""
        return await read_view(self._machine.path, lambda view: preview(view, *arguments))

    async def _by_name(self, preview: Callable[..., Impact], call: Call) -> Impact:
        return await self._scan(preview, call.query["name"])
