"""Admin API operations that preview changes to accounts and credentials."""

from __future__ import annotations

from functools import partial

from raftmft.core.identity.access.catalog import missing
from raftmft.core.identity.access.fields import FOLDER, GROUP, USER, Change
from raftmft.core.identity.credentials.bans import parse_network
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.identity.users import UserRow
from raftmft.core.outcome import Code
from raftmft.features.accounts import impact, name_references, removals
from raftmft.features.accounts.api.api_keys import KEY_ID
from raftmft.features.accounts.remaining_access import revocation_impact
from raftmft.features.base import FeatureKinds
from raftmft.node.api.fields import Field, validating
from raftmft.node.api.operations import ADMIN, OPERATOR, ApiOperation, Call
from raftmft.node.api.previews import FINGERPRINT, FORCE, Previews, name_field
from raftmft.node.config.common.spelling import tidy_path
from raftmft.node.config.impact import Impact
from raftmft.node.config.view import read_view
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.text.addresses import network_text


class AccountPreviews(Previews):
    """The previews of commands that take access away."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, features: FeatureKinds) -> None:
        super().__init__(state, epoch)
        self._features = features

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [
            self._route("user remove", OPERATOR, self._user_remove, name_field(USER), managers=True),
            self._route("user disable", OPERATOR, self._user_disable, name_field(USER), managers=True),
            self._route(
                "user revoke",
                OPERATOR,
                self._user_revoke,
                name_field(USER),
                Field("new_password", "flag", "preview the command with --password-stdin"),
                Field("remove_password", "flag", "has no effect, because that is the default"),
                managers=True,
            ),
            self._route("user key remove", OPERATOR, self._key_remove, name_field(USER), FINGERPRINT, managers=True),
            self._route("user api-key revoke", OPERATOR, self._api_key_revoke, name_field(USER), KEY_ID, managers=True),
            self._route(
                "user-ca remove",
                OPERATOR,
                partial(self._by_name, impact.authority_removal),
                name_field("certificate authority"),
            ),
            self._route("group remove", OPERATOR, self._group_remove, name_field(GROUP)),
            self._route(
                "group member remove",
                OPERATOR,
                self._member_leave,
                name_field(GROUP),
                Field(USER, "text", "the user's name", required=True),
            ),
            self._route("folder remove", OPERATOR, self._folder_remove, name_field(FOLDER), FORCE),
            self._route(
                "folder revoke",
                OPERATOR,
                self._revoke,
                name_field(FOLDER),
                Field(USER, "text", "the user whose grants are revoked"),
                Field(GROUP, "text", "instead of user: the group whose grants are revoked"),
                Field("at", "text", "only the grants at this mount point"),
                Field("path", "text", "only the grant for this path inside the folder"),
            ),
            self._route(
                "directory remove",
                ADMIN,
                partial(self._by_name, impact.directory_removal),
                name_field("LDAP directory"),
            ),
            self._route(
                "ban add", OPERATOR, self._ban, Field("network", "text", "an address or network", required=True), FORCE
            ),
        ]

    async def _user_remove(self, call: Call) -> Impact:
        name = self._user(call).name
        if (part := self._machine.managers.part_of(call.actor)) is not None:
            self._machine.managers.check_removal(part, name)
        result = await self._scan(removals.user_removal, name)
        result.warnings += await name_references.remaining_after_removal(self._machine, call.actor, name)
        return await self._with_dependents(result, USER, name, call)

    async def _user_disable(self, call: Call) -> Impact:
        user = self._user(call)
        is_manager = self._machine.managers.part_of(call.actor) is not None
        return await self._scan(impact.user_disabling, self._features, user.name, user.uid, is_manager)

    async def _user_revoke(self, call: Call) -> Impact:
        user = self._user(call)
        result = revocation_impact(self._machine, user, sets_password=call.query.get("new_password", False))
        if await read_view(self._machine.path, lambda view: view.pulls.of_users([user.name])):
            result.lines.append("The pull jobs that store files as this user keep running.")
        return result

    async def _key_remove(self, call: Call) -> Impact:
        return impact.key_removal(self._machine, self._user(call).name, call.query["fingerprint"])

    async def _api_key_revoke(self, call: Call) -> Impact:
        user = self._user(call)
        key = self._machine.api_keys.get(call.query["id"])
        if key is None or key.user != user.name:
            raise Rejected(Code.NOT_FOUND, "the user has no API key with this id; see raftmft user api-key list")
        return await self._scan(impact.api_key_revocation, key)

    async def _group_remove(self, call: Call) -> Impact:
        name = composed(call.query["name"])
        result = await self._with_dependents(await self._scan(impact.group_removal, name), GROUP, name, call)
        return await self._reviewed(result, call, Change("remove", GROUP, name, {}))

    async def _member_leave(self, call: Call) -> Impact:
        group = composed(call.query["name"])
        user = self._known_as(USER, call.query[USER])
        result = await self._scan(impact.membership_removal, self._features, group, user)
        return await self._reviewed(result, call, Change("leave", USER, user, {GROUP: group}))

    async def _folder_remove(self, call: Call) -> Impact:
        name = composed(call.query["name"])
        restorable = await read_view(
            self._machine.path,
            lambda view: sum(
                view.fs.namespace.removed_trees.restorable_count(tree)
                for (tree,) in view.catalog.rows("SELECT id FROM folders WHERE name = ?", name)
            ),
        )
        result = await self._scan(removals.folder_removal, name, call.query.get("force", False), restorable)
        await self._with_dependents(result, FOLDER, name, call)
        return await self._reviewed(result, call, Change("remove", FOLDER, name, {"force": True}), deletes=f"/:{name}")

    async def _revoke(self, call: Call) -> Impact:
        query = call.query
        if (USER in query) == (GROUP in query):
            raise BadRequest("give either a user or a group")
        kind = USER if USER in query else GROUP
        folder = composed(query["name"])
        name = self._known_as(kind, query[kind])
        place: dict[str, str] = {part: tidy_path(query[part]) for part in ("at", "path") if part in query}
        result = await self._scan(
            impact.revocation, self._features, folder, kind, name, place.get("at"), place.get("path")
        )
        return await self._reviewed(result, call, Change("revoke", kind, name, {FOLDER: folder, **place}))

    async def _ban(self, call: Call) -> Impact:
        with validating():
            network = parse_network(network_text(call.query["network"]))
        return await self._scan(impact.ban, network, call.query.get("force", False))

    def _user(self, call: Call) -> UserRow:
        """Returns the user that the request names. For a manager, users outside its groups do not exist."""
        managers = self._machine.managers
        name = self._known_as(USER, call.query["name"])
        row = self._machine.users.get(name)
        if row is None or not managers.has(managers.part_of(call.actor), name):
            raise Rejected(Code.NO_USER, missing(USER, name))
        return row

    def _known_as(self, kind: str, name: str) -> str:
        return name if self._machine.catalog.has(kind, name) else composed(name)

    async def _with_dependents(self, result: Impact, kind: str, name: str, call: Call) -> Impact:
        result.warnings[:0] = await impact.dependents_of(self._machine, self._features, kind, name, call.actor)
        return result
