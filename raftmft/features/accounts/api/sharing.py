"""Admin API operations for groups, shared folders, group memberships and grants."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from raftmft.cluster.walks import Walk
from raftmft.core.identity.access.catalog import missing
from raftmft.core.identity.access.fields import (
    FOLDER,
    GROUP,
    KEEPS_MANAGERS,
    PASSWORD_AGE,
    PASSWORD_AGE_EXEMPT,
    REQUIREMENTS,
    SECTIONS,
    SEES_OTHERS,
    SUBDIRECTORY,
    USER,
    Change,
    Fields,
)
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.identity.restored_trees import lineage_of
from raftmft.core.outcome import Code
from raftmft.features.accounts import group_policies, password_expiry
from raftmft.features.accounts.api.terms import body_of, shape_of, tidied
from raftmft.features.accounts.grant_checks import check_request
from raftmft.features.accounts.impact import dependents_of
from raftmft.features.accounts.missing_directories import complete
from raftmft.features.accounts.removals import trash_after_removal
from raftmft.features.base import FeatureKinds
from raftmft.node.api.fields import Field, fields_of
from raftmft.node.api.large_json import listing
from raftmft.node.api.operations import OPERATOR, V1, ApiOperation, Call
from raftmft.node.api.paging import PagedList
from raftmft.node.config.common.spelling import tidy_path
from raftmft.node.config.tenants import Grant
from raftmft.node.consequences.gate import ChangeGate
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.node.runtime.state import ReplicatedState

_MORE: dict[str, Fields] = {
    GROUP: {"members": [str]},
    FOLDER: {
        "files": int,
        "used_bytes": int,
        "partial_bytes": int,
        "grants": [
            dict.fromkeys(("kind", "name", "at", "path", "rights", f"{SUBDIRECTORY}?"), str) | {f"{SEES_OTHERS}?": bool}
        ],
    },
}
_HOLDER = (
    Field(USER, "text", "the user that the grant is for"),
    Field(GROUP, "text", "instead of user: the group that the grant is for"),
)
_GRANT = (*_HOLDER, *fields_of(Grant, without=(FOLDER, SEES_OTHERS)))
_WHICH = (*_HOLDER, *fields_of(Grant, without=(FOLDER, "rights", SUBDIRECTORY, SEES_OTHERS)))
_LISTS = {
    GROUP: PagedList("groups", f"(SELECT name FROM terms WHERE kind = '{GROUP}')"),
    FOLDER: PagedList("folders", "folders", {"files": "files", "used_bytes": "file_bytes + partial_bytes"}),
}


class SharingApi:
    """The operations behind `raftmft group` and `raftmft folder`."""

    def __init__(
        self,
        state: ReplicatedState,
        epoch: Epoch,
        features: FeatureKinds = (),
        has_https_port: Callable[[], bool] = lambda: True,
    ) -> None:
        """A removal warns about the items of `features` that need what it removes."""
        self._features = features
        self._has_https_port = has_https_port
        self._catalog = state.machine.catalog
        self._managers = state.machine.managers
        self._epoch = epoch
        self._machine = state.machine

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        members = f"{V1}/groups/{{name}}/members"
        grants = f"{V1}/folders/{{name}}/grants"
        return [
            *self._of_kind(GROUP),
            *self._of_kind(FOLDER),
            ApiOperation(
                "POST",
                members,
                "Add users to a group",
                self._join,
                group_policies.SHAPE,
                OPERATOR,
                body=(Field("users", "texts", "the users' names", required=True),),
            ),
            ApiOperation(
                "DELETE",
                members,
                "Remove a user from a group",
                self._leave,
                {},
                OPERATOR,
                query=(Field(USER, "text", "the user's name", required=True),),
            ),
            ApiOperation(
                "POST",
                grants,
                "Grant a user or group rights in a folder",
                self._grant,
                shape_of(USER)["grants"][0] | group_policies.SHAPE,
                OPERATOR,
                body=_GRANT,
            ),
            ApiOperation(
                "DELETE",
                grants,
                "Revoke all grants of a user or group in a folder that match the given fields",
                self._revoke,
                {},
                OPERATOR,
                query=_WHICH,
            ),
        ]

    def _of_kind(self, kind: str) -> list[ApiOperation]:
        every = f"{V1}/{SECTIONS[kind]}"
        one = f"{V1}/{SECTIONS[kind]}/{{name}}"
        shape: dict[str, Any] = {"name": str, **shape_of(kind), **_MORE[kind]}
        force = (Field("force", "flag", "also delete the files in the folder"),) if kind == FOLDER else ()
        return [
            ApiOperation(
                "GET",
                every,
                f"List the {SECTIONS[kind]}",
                partial(self._list, kind),
                {SECTIONS[kind]: [shape]},
                managers=kind == GROUP,
                query=_LISTS[kind].fields,
            ),
            ApiOperation(
                "POST",
                every,
                f"Add a {kind}",
                partial(self._change, "add", kind),
                {},
                OPERATOR,
                body=(Field("name", "text", f"the new {kind}'s name", required=True), *body_of(kind)),
            ),
            ApiOperation("GET", one, f"Show a {kind}", partial(self._show, kind), shape, managers=kind == GROUP),
            ApiOperation(
                "PATCH",
                one,
                f"Change the given fields of a {kind}",
                partial(self._change, "set", kind),
                group_policies.SHAPE if kind == GROUP else {},
                OPERATOR,
                body=body_of(kind),
            ),
            ApiOperation(
                "DELETE",
                one,
                f"Remove a {kind} and its grants",
                partial(self._remove, kind),
                {"warnings": [str], "trash": [str]} if kind == FOLDER else {"warnings": [str]},
                OPERATOR,
                query=force,
            ),
        ]

    async def _list(self, kind: str, call: Call) -> Any:
        await self._epoch.barrier()
        part = self._managers.part_of(call.actor)
        names = await _LISTS[kind].names(self._machine.path, call.query, among=part)
        return await listing(SECTIONS[kind], names, partial(self._shown, kind, part))

    async def _show(self, kind: str, call: Call) -> Any:
        await self._epoch.barrier()
        if (shown := await self._shown(kind, self._managers.part_of(call.actor), _name(call))) is None:
            raise Rejected(Code.NOT_FOUND, missing(kind, _name(call)))
        return shown

    async def _change(self, verb: str, kind: str, call: Call) -> Any:
        if verb == "set" and not call.body:
            raise BadRequest("nothing to set; give at least one field")
        fields = tidied(kind, call.body) | call.query
        if (verb, kind) == ("add", GROUP) and any(map(fields.get, REQUIREMENTS)):
            # A stored field, so that neither an upgrade nor an older document widens what managers can reach.
            fields.setdefault(KEEPS_MANAGERS, not fields.get("managers") and not fields.get("links"))
        await self._make(call, Change(verb, kind, _name(call), fields))
        sets_policy = group_policies.tightens(fields)
        answer = await group_policies.warnings_for(self._machine, group=_name(call)) if sets_policy else {}
        if fields.get(PASSWORD_AGE) or fields.get(PASSWORD_AGE_EXEMPT) is False:
            return _with_warnings([*answer.get("warnings", ()), *await self._password_warnings(_name(call))])
        return answer

    async def _password_warnings(self, group: str, users: Iterable[str] = ()) -> list[str]:
        return await password_expiry.warnings_for_group(self._machine, group, self._has_https_port(), users)

    async def _remove(self, kind: str, call: Call) -> Any:
        await self._epoch.barrier()
        lineage = lineage_of(self._catalog, FOLDER, _name(call)) if kind == FOLDER else None
        await self._change("remove", kind, call)
        answer = {"warnings": await dependents_of(self._machine, self._features, kind, _name(call), call.actor)}
        return answer | {"trash": trash_after_removal(self._machine, lineage)} if kind == FOLDER else answer

    async def _join(self, call: Call) -> Any:
        if not call.body["users"]:
            raise BadRequest("users is empty; name at least one")
        users = [self._known_as(USER, user) for user in call.body["users"]]
        made = await self._make(call, *(Change("join", USER, user, {GROUP: _name(call)}) for user in users))
        of_policies = await group_policies.warnings_for(self._machine, users=users)
        has_max_age = PASSWORD_AGE in self._catalog.terms(GROUP, _name(call))
        of_passwords = await self._password_warnings(_name(call), users) if has_max_age else []
        return _with_warnings([*made.get("warnings", ()), *of_policies.get("warnings", ()), *of_passwords])

    async def _leave(self, call: Call) -> Any:
        user = self._known_as(USER, call.query[USER])
        return await self._make(call, Change("leave", USER, user, {GROUP: _name(call)}))

    async def _grant(self, call: Call) -> Any:
        await self._epoch.barrier()
        kind, name, given = self._holder(call.body)
        at = given.get("at") or self._place(kind, name, _name(call))
        if not given.get(SUBDIRECTORY):
            # Changing only the rights must not widen a mount to the whole folder.
            present = [grant for grant in self._grants_in(kind, name, _name(call)) if grant["at"] == tidy_path(at)]
            given[SUBDIRECTORY] = present[0].get(SUBDIRECTORY, "") if present else ""
        (grant,) = tidied(kind, {"grants": [{**given, FOLDER: _name(call), "at": at}]})["grants"]
        if SUBDIRECTORY not in grant and any(
            SUBDIRECTORY in one and (one[FOLDER], one["at"]) == (grant[FOLDER], grant["at"])
            for one in self._catalog.grants(kind, name)
        ):
            raise BadRequest(f"{name} has a subdirectory at {grant['at']}; revoke it first to mount the whole folder")
        return grant | await self._make(call, Change("grant", kind, name, grant))

    async def _revoke(self, call: Call) -> Any:
        kind, name, given = self._holder(call.query)
        which = {FOLDER: _name(call)} | {part: tidy_path(text) for part, text in given.items()}
        return await self._make(call, Change("revoke", kind, name, which))

    def _place(self, kind: str, name: str, folder: str) -> str:
        """Returns the folder's existing mount point, so that a grant meant to deny access adds no second mount."""
        places = {grant["at"] for grant in self._grants_in(kind, name, folder)}
        if len(places) > 1:
            raise BadRequest(f"{name} sees {folder} at {' and '.join(sorted(places))}; choose one with --at")
        return min(places, default=folder)

    def _grants_in(self, kind: str, name: str, folder: str) -> list[Fields]:
        """The grants of a folder that apply to a user or group: its own first, then those of a user's groups."""
        holders = [(kind, name), *((GROUP, group) for group in self._catalog.groups_of(name) if kind == USER)]
        return [grant for one in holders for grant in self._catalog.grants(*one) if grant[FOLDER] == folder]

    def _holder(self, given: Fields) -> tuple[str, str, Fields]:
        if (USER in given) == (GROUP in given):
            raise BadRequest("give either a user or a group")
        kind = USER if USER in given else GROUP
        rest = dict(given)
        return kind, self._known_as(kind, rest.pop(kind)), rest

    def _known_as(self, kind: str, name: str) -> str:
        return name if self._catalog.has(kind, name) else composed(name)

    async def _make(self, call: Call, *changes: Change) -> Fields:
        warnings = await check_request(self._machine, self._epoch, changes)
        deletes = f"/:{changes[0].name}" if changes[0][:2] == ("remove", FOLDER) else ""
        await ChangeGate(self._machine, self._epoch, call.confirmation, deletes=deletes).run_plan(changes)
        if changes[0].verb in ("grant", "join"):
            warnings += await complete(self._machine, self._epoch, changes[0].kind, [one.name for one in changes])
        return _with_warnings(warnings)

    async def _shown(self, kind: str, part: set[str] | None, name: str) -> Fields | None:
        """Returns None if the caller cannot see the group or folder. All partners may be its members or grantees."""
        catalog = self._catalog
        if not (part is None or (kind == GROUP and name in part)) or (fields := catalog.show(kind, name)) is None:
            return None
        if kind == GROUP:
            members = Walk().over(catalog.each_member(name), 1 if part is None else 4)
            return {"name": name, **fields, "members": [one async for one in members if self._managers.has(part, one)]}
        files, size = catalog.stored(kind, name)
        return {
            "name": name,
            **fields,
            "files": files,
            "used_bytes": size,
            "partial_bytes": catalog.partial_bytes(kind, name),
            "grants": [grant async for grant in Walk().over(catalog.each_grant_of(name), 4)],
        }


def _with_warnings(lines: list[str]) -> Fields:
    return {"warnings": lines} if lines else {}


def _name(call: Call) -> str:
    return composed((call.path or call.body)["name"])
