"""The admin API's previews: GET /impact/COMMAND says what a destructive command would do, and changes nothing.

A preview needs the same role as its command. It is a route of its own, and not a flag of the command's route, so that
no version of a node can mistake it for the command.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

import trio

from raftmft.core.identity.access.catalog import missing
from raftmft.core.identity.access.fields import FOLDER, GROUP, USER
from raftmft.core.identity.credentials.bans import parse_network
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.identity.users import UserRow
from raftmft.core.members.registry import MemberRow
from raftmft.core.options import DELETE_AFTER_KEY, OPTIONS
from raftmft.core.outcome import Code
from raftmft.core.retention.commands import RetentionSet
from raftmft.core.retention.enforcement.policies import OFF
from raftmft.core.retention.keepers import TOKEN
from raftmft.core.state import Refuse
from raftmft.features.accounts.api.api_keys import KEY_ID
from raftmft.features.audit import impact as history
from raftmft.features.retention import impact as retention
from raftmft.features.retention.api import POLICY_TERMS, TREE
from raftmft.features.share_links.api import LINK_ID, visible_link
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import ADMIN, OPERATOR, V1, Call, Operation
from raftmft.node.config.common.spelling import tidy_path
from raftmft.node.config.impact import SHAPE, Amount, Impact
from raftmft.node.config.options import respelt
from raftmft.node.config.view import read_view
from raftmft.node.host.clock import now_ms
from raftmft.node.members.status import Facts
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.server.impact import access, cluster, data
from raftmft.text.addresses import network_text

PENDING_FILES_PER_TURN = 100
_CA_CLIENTS = "HTTPS, FTPS and admin port clients that trust only the old CA will refuse to connect"
_FORCE = Field("force", "flag", "preview the command with --force")
_FINGERPRINT = Field("fingerprint", "text", "the key's fingerprint, SHA256:...", required=True)

Preview = Callable[[Call], Awaitable[Impact]]


class ImpactApi:
    """The previews that `--dry-run`, confirmation prompts and the panel show. `facts` describes the members."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, facts: Callable[[], Facts]) -> None:
        self._machine, self._epoch, self._facts = state.machine, epoch, facts

    def operations(self) -> list[Operation]:
        """Returns the operations."""
        def route(command: str, role: str, preview: Preview, *query: Field, managers: bool = False) -> Operation:
            return Operation("GET", f"{V1}/impact/{command.replace(' ', '-')}",
                             f"Preview the effects of `raftmft {command}`, without changing anything",
                             partial(self._answer, preview), SHAPE, role, query=query, managers=managers)

        def name_of(kind: str) -> Field:
            return Field("name", "text", f"the {kind}'s name", required=True)

        return [
            route("user remove", OPERATOR, self._user_remove, name_of(USER), managers=True),
            route("user disable", OPERATOR, self._user_disable, name_of(USER), managers=True),
            route("user key remove", OPERATOR, self._key_remove, name_of(USER), _FINGERPRINT, managers=True),
            route("user api-key revoke", OPERATOR, self._api_key_revoke, name_of(USER), KEY_ID, managers=True),
            route("link revoke", OPERATOR, self._link_revoke, LINK_ID, managers=True),
            route("user-ca remove", OPERATOR, partial(self._by_name, access.authority_removal),
                  name_of("certificate authority")),
            route("ftp client-ca remove", ADMIN, partial(self._by_name, access.client_ca_removal),
                  Field("name", "text", "the CA's SHA-256 fingerprint", required=True)),
            route("group remove", OPERATOR, self._group_remove, name_of(GROUP)),
            route("group member remove", OPERATOR, self._member_leave, name_of(GROUP),
                  Field(USER, "text", "the user's name", required=True)),
            route("folder remove", OPERATOR, self._folder_remove, name_of(FOLDER), _FORCE),
            route("folder revoke", OPERATOR, self._revoke, name_of(FOLDER),
                  Field(USER, "text", "the user whose grants are revoked"),
                  Field(GROUP, "text", "instead of user: the group whose grants are revoked"),
                  Field("at", "text", "only the grants at this mount point"),
                  Field("path", "text", "only the grant for this path inside the folder")),
            route("directory remove", ADMIN, partial(self._by_name, access.directory_removal),
                  name_of("LDAP directory")),
            route("ban add", OPERATOR, self._ban, Field("network", "text", "an address or network", required=True),
                  _FORCE),
            route("rule remove", ADMIN, self._rule_remove, name_of("rule")),
            route("connection remove", ADMIN, self._connection_remove, name_of("connection")),
            route("event drop", ADMIN, self._event_drop, Field("id", "whole", "the event's id", low=1),
                  Field("rule", "text", "instead of id: select all failed events of this rule"),
                  Field("waiting", "flag", "with rule: also select its waiting events")),
            route("inspection drop", ADMIN, self._inspection_drop,
                  Field("id", "whole", "the pending file's id", required=True, low=1)),
            route("retention set", ADMIN, partial(self._retention_set, {}), TREE, *POLICY_TERMS),
            route("retention remove", ADMIN, partial(self._retention_set, OFF), TREE),
            route("hold release", ADMIN, self._hold_release, name_of("legal hold")),
            route("file restore", OPERATOR, self._restore, Field("path", "text", "the file's path", required=True),
                  Field("to", "text", "restore to this path instead of the original one"),
                  Field("overwrite", "flag", "preview the command with --overwrite")),
            route("member remove", ADMIN, self._member_remove, name_of("member"), _FORCE),
            route("member set-mode", OPERATOR, self._member_mode, name_of("member"),
                  Field("mode", "text", "the new mode", required=True)),
            route("cert revoke", ADMIN, self._cert_revoke,
                  Field("which", "text", "a certificate's fingerprint, or a member's name", required=True)),
            route("ca rotate", ADMIN, self._ca_rotate,
                  Field("overlap_s", "whole", "seconds until clients see the new CA")),
            route("ca finish", ADMIN, self._ca_finish),
            route("config set", ADMIN, self._config_set, Field("key", "text", "the option's key", required=True),
                  Field("value", "text", "the new value; omit it for the default")),
            route("hostkey remove", ADMIN, self._host_key_remove, _FINGERPRINT),
            route("hostkey rotate", ADMIN, self._host_key_rotate,
                  Field("now", "flag", "preview the command with --now"),
                  Field("overlap_s", "whole", "seconds until the new keys are used")),
            route("hostkey import", ADMIN, self._host_key_import,
                  Field("type", "text", "the new key's type, like ssh-ed25519", required=True)),
            route("admin remove", ADMIN, partial(self._keeper_remove, ""), name_of("administrator")),
            route("admin-token revoke", ADMIN, partial(self._keeper_remove, TOKEN), name_of("token")),
        ]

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

    # --- users, groups and folders -------------------------------------------------------------------------------
    async def _user_remove(self, call: Call) -> Impact:
        name = self._user(call).name
        return await self._with_rules(await self._scan(data.user_removal, name), USER, name, call)

    async def _user_disable(self, call: Call) -> Impact:
        user = self._user(call)
        is_manager = self._machine.managers.part_of(call.actor) is not None
        return await self._scan(access.user_disabling, user.name, user.uid, is_manager)

    async def _key_remove(self, call: Call) -> Impact:
        return access.key_removal(self._machine, self._user(call).name, call.query["fingerprint"])

    async def _api_key_revoke(self, call: Call) -> Impact:
        user, key = self._user(call), self._machine.api_keys.get(call.query["id"])
        if key is None or key.user != user.name:
            raise Rejected(Code.NOT_FOUND, "the user has no API key with this id; see raftmft user api-key list")
        return await self._scan(access.api_key_revocation, key)

    async def _link_revoke(self, call: Call) -> Impact:
        return await self._scan(access.link_revocation, visible_link(self._machine, call.query["id"], call.actor))

    async def _group_remove(self, call: Call) -> Impact:
        name = composed(call.query["name"])
        return await self._with_rules(await self._scan(access.group_removal, name), GROUP, name, call)

    async def _member_leave(self, call: Call) -> Impact:
        group = composed(call.query["name"])
        return await self._scan(access.membership_removal, group, self._known_as(USER, call.query[USER]))

    async def _folder_remove(self, call: Call) -> Impact:
        name = composed(call.query["name"])
        restorable = await read_view(self._machine.path, lambda view: sum(
            view.fs.namespace.gate.restorable_count(tree)
            for tree, in view.catalog.rows("SELECT id FROM folders WHERE name = ?", name)))
        impact = await self._scan(data.folder_removal, name, call.query.get("force", False), restorable)
        return await self._with_rules(impact, FOLDER, name, call)

    async def _revoke(self, call: Call) -> Impact:
        query = call.query
        if (USER in query) == (GROUP in query):
            raise BadRequest("give either a user or a group")
        kind = USER if USER in query else GROUP
        at, path = (tidy_path(query[part]) if part in query else None for part in ("at", "path"))
        return await self._scan(access.revocation, composed(query["name"]), kind, self._known_as(kind, query[kind]),
                                at, path)

    async def _ban(self, call: Call) -> Impact:
        try:
            network = parse_network(network_text(call.query["network"]))
        except ValueError as error:
            raise BadRequest(str(error)) from None
        return await self._scan(access.ban, network, call.query.get("force", False))

    async def _keeper_remove(self, prefix: str, call: Call) -> Impact:
        return access.keeper_removal(self._machine, prefix + call.query["name"])

    def _user(self, call: Call) -> UserRow:
        """Returns the user that the request names. For a manager, users outside its groups do not exist."""
        managers, name = self._machine.managers, self._known_as(USER, call.query["name"])
        row = self._machine.users.get(name)
        if row is None or not managers.has(managers.part_of(call.actor), name):
            raise Rejected(Code.NO_USER, missing(USER, name))
        return row

    def _known_as(self, kind: str, name: str) -> str:
        return name if self._machine.catalog.has(kind, name) else composed(name)

    async def _with_rules(self, impact: Impact, kind: str, name: str, call: Call) -> Impact:
        impact.warnings[:0] = await access.rule_warnings(self._machine, kind, name, call.actor)
        return impact

    # --- rules ---------------------------------------------------------------------------------------------------
    async def _rule_remove(self, call: Call) -> Impact:
        name, inspection = call.query["name"], self._machine.inspection
        data.require_rule(self._machine, name)
        spec, sizes = self._machine.rules.all[name].spec, []
        for position, number in enumerate(inspection.pending.owners(), 1):
            row = inspection.pending.get(number)
            if row is not None and any(rule.name == name for rule in inspection.case_of_pending(row).rules):
                sizes.append(row.size)
            if position % PENDING_FILES_PER_TURN == 0:
                await trio.lowlevel.checkpoint()
        return await self._scan(data.rule_removal, name, spec["on"], spec["enabled"], Amount(len(sizes), sum(sizes)))

    async def _connection_remove(self, call: Call) -> Impact:
        return data.connection_removal(self._machine, composed(call.query["name"]))

    async def _event_drop(self, call: Call) -> Impact:
        number, rule = call.query.get("id"), call.query.get("rule")
        if (number is None) == (rule is None):
            raise BadRequest("give either an event's id or a rule")
        if rule is not None:
            data.require_rule(self._machine, rule)
        elif self._machine.events.get(call.query["id"]) is None:
            raise Rejected(Code.NOT_FOUND, missing("event", str(number)))
        return await self._scan(data.event_drop, number, rule, call.query.get("waiting", False))

    async def _inspection_drop(self, call: Call) -> Impact:
        return data.pending_file_drop(self._machine, call.query["id"])

    # --- retention -----------------------------------------------------------------------------------------------
    async def _retention_set(self, terms: dict[str, Any], call: Call) -> Impact:
        await self._epoch.barrier(timed=True)
        command = RetentionSet(**terms, **call.query)
        for where in filter(None, (command.path, command.archive)):
            tree, _, names = self._machine.browser.locate(where)
            if names:
                raise BadRequest(f"give a whole folder or home, like {tree}")
        return await self._scan(retention.policy_change, command, self._machine.now_ms)

    async def _hold_release(self, call: Call) -> Impact:
        await self._epoch.barrier(timed=True)
        return await self._scan(retention.hold_release, call.query["name"], self._machine.now_ms,
                                self._machine.audit_expiry.period_s)

    async def _restore(self, call: Call) -> Impact:
        if not call.query.get("overwrite"):
            return Impact()
        return retention.overwriting_restore(self._machine, call.query.get("to") or call.query["path"])

    # --- the cluster ---------------------------------------------------------------------------------------------
    async def _member_remove(self, call: Call) -> Impact:
        facts = self._facts()
        return cluster.member_removal(facts, _member(facts, call.query["name"]), self._stored(),
                                      call.query.get("force", False))

    async def _member_mode(self, call: Call) -> Impact:
        facts = self._facts()
        member = _member(facts, call.query["name"])
        return cluster.witness_change(facts, member, self._stored()) if call.query["mode"] == "witness" else Impact()

    async def _cert_revoke(self, call: Call) -> Impact:
        facts, which = self._facts(), call.query["which"]
        owners = [row.member for row in self._machine.certificates.list()
                  if len(which) >= 16 and row.fingerprint.startswith(which)]
        return cluster.member_removal(facts, _member(facts, owners[0] if owners else which), self._stored(), True)

    async def _ca_rotate(self, call: Call) -> Impact:
        when = "immediately" if call.query.get("overlap_s") == 0 else "when the overlap ends"
        return Impact(lines=["Invalidates all unused join tokens."], warnings=[f"{_CA_CLIENTS} {when}."])

    async def _ca_finish(self, _: Call) -> Impact:
        has_overlap = any(row.until_ms > now_ms() for row in self._machine.authorities.rows()[1:])
        return Impact(warnings=[f"{_CA_CLIENTS} immediately."] if has_overlap else [])

    async def _config_set(self, call: Call) -> Impact:
        """Only two options delete data. An invalid value is refused when it is set."""
        if call.query["key"] == DELETE_AFTER_KEY:
            await self._epoch.barrier(timed=True)
            with suppress(ValueError):
                period_s = OPTIONS[DELETE_AFTER_KEY].parse(respelt(DELETE_AFTER_KEY, call.query.get("value") or "0"))
                return await self._scan(history.period_change, period_s, self._machine.audit_expiry.period_s,
                                        self._machine.now_ms)
        if call.query["key"] == "replicas":
            with suppress(ValueError):
                value = call.query.get("value") or str(self._machine.settings.first_replicas)
                return cluster.replicas_change(self._facts(), OPTIONS["replicas"].parse(value), self._stored())
        return Impact()

    async def _host_key_remove(self, call: Call) -> Impact:
        return cluster.host_key_removal(self._machine.host_keys.list(), call.query["fingerprint"])

    async def _host_key_rotate(self, call: Call) -> Impact:
        ends_overlap = call.query.get("now", False)
        if not ends_overlap and call.query.get("overlap_s") != 0:
            return Impact()
        return cluster.host_key_replacement(self._machine.host_keys.list(), None, ends_overlap)

    async def _host_key_import(self, call: Call) -> Impact:
        return cluster.host_key_replacement(self._machine.host_keys.list(), call.query["type"], False)

    def _stored(self) -> Amount:
        return Amount(*self._machine.catalog.totals())


def _member(facts: Facts, name: str) -> MemberRow:
    for member in facts.members:
        if name in (member.name, member.id):
            return member
    raise Rejected(Code.NOT_FOUND, f"there is no member {name[:64]!r}; see raftmft member list")
