"""The admin API's operations that rename a user, and that preview the rename."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

from raftmft.cluster.certificates import SealBroken
from raftmft.core.identity.access.catalog import missing
from raftmft.core.identity.access.fields import EMAIL, USER
from raftmft.core.identity.credentials.saslprep import composed, login_name
from raftmft.core.names import user_name_problem
from raftmft.core.outcome import Code
from raftmft.core.renaming.commands import UserRename, UserRenameStep
from raftmft.errors import RaftmftError
from raftmft.features.accounts.rename_impact import rename_impact
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import OPERATOR, V1, ApiOperation, Call
from raftmft.node.api.previews import Previews, name_field
from raftmft.node.auth.directory.entries import account_name
from raftmft.node.auth.totp import sealed_as
from raftmft.node.config.impact import Impact
from raftmft.node.keys.vault import Sealer
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.text.mail_addresses import address_of, folded_address

RENAMED = {"name": str, "done": bool, "sessions": [int], "warnings": [str]}
WAITS_FOR_KEEPER = "Nothing has changed yet: a second keeper must make the same rename; see raftmft retention requests."
_FIELDS = (
    Field("new_name", "text", "the user's new name", required=True),
    Field(EMAIL, "text", "the new email address; by default, it changes only if it is the old name"),
)


class RenamingApi(Previews):
    """Renames users."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, vault: Sealer) -> None:
        super().__init__(state, epoch)
        self._vault = vault

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [
            ApiOperation(
                "POST",
                f"{V1}/users/{{name}}/rename",
                "Rename a user, and update everything that names it",
                self._rename,
                RENAMED,
                OPERATOR,
                (name_field(USER),),
                body=_FIELDS,
            ),
            self._route("user rename", OPERATOR, self._preview, name_field(USER), *_FIELDS),
        ]

    async def _preview(self, call: Call) -> Impact:
        return await self._impact(self._command(call.query["name"], call.query, call.actor))

    async def _rename(self, call: Call) -> Any:
        await self._epoch.barrier()
        command = self._command(call.path["name"], call.body, call.actor)
        impact = await self._impact(command)
        if impact.refusal:
            raise Rejected(Code.CONFLICT, impact.refusal)
        value = await self._epoch.value(await self._with_seed(command))
        if not value["done"]:
            return value | {"name": command.name, "warnings": [WAITS_FOR_KEEPER]}
        with suppress(RaftmftError):  # the user is renamed, and the sweep does the rest
            while (await self._epoch.value(UserRenameStep()))["more"]:
                pass
        return value | {"name": command.new_name, "warnings": impact.document()["warnings"]}

    async def _impact(self, command: UserRename) -> Impact:
        return await self._scan(rename_impact, command.name, command.new_name, command.email)

    def _command(self, name: str, given: Mapping[str, Any], actor: str) -> UserRename:
        users = self._machine.users
        if (user := users.get(name) or users.get(composed(name))) is None:
            raise Rejected(Code.NO_USER, missing(USER, name))
        if (problem := user_name_problem(given["new_name"])) is not None:
            raise Rejected(Code.BAD_NAME, problem)
        terms = self._machine.catalog.terms(USER, user.name)
        email = present = terms.get(EMAIL, "")
        try:
            new = login_name(given["new_name"])
            if EMAIL in given:
                email = given[EMAIL] and address_of(given[EMAIL])
            elif present and folded_address(present) == folded_address(user.name):
                email = folded_address(new) and address_of(new)
        except ValueError as error:
            raise BadRequest(str(error)) from None
        if terms.get("directory") and account_name(new) != new:
            raise BadRequest(f"the accounts of an LDAP directory have lower-case names; use {account_name(new)}")
        return UserRename(user.name, user.uid, new, None if email == present else email, actor=actor)

    async def _with_seed(self, command: UserRename) -> UserRename:
        if (row := self._machine.totp.get(command.name)) is None:
            return command
        try:
            seed = self._vault.open(sealed_as(command.name), row.sealed)
        except SealBroken:
            raise Rejected(
                Code.CONFLICT,
                "the seed of the user's one-time codes cannot be opened; first give the user "
                "a new one with raftmft user totp enable",
            ) from None
        return replace(command, seed=row.sealed, new_seed=await self._vault.seal(sealed_as(command.new_name), seed))
