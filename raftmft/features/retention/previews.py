"""Admin API operations that preview changes to retention."""

from __future__ import annotations

from functools import partial
from typing import Any

from raftmft.core.retention.commands import RetentionSet
from raftmft.core.retention.enforcement.policies import OFF
from raftmft.features.retention import impact
from raftmft.features.retention.api import POLICY_TERMS, TREE
from raftmft.features.retention.model import at_level
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import ADMIN, OPERATOR, ApiOperation, Call
from raftmft.node.api.previews import Previews, name_field
from raftmft.node.config.impact import Impact
from raftmft.node.runtime.errors import BadRequest


class RetentionPreviews(Previews):
    """The previews of commands that can delete or overwrite retained files."""

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [
            self._route("retention set", ADMIN, partial(self._retention_set, {}), TREE, *POLICY_TERMS),
            self._route("retention remove", ADMIN, partial(self._retention_set, OFF), TREE),
            self._route("hold release", ADMIN, self._hold_release, name_field("legal hold")),
            self._route(
                "file restore",
                OPERATOR,
                self._restore,
                Field("path", "text", "the file's path", required=True),
                Field("to", "text", "restore to this path instead of the original one"),
                Field("overwrite", "flag", "preview the command with --overwrite"),
            ),
        ]

    async def _retention_set(self, terms: dict[str, Any], call: Call) -> Impact:
        await self._epoch.barrier(timed=True)
        command = RetentionSet(**terms, **at_level(call.query, self._machine.settings.level), actor=call.actor)
        for where in filter(None, (command.path, command.archive)):
            tree, _, names = self._machine.browser.locate(where)
            if names:
                raise BadRequest(f"give a whole folder or home, like {tree}")
        result = await self._scan(impact.policy_change, command, self._machine.now_ms)
        return await self._reviewed(result, call, command)

    async def _hold_release(self, call: Call) -> Impact:
        await self._epoch.barrier(timed=True)
        return await self._scan(
            impact.hold_release, call.query["name"], self._machine.now_ms, self._machine.audit_expiry.period_s
        )

    async def _restore(self, call: Call) -> Impact:
        if not call.query.get("overwrite"):
            return Impact()
        to = self._machine.retention.trash_store.destination(call.query["path"], call.query.get("to", ""))
        return impact.overwriting_restore(self._machine, to or call.query["path"])
