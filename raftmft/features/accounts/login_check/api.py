"""Admin API operations that explain why users cannot log in. A manager can use them for the users in its groups."""

from __future__ import annotations

import heapq
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

import trio

from raftmft.cluster.walks import Walk
from raftmft.core.audit.formats import iso_or_none
from raftmft.core.identity.credentials.bans import AUTOMATIC_ACTOR, parse_host
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.identity.refusals import MAX_OF_USER, RefusalRow
from raftmft.core.identity.users import UserRow
from raftmft.core.machine.state_machine import Machine
from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.features.accounts.login_check.causes import REFUSAL, described_refusal
from raftmft.features.accounts.login_check.restrictions import ban_fix, login_addresses
from raftmft.features.accounts.login_check.verdicts import FIX, VERDICTS, check, described_fix
from raftmft.node.api.fields import Field, limit_field
from raftmft.node.api.operations import V1, ApiOperation, Call
from raftmft.node.auth.directory.accounts import Directories
from raftmft.node.auth.directory.entries import LdapEntry
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.text.display import clipped

DIRECTORY_LIMIT_S = 5.0
DEFAULT_REFUSALS = 200
MAX_REFUSALS = 1000
BAN = {"network": str, "until": (str, None), "automatic": bool, "has_logged_in": bool, "fix": FIX}
CHECK = {
    "user": str,
    "address": (str, None),
    **VERDICTS,
    "refusals": [REFUSAL],
    "refusals_recorded": bool,
    "bans": [BAN],
}


class LoginCheckApi:
    """The operations behind `raftmft user show` and `user refusals`. `is_served` says whether a protocol has a port."""

    def __init__(
        self, machine: Machine, epoch: Epoch, directories: Directories, is_served: Callable[[str], Awaitable[bool]]
    ) -> None:
        self._machine = machine
        self._epoch = epoch
        self._directories = directories
        self._is_served = is_served

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        address = Field("address", "text", "the client's IP address; default: unknown", most=64)
        return [
            ApiOperation(
                "GET",
                f"{V1}/users/{{name}}/login-check",
                "Check whether each protocol admits a user",
                self._check,
                CHECK,
                where=(Field("name", "text", "the user's name"),),
                query=(address,),
                managers=True,
            ),
            ApiOperation(
                "GET",
                f"{V1}/refused-logins",
                "List the users' recent refused logins, the latest first",
                self._refusals,
                {"refusals": [REFUSAL], "more": bool},
                managers=True,
                query=(
                    Field("user", "text", "only those of this user"),
                    limit_field("entries", DEFAULT_REFUSALS, MAX_REFUSALS),
                ),
            ),
        ]

    async def _check(self, call: Call) -> Any:
        address = _host(call.query.get("address", ""))
        machine = self._machine
        await self._epoch.barrier()
        name = self._user(call, call.path["name"]).name
        closed = [protocol for protocol in machine.profiles.protocols(name) if not await self._is_served(protocol)]
        entry = await self._entry(name)
        user = self._user(call, name)  # it may have changed during the waits
        refusals = machine.sessions.refusals.of_user(name)
        return {
            "user": name,
            "address": address or None,
            **check(machine, user, now_ms(), address, closed, entry),
            "refusals": self._described(call, refusals),
            "bans": self._bans(user, refusals),
            "refusals_recorded": True,  # the CLI and the panel of 0.6.0 read it
        }

    async def _refusals(self, call: Call) -> Any:
        await self._epoch.barrier()
        machine = self._machine
        limit = call.query.get("limit", DEFAULT_REFUSALS)
        if call.query.get("user"):
            rows = machine.sessions.refusals.of_user(self._user(call, call.query["user"]).name)
        elif (part := machine.managers.part_of(call.actor)) is None:
            rows = machine.sessions.refusals.latest(limit + 1)
        else:
            rows = await self._latest_of(part, limit + 1)
        return {"refusals": self._described(call, rows[:limit]), "more": len(rows) > limit}

    async def _latest_of(self, part: set[str], limit: int) -> list[RefusalRow]:
        refusals = self._machine.sessions.refusals
        seen = set()
        latest: list[tuple[int, RefusalRow]] = []
        async for name in Walk().over(refusals.refused_members(part), MAX_OF_USER):
            if name not in seen and self._machine.managers.has(part, name):
                seen.add(name)
                for row in refusals.of_user(name):
                    (heapq.heappush if len(latest) < limit else heapq.heappushpop)(latest, (row.last_ms, row))
        return [row for _, row in sorted(latest, reverse=True)]

    def _user(self, call: Call, name: str) -> UserRow:
        machine = self._machine
        user = machine.users.get(name) or machine.users.get(composed(name))
        if user is None or not machine.managers.has(machine.managers.part_of(call.actor), user.name):
            raise Rejected(Code.NO_USER, f"there is no user '{clipped(name, 64)}'; see raftmft user list")
        return user

    async def _entry(self, user: str) -> LdapEntry | None:
        """Looks the user up as a login with a key does. No password is tried, so this cannot cause a lockout."""
        if self._directories.owner(user):
            with trio.move_on_after(DIRECTORY_LIMIT_S), suppress(RaftmftError):
                return (await self._directories.authenticate(user, None, "")).entry
        return None

    def _described(self, call: Call, rows: list[RefusalRow]) -> list[dict[str, Any]]:
        is_manager = self._machine.managers.part_of(call.actor) is not None
        return [described_refusal(row, is_for_manager=is_manager) for row in rows]

    def _bans(self, user: UserRow, refusals: list[RefusalRow]) -> list[dict[str, Any]]:
        """A ban's own reason is omitted, because it may name other users."""
        hosts = [
            *((row.address, False) for row in refusals),
            *((host, True) for host in login_addresses(self._machine, user)),
        ]
        bans = {
            ban: has_logged_in
            for host, has_logged_in in hosts
            if (ban := self._machine.bans.match(parse_host(host), now_ms()))
        }
        return [
            {
                "network": ban.network,
                "until": iso_or_none(ban.until_ms),
                "automatic": ban.actor == AUTOMATIC_ACTOR,
                "has_logged_in": has_logged_in,
                "fix": described_fix(ban_fix(ban)),
            }
            for ban, has_logged_in in bans.items()
        ]


def _host(text: str) -> str:
    if not text:
        return ""
    if (host := parse_host(text.strip())) is None:
        raise BadRequest(f"'{text}' is not an IP address; give the client's address, like 192.0.2.7")
    return str(host)
