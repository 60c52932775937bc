"""Admin API operations for users and their public keys."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from itertools import islice
from typing import Any

import trio

from raftmft.core import commands as c
from raftmft.core.audit.formats import iso, iso_or_none
from raftmft.core.identity.access import fields as terms
from raftmft.core.identity.access.catalog import COLUMNS
from raftmft.core.identity.credentials.key_restrictions import with_limits
from raftmft.core.identity.credentials.public_keys import described
from raftmft.core.identity.credentials.saslprep import composed, login_name
from raftmft.core.identity.last_use import unused_since
from raftmft.core.identity.managers import Managers
from raftmft.core.identity.restored_trees import lineage_of
from raftmft.core.identity.users import MAX_SESSIONS, ORDERS, KeyRow, UserRow, search_users
from raftmft.core.names import user_name_problem
from raftmft.core.outcome import Code
from raftmft.features.accounts import group_policies, name_references
from raftmft.features.accounts.api.effective import EFFECTIVE, effective
from raftmft.features.accounts.api.invitations import PENDING, pending_invitation
from raftmft.features.accounts.api.terms import body_of, shape_of, tidied
from raftmft.features.accounts.grant_checks import check_request
from raftmft.features.accounts.impact import dependents_of
from raftmft.features.accounts.login_check.verdicts import login_problem
from raftmft.features.accounts.missing_directories import complete
from raftmft.features.accounts.protocol_checks import (
    changed_address_warnings,
    new_user_warnings,
    shared_address_warnings,
)
from raftmft.features.accounts.remaining_access import REMAINING, after_reset, after_revocation
from raftmft.features.accounts.removals import trash_after_removal
from raftmft.features.audit.access import account_state
from raftmft.features.base import FeatureKinds
from raftmft.node.api.fields import Field, limit_field, sort_fields, validating
from raftmft.node.api.large_json import listing
from raftmft.node.api.operations import OPERATOR, V1, ApiOperation, Call
from raftmft.node.auth.logins import hash_password
from raftmft.node.auth.new_passwords import MAX_PASSWORD_BYTES, password_problem
from raftmft.node.config.plans import run_plan
from raftmft.node.config.view import ConfigView, read_view
from raftmft.node.consequences.gate import ChangeGate
from raftmft.node.host.clock import now_ms
from raftmft.node.keys.publickeys import read_public_key, read_public_keys
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.text.addresses import networks_text

HASHING = 2
MAX_UNUSED_S = 100 * 366 * 86_400
KEY = {"fingerprint": str, "key": str, "from": [str], "expires": (str, None), "type": str, "bits": int, "comment": str}
USER = {
    "name": str,
    "uid": int,
    **shape_of(terms.USER),
    "login_problem": (str, None),
    "has_password": bool,
    "password_changed": (str, None),
    "password_expires": (str, None),
    "password_expired": bool,
    "has_totp": bool,
    "files": int,
    "used_bytes": int,
    "partial_bytes": int,
    "has_home": bool,
    "shared_folders": [str],
    "former_names": [str],
    "sessions": int,
    "keys": [KEY],
    "state": str,
    "last_login": (str, None),
    "last_address": (str, None),
    "invitation": (PENDING, None),
    "invited": bool,
    "must_enroll": bool,
    "recovery_codes": int,
}
CHANGED = {"remaining_access?": REMAINING, "warnings?": [str]}
REVOKED = {
    "sessions": [int],
    "keys": [str],
    "api_keys": [str],
    "links": [int],
    "remaining_access": REMAINING,
    "warnings": [str],
}
_NAME = Field("name", "text", "the user's name")
_FIELDS = {field.name: field for field in body_of(terms.USER)}
_EXTENDED = body_of(terms.USER, (*COLUMNS, "keys", "directory", terms.DIRECTORY_ID))
"""The fields that UserAdd and UserSet lack. A request with one of them becomes a configuration change."""
_LIMITS = (
    Field("password", "text", "the password; an empty string means no password", most=MAX_PASSWORD_BYTES),
    _FIELDS["quota_bytes"],
    _FIELDS["read_only"],
    replace(_FIELDS["max_sessions"], high=MAX_SESSIONS),  # the bound of UserAdd and UserSet
    *_EXTENDED,
)


class UsersApi:
    """The operations behind `raftmft user`. A manager can use them for the users in its groups."""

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
        self._state = state
        self._epoch = epoch
        self._hashing = trio.CapacityLimiter(HASHING)

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        users = f"{V1}/users"
        one = f"{V1}/users/{{name}}"
        keys = _FIELDS["keys"]
        enabled = _FIELDS["enabled"]
        line = Field("key", "text", "an OpenSSH public key line", required=True, most=1 << 14)
        limits = (
            Field(
                "from",
                "text",
                "the networks from which the key is accepted, like 192.0.2.0/24,!192.0.2.7; default: all",
            ),
            Field("expires", "time", "when the key expires; default: never"),
        )
        fingerprint = Field("fingerprint", "text", "the key's fingerprint, SHA256:...", required=True)
        name = Field("name", "text", "the new user's name", required=True)
        return [
            ApiOperation(
                "GET",
                users,
                "List the users, sorted by name",
                self._list,
                {"users": [USER]},
                managers=True,
                query=(
                    Field("contains", "text", "only users with this text in their name, display name or email address"),
                    Field("after", "text", "only users after this name"),
                    limit_field("users"),
                    Field(
                        "unused_s",
                        "whole",
                        "only users who have existed but were not used for this many seconds",
                        low=1,
                        high=MAX_UNUSED_S,
                    ),
                    *sort_fields(ORDERS),
                ),
            ),
            ApiOperation(
                "POST",
                users,
                "Add a user",
                self._add,
                {"uid": int, **group_policies.SHAPE},
                OPERATOR,
                body=(name, keys, *_LIMITS),
                managers=True,
            ),
            ApiOperation("GET", one, "Show a user", self._show, USER, where=(_NAME,), managers=True),
            ApiOperation(
                "GET",
                f"{one}/effective",
                "Show a user's effective rights and limits, and where each comes from",
                self._effective,
                EFFECTIVE,
                where=(_NAME,),
                managers=True,
                query=(Field("path", "text", "only the rights at this path, as the user sees it"),),
            ),
            ApiOperation(
                "PATCH",
                one,
                "Change the given fields of a user",
                self._set,
                CHANGED,
                OPERATOR,
                (_NAME,),
                body=(enabled, *_LIMITS),
                managers=True,
            ),
            ApiOperation(
                "POST",
                f"{one}/revoke",
                "End a user's sessions and sign-ins, and delete the password and all keys and links",
                self._revoke,
                REVOKED,
                OPERATOR,
                (_NAME,),
                managers=True,
                body=(
                    Field("password", "text", "a new password; default: none", most=MAX_PASSWORD_BYTES),
                    Field("remove_password", "flag", "remove the password, which is the default"),
                ),
            ),
            ApiOperation(
                "DELETE",
                one,
                "Remove a user, and move its files to the trash",
                self._remove,
                {"sessions": [int], "warnings": [str], "trash": [str]},
                OPERATOR,
                (_NAME,),
                managers=True,
            ),
            ApiOperation(
                "GET",
                f"{one}/keys",
                "List a user's public keys",
                self._list_keys,
                {"keys": [KEY]},
                where=(_NAME,),
                managers=True,
            ),
            ApiOperation(
                "POST",
                f"{one}/keys",
                "Add a public key to a user",
                self._add_key,
                {"fingerprint": str},
                OPERATOR,
                (_NAME,),
                body=(line, *limits),
                managers=True,
            ),
            ApiOperation(
                "DELETE",
                f"{one}/keys",
                "Remove a public key from a user",
                self._remove_key,
                {},
                OPERATOR,
                (_NAME,),
                query=(fingerprint,),
                managers=True,
            ),
        ]

    async def _list(self, call: Call) -> Any:
        await self._epoch.barrier()
        machine = self._state.machine
        part = machine.managers.part_of(call.actor)
        unused_s = call.query.pop("unused_s", 0)
        is_filtered = part is not None or unused_s
        first, most = (call.query.pop("offset", 0), call.query.pop("limit", None)) if is_filtered else (0, None)

        def search(view: ConfigView) -> list[str]:
            names = search_users(view.db, **call.query)
            if unused_s:
                unused = unused_since(view.db, now_ms() - 1000 * unused_s)
                names = [name for name in names if name in unused]
            if part is None:
                return names[first:][:most]
            theirs = {name for group in part for name in view.catalog.members(group)}
            managers = Managers(view.context.state, view.context.settings, view.catalog)
            managed = (name for name in names if name in theirs and managers.has(part, name))
            return list(islice(islice(managed, first, None), most))

        def describe(name: str) -> dict[str, Any] | None:
            row = machine.users.get(name)
            return self._user(row) if row is not None and machine.managers.has(part, name) else None

        return await listing("users", await read_view(machine.path, search), describe)

    def _is_seen(self, part: set[str] | None, name: str) -> bool:
        return self._state.machine.catalog.has(terms.USER, name) and self._state.machine.managers.has(part, name)

    async def _effective(self, call: Call) -> Any:
        return effective(self._state.machine, (await self._show(call))["name"], call.query.get("path"))

    async def _show(self, call: Call) -> Any:
        await self._epoch.barrier()
        row = self._state.machine.users.get(await self._known_as(call))
        if row is None or not self._is_seen(self._state.machine.managers.part_of(call.actor), row.name):
            raise Rejected(Code.NO_USER, f"there is no user '{call.path['name'][:64]}'; see raftmft user list")
        return self._user(row)

    async def _add(self, call: Call) -> Any:
        body = call.body
        name = _new_name(call.body["name"])
        machine = self._state.machine
        if (part := machine.managers.part_of(call.actor)) is not None and not body.get("groups"):
            body["groups"] = list(part) if len(part) == 1 else []
        await self._epoch.barrier()
        checked = tidied(terms.USER, {field: body[field] for field in (terms.EMAIL, "grants") if field in body})
        warnings = await name_references.check_new_user(machine, call.actor, name, checked)
        warnings += await self._check_grants("add", name, call)
        if await self._arranged("add", name, call):
            uid = getattr(machine.users.get(name), "uid", 0)
            warnings += new_user_warnings(machine, name, has_https_port=self._has_https_port())
            warnings += shared_address_warnings(machine, name)
            warnings += await complete(machine, self._epoch, terms.USER, [name]) if body.get("groups") else []
        else:
            uid = await self._add_with_columns(name, call)
        warnings += (await group_policies.warnings_for(machine, users=[name])).get("warnings", [])
        return {"uid": uid, "warnings": warnings} if warnings else {"uid": uid}

    async def _add_with_columns(self, name: str, call: Call) -> int:
        """Adds a user who has none of _EXTENDED, and returns the uid."""
        body = call.body
        added = await self._epoch.value(
            c.UserAdd(
                name,
                await self._hash(name, body),
                _key_lines(body.get("keys", ())),
                body.get("quota_bytes", 0),
                body.get("max_sessions", 0),
                body.get("read_only", False),
                call.actor,
            )
        )
        return int(added["uid"])

    async def _set(self, call: Call) -> Any:
        body = call.body
        if not body:
            raise BadRequest(
                "nothing to set; give at least one of password, quota_bytes, max_sessions, read_only, enabled"
            )
        name = await self._known_as(call)
        machine = self._state.machine
        if terms.EMAIL in body and (part := machine.managers.part_of(call.actor)) is not None:
            await self._show(call)  # a user outside the part does not exist for the manager
            name_references.check_address(machine, part, tidied(terms.USER, body)[terms.EMAIL], name)
        warnings = await self._check_grants("set", name, call)
        value = (
            {}
            if await self._arranged("set", name, call)
            else await self._epoch.value(
                c.UserSet(
                    name,
                    await self._hash(name, body),
                    body.get("quota_bytes"),
                    body.get("max_sessions"),
                    body.get("read_only"),
                    body.get("enabled"),
                    call.actor,
                )
            )
        )
        if "password" in body:
            value = value | after_reset(machine, name)
        warnings += changed_address_warnings(machine, name) if terms.EMAIL in body else []
        warnings += await complete(machine, self._epoch, terms.USER, [name]) if body.get("groups") else []
        if group_policies.tightens(body):
            warnings += (await group_policies.warnings_for(machine, users=[name])).get("warnings", [])
        return value | {"warnings": [*value.get("warnings", ()), *warnings]} if warnings else value

    async def _revoke(self, call: Call) -> Any:
        body = call.body
        name = await self._known_as(call)
        if body.get("password") == "":
            raise BadRequest("password is empty; omit it to remove the password")
        if "password" in body and body.get("remove_password"):
            raise BadRequest("either set a new password or remove the password, not both")
        command = c.UserRevoke(name, await self._hash(name, body) or "", call.actor)
        value = await self._epoch.value(command)
        return value | after_revocation(self._state.machine, name)

    async def _check_grants(self, verb: str, name: str, call: Call) -> list[str]:
        given = {key: call.body[key] for key in ("groups", terms.START_DIRECTORY) if key in call.body}
        change = terms.Change(verb, terms.USER, name, tidied(terms.USER, given))
        return await check_request(self._state.machine, self._epoch, [change])

    async def _arranged(self, verb: str, name: str, call: Call) -> bool:
        """Applies the request as a configuration change if it has a field in _EXTENDED. Returns whether it did."""
        if not any(field.name in call.body for field in _EXTENDED):
            return False
        fields = tidied(terms.USER, call.body)
        if "password" in call.body:
            fields["password_hash"] = await self._hash(name, call.body)
        gate = ChangeGate(self._state.machine, self._epoch, call.confirmation)
        await gate.arrange([terms.Change(verb, terms.USER, name, fields)])
        return True

    async def _remove(self, call: Call) -> Any:
        name = await self._known_as(call)
        machine = self._state.machine
        remaining = await name_references.remaining_after_removal(machine, call.actor, name)
        removal = terms.Change("remove", terms.USER, name, {"force": True})
        lineage = lineage_of(machine.catalog, terms.USER, name)
        sessions = await run_plan(self._epoch, machine, [removal], call.actor)  # a large home is emptied in steps
        dependents = await dependents_of(machine, self._features, terms.USER, name, call.actor)
        return {
            "sessions": sessions,
            "warnings": dependents + remaining,
            "trash": trash_after_removal(machine, lineage),
        }

    async def _list_keys(self, call: Call) -> Any:
        return {"keys": (await self._show(call))["keys"]}

    async def _add_key(self, call: Call) -> Any:
        body = call.body
        sources = networks_text(body["from"]) if "from" in body else None
        if sources == "":
            raise BadRequest("from is empty; give networks like 192.0.2.0/24, or omit it to allow all addresses")
        line = with_limits(key_line(body["key"]), sources, body.get("expires"))
        return await self._epoch.value(c.UserKeyAdd(await self._known_as(call), line, call.actor))

    async def _remove_key(self, call: Call) -> Any:
        return await self._epoch.value(
            c.UserKeyRemove(await self._known_as(call), call.query["fingerprint"], call.actor)
        )

    async def _known_as(self, call: Call) -> str:
        """Returns the requested user's stored name. New names are normalized, but older ones may not be."""
        name = str(call.path["name"])
        if (usual := composed(name)) == name:
            return name
        await self._epoch.barrier()
        return usual if self._state.machine.users.get(name) is None else name

    def _user(self, row: UserRow) -> dict[str, Any]:
        machine = self._state.machine
        fields = machine.catalog.show(terms.USER, row.name) or {}
        del fields["password_hash"]
        last = machine.sessions.last_login(row.uid)
        password = machine.password_ages.of(row.name)
        profile = machine.profiles.peek(row.name)
        trees = {rule.mount.folder for rule in profile.view.rules.values() if rule.rights} if profile else set()
        return {
            "name": row.name,
            "uid": row.uid,
            **fields,
            "has_password": bool(row.password_hash),
            "password_changed": password and iso_or_none(password.age.changed_ms),
            "password_expires": password and iso_or_none(password.expires_ms(now_ms())),
            "password_expired": password is not None and password.is_expired,
            "has_totp": machine.totp.get(row.name) is not None,
            "files": row.files,
            "used_bytes": row.used_bytes,
            "partial_bytes": row.partial_bytes,
            "has_home": "" in trees,
            "shared_folders": sorted(trees - {""}),
            "sessions": machine.sessions.count_of(row.uid),
            "keys": [described_key(key) for key in machine.users.keys(row.name)],
            "state": account_state(row.enabled, fields.get("expires"), now_ms()),
            "former_names": [one.name for one in machine.users.names.former(row.name)],
            "last_login": last and iso(last.time_ms),
            "last_address": last and last.address,
            "invited": machine.password_tokens.is_invited(row),
            "invitation": pending_invitation(machine, row.uid),
            "must_enroll": machine.totp.is_outstanding(row.name),
            "login_problem": login_problem(machine, row, now_ms(), has_https_port=self._has_https_port),
            "recovery_codes": machine.totp.recovery.count(row.uid),
        }

    async def _hash(self, name: str, body: dict[str, Any]) -> str | None:
        password: str | None = body.get("password")
        if not password:
            return password
        await self._epoch.barrier()
        if problem := password_problem(self._state.machine.options, name, password):
            raise BadRequest(problem)
        return await trio.to_thread.run_sync(hash_password, password, limiter=self._hashing)


def key_line(text: str) -> str:
    """Converts a public key in any supported format to an OpenSSH line. Raises BadRequest unless it is one key."""
    with validating():
        return read_public_key(text)


def _key_lines(texts: Iterable[str]) -> tuple[str, ...]:
    """Like `key_line`, for several texts, each of which may contain several keys."""
    with validating():
        return tuple(line for text in texts for line in read_public_keys(text))


def _new_name(name: str) -> str:
    """Returns the normalized name. Raises Rejected if it could not be used to log in."""
    if user_name_problem(name) is not None:
        return name  # the state machine rejects it
    try:
        return login_name(name)
    except ValueError as error:
        raise Rejected(Code.BAD_NAME, str(error)) from None


def described_key(key: KeyRow) -> dict[str, Any]:
    """Returns a key in the shape KEY."""
    kind, bits, comment = described(key.line)
    return {
        "fingerprint": key.fingerprint,
        "key": key.line,
        "from": list(key.sources),
        "expires": iso_or_none(key.expires_ms),
        "type": kind,
        "bits": bits,
        "comment": comment,
    }
