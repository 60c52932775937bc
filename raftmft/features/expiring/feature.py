"""Declares the list of what expires soon.

The status and the metrics use the result of this node's last complete search, so they cost nothing. A search runs in
the background, and whenever an administrator asks for the whole list.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Any

import trio

from raftmft.core.audit.formats import iso
from raftmft.core.identity.access.catalog import missing
from raftmft.core.identity.access.fields import USER
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.identity.managers import Managers
from raftmft.core.outcome import Code
from raftmft.core.validity import DAY_MS, SOON_MS
from raftmft.features.accounts.expiries import ADMINISTRATOR, find_of_users
from raftmft.features.base import Feature, Node
from raftmft.features.expiring.cluster import ClusterCertificates
from raftmft.node.api.attention import AttentionEntry, count_of
from raftmft.node.api.expiries import Expiry, ExpirySearch
from raftmft.node.api.fields import Field, limit_field, sort_fields, validating
from raftmft.node.api.large_json import large_response
from raftmft.node.api.operations import ADMIN, V1, ApiOperation, Call
from raftmft.node.config.view import ConfigView, read_view
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.node.runtime.tasks import Task
from raftmft.text.amounts import duration_of
from raftmft.text.display import counted

FIRST_AFTER_S = 5.0
EVERY_S = 300.0
SLOW_WORK_S = 0.7
"""A request begins no slow work after this time. The background search does the rest."""
MAX_DAYS = 36_500
_ITEM = {
    "kind": str,
    "owner": str,
    "name": str,
    "what": str,
    "expires": str,
    "expired": bool,
    "urgent": bool,
    "fix": str,
    "command": str,
}


class ExpiringFeature(Feature):
    """Asks all features for their items."""

    panel = "expiring"
    gauges = {"expiring": "Accounts, keys and certificates whose expiry needs attention; see raftmft expiring"}

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self._cluster = ClusterCertificates(node)
        self._urgent: list[Expiry] = []
        self._searched_s = 0.0
        self._pause_s = FIRST_AFTER_S

    def tasks(self) -> list[Task]:
        return [Task("expiry-warnings", lambda: self._search_all(self._new_search(SOON_MS)), self._pause)]

    def operations(self) -> list[ApiOperation]:
        query = (
            Field("within", "text", "how far to look ahead, like 90d; default: 30d", most=64),
            Field("user", "text", "list only this user's items"),
            Field("contains", "text", "only items with this text in their owner, name or description"),
            limit_field("items"),
            *sort_fields(["expires"]),
        )
        return [
            ApiOperation(
                "GET",
                f"{V1}/expiring",
                "List what expires soon, or has expired in the last 30 days",
                self._list,
                {"items": [_ITEM], "unchecked": [str]},
                query=query,
                managers=True,
            )
        ]

    async def find_expiries(self, search: ExpirySearch) -> None:
        await self._cluster.find(search)

    def urgent(self) -> list[Expiry]:
        """Returns the items of which the status warns."""
        return self._urgent

    def attention(self, now_ms: int) -> Iterator[AttentionEntry]:
        if self._urgent:
            first = self._urgent[0]
            others = len(self._urgent) - 1
            owner = f"{first.owner} {first.name}".strip()
            text = (
                f"The {first.what} ({owner}) {'expires' if now_ms < first.end_ms else 'expired'} on "
                f"{iso(first.end_ms)[:10]}."
            )
            more = f" {counted(others, 'more item needs', 'more items need')} renewal." if others else ""
            yield AttentionEntry("expiring", others + 1, text + more, "raftmft expiring")

    def measure(self, status: Mapping[str, Any]) -> Mapping[str, float]:
        return {"expiring": count_of(status, "expiring")}

    async def _pause(self) -> None:
        await trio.sleep(self._pause_s)
        self._pause_s = EVERY_S

    def _new_search(self, within_ms: int) -> ExpirySearch:
        now = now_ms()
        return ExpirySearch(
            self._machine.path, now, now + max(within_ms, SOON_MS), has_https_port=bool(self._node.ports.urls())
        )

    async def _search_all(self, search: ExpirySearch) -> None:
        began_s = trio.current_time()
        for feature in self._node.features.all():
            await feature.find_expiries(search)
        if began_s >= self._searched_s:
            self._searched_s = began_s
            self._urgent = sorted((item for item in search.items if item.is_urgent(search.now_ms)), key=_order)

    async def _list(self, call: Call) -> Any:
        with validating():
            within_ms = 1000 * duration_of(call.query.get("within", "30d"))
        if within_ms > MAX_DAYS * DAY_MS:
            raise BadRequest(f"within is too long; give at most {MAX_DAYS}d")
        await self._node.epoch.barrier()
        managers = self._machine.managers
        users = self._machine.users
        search = self._new_search(within_ms)
        part = managers.part_of(call.actor)
        given = call.query.get("user", "")
        user = given if users.get(given) else composed(given)
        if user and not (users.get(user) and managers.has(part, user)):
            raise Rejected(Code.NO_USER, missing(USER, user))
        if user or part is not None:
            await find_of_users(search, user)
        else:
            search.deadline_s = trio.current_time() + SLOW_WORK_S
            await self._search_all(search)

        items = [
            item
            for item in search.items
            if item.end_ms <= search.now_ms + within_ms and (item.owner != ADMINISTRATOR or call.caller.role == ADMIN)
        ]
        page = await read_view(
            search.path,
            lambda view: [
                _described(item, search.now_ms) for item in _page(view, items, None if user else part, call.query)
            ],
        )
        return await large_response({"items": page, "unchecked": search.unchecked})


def _page(view: ConfigView, items: list[Expiry], part: set[str] | None, query: Mapping[str, Any]) -> Iterator[Expiry]:
    """Returns the items that the query selects. A manager's users are checked only until the page is full."""
    if text := composed(query.get("contains", "")).strip().lower():
        items = [item for item in items if text in f"{item.owner} {item.name} {item.what}".lower()]
    ordered = iter(sorted(items, key=_order, reverse=query.get("sort", "").startswith("-")))
    if part is not None:
        managers = Managers(view.context.state, view.context.settings, view.catalog)
        members = {name for group in part for name in view.catalog.members(group)}
        ordered = (item for item in ordered if item.name in members and managers.has(part, item.name))
    return islice(islice(ordered, min(query.get("offset", 0), len(items)), None), query.get("limit"))


def _order(item: Expiry) -> tuple[int, str, str]:
    return item.end_ms, item.name, item.what


def _described(item: Expiry, time_ms: int) -> dict[str, Any]:
    return {
        "kind": item.kind,
        "owner": item.owner,
        "name": item.name,
        "what": item.what,
        "expires": iso(item.end_ms),
        "expired": item.end_ms <= time_ms,
        "urgent": item.is_urgent(time_ms),
        "fix": item.fix,
        "command": item.command,
    }
