"""Admin API operations for the default second factor and trash. A group's defaults are fields of the group."""

from __future__ import annotations

from typing import Any

from raftmft.core.identity.access.fields import DEFAULTS, GROUP, OPTION, TOTP_REQUIRED, TRASH, Change
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.options import ON
from raftmft.core.retention.commands import DefaultTrashStep
from raftmft.features.accounts import defaults
from raftmft.features.accounts.api.terms import tidied
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import OPERATOR, V1, ApiOperation, Call
from raftmft.node.api.previews import Previews
from raftmft.node.config.impact import Impact
from raftmft.node.config.view import read_view
from raftmft.node.consequences.gate import ChangeGate
from raftmft.node.runtime.errors import BadRequest

_SHAPE = {
    TOTP_REQUIRED: bool,
    TRASH: int,
    "exempt_users": [str],
    "warnings": [str],
    "groups": [{"name": str, **{field: type(DEFAULTS[GROUP][field]) for field in defaults.OF_GROUP}}],
}
_FIELDS = (
    Field(TOTP_REQUIRED, "flag", "whether users who are not exempt need a second factor"),
    Field(TRASH, "whole", "seconds for which deleted and replaced files are kept; 0 means no default trash"),
)


class DefaultsApi(Previews):
    """The operations behind `raftmft defaults`."""

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [
            ApiOperation(
                "GET",
                f"{V1}/defaults",
                "Show the default second factor and trash of the cluster and of groups",
                self._show,
                _SHAPE,
            ),
            ApiOperation(
                "PATCH", f"{V1}/defaults", "Change the given defaults of the cluster", self._set, {}, body=_FIELDS
            ),
            self._route(
                "defaults set",
                OPERATOR,
                self._preview,
                Field(GROUP, "text", "the group whose defaults change; default: the cluster"),
                *_FIELDS,
            ),
        ]

    async def _show(self, _: Call) -> Any:
        await self._epoch.barrier()
        return await read_view(self._machine.path, defaults.overview)

    async def _set(self, call: Call) -> Any:
        if not call.body:
            raise BadRequest(f"nothing to set; give {TOTP_REQUIRED} or {TRASH}")
        changes = [
            Change("set", OPTION, defaults.OPTION_OF[field], {"value": _option_text(field, new)})
            for field, new in tidied(GROUP, call.body).items()
        ]
        await ChangeGate(self._machine, self._epoch, call.confirmation).arrange(changes)
        while self._machine.default_trash.is_pending:  # the leader finishes this if the request ends early
            await self._epoch.value(DefaultTrashStep())
        return {}

    async def _preview(self, call: Call) -> Impact:
        return await self._scan(defaults.change, composed(call.query.get(GROUP, "")), tidied(GROUP, call.query))


def _option_text(field: str, value: int) -> str:
    """Returns the text to which a default's option is set. An empty text would bring back the built-in trash."""
    if field == TRASH:
        return str(value)
    return ON if value else ""
