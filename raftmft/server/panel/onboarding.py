"""Creates a partner's user, new shared folders and grants in one log entry, so that either all exist or none."""

from __future__ import annotations

from typing import Any

import trio

from raftmft.core.identity.access.fields import FOLDER, USER, Change, Fields
from raftmft.core.identity.credentials.key_restrictions import parse_key_line
from raftmft.core.options import LENGTH_KEY
from raftmft.core.outcome import Code
from raftmft.node.api.fields import Field, validating
from raftmft.node.api.operations import OPERATOR, Call, Operation
from raftmft.node.auth.logins import MAX_PASSWORD_BYTES, hash_password, password_problem
from raftmft.node.config.common.spelling import new_name
from raftmft.node.config.plan import about, table
from raftmft.node.config.plans import run_plan
from raftmft.node.config.proposing import arrange
from raftmft.node.config.tenants import MODELS, User
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.server.panel.forms import form_of

MAX_NEW_FOLDERS = 50
_FIELDS = {"grants", *(field["name"] for field in form_of(User))}


class Onboarding:
    """The routes behind the page "Onboard a partner"."""

    def __init__(self, state: ReplicatedState, epoch: Epoch) -> None:
        self._state, self._epoch = state, epoch
        self._hashing = trio.CapacityLimiter(1)

    def operations(self) -> list[Operation]:
        """Returns the routes."""
        return [
            Operation("GET", "/panel/onboard", "Get the minimum length of a password", self._policy, role=OPERATOR,
                      managers=True),
            Operation("POST", "/panel/onboard", "Onboard a partner", self._onboard, role=OPERATOR, managers=True, body=(
                Field("name", "text", "", required=True), Field("password", "text", "", most=MAX_PASSWORD_BYTES),
                Field("user", "object", "the user's fields, with its grants"),
                Field("folders", "object", "the fields of each new shared folder, by name"),
                Field("check", "text", "change nothing, and check only the given values, or the whole change",
                      choices=("values", "all"))))]

    async def _policy(self, _: Call) -> Any:
        return {"min_password_length": self._state.machine.options.get(LENGTH_KEY)}

    async def _onboard(self, call: Call) -> Any:
        await self._epoch.barrier()
        password, check = call.body.get("password"), call.body.get("check")
        with validating():
            folders, user = self._changes(call)
        if password and (problem := password_problem(self._state.machine.options, user.name, password)):
            raise BadRequest(problem)
        if check == "all":
            await run_plan(self._epoch, self._state, [*folders, user], call.actor, dry_run=True)
        elif check is None:
            if password:
                user.fields["password_hash"] = await trio.to_thread.run_sync(
                    hash_password, password, limiter=self._hashing)
            await arrange(self._epoch, [*folders, user], call.actor)
        return {"name": user.name, "folders": [folder.name for folder in folders],
                "keys": [parse_key_line(line)[1] for line in user.fields.get("keys", ())],
                "groups": user.fields.get("groups", []), "grants": user.fields.get("grants", [])}

    def _changes(self, call: Call) -> tuple[list[Change], Change]:
        """Raises ValueError or Rejected. The state machine checks again that nothing exists yet."""
        given = {name: value for name, value in call.body.get("user", {}).items() if value != []}
        new_folders: Fields = call.body.get("folders", {})
        part = self._state.machine.managers.part_of(call.actor)
        if part is not None and (new_folders or "grants" in given):
            raise Rejected(Code.PERMISSION, "granting folders needs the role operator; give the user a group instead")
        if given.keys() - _FIELDS or len(new_folders) > MAX_NEW_FOLDERS:
            raise ValueError(f"give at most {MAX_NEW_FOLDERS} new folders, and only these fields of the user: "
                             f"{', '.join(sorted(_FIELDS))}")
        if part is not None and len(part) == 1 and not given.get("groups"):
            given = given | {"groups": list(part)}
        folders = []
        for name, fields in new_folders.items():
            unused = self._unused(FOLDER, name, "choose another name, or add it as an existing folder")
            with about(FOLDER, name):
                folders.append(Change("add", FOLDER, unused, MODELS[FOLDER].read(table(fields, "it"))))
        name = self._unused(USER, call.body["name"], "choose another name")
        return folders, Change("add", USER, name, User.read(given))

    def _unused(self, kind: str, given: str, advice: str) -> str:
        name = new_name(kind, given)
        if self._state.machine.catalog.has(kind, name):
            raise Rejected(Code.EXISTS, f"the {kind} {name} already exists; {advice}")
        return name
