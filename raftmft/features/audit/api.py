"""Admin API operations that query and verify the audit log."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext, suppress
from typing import Any, Protocol

from raftmft.core.audit.formats import iso as iso
from raftmft.core.audit.log import KIND_CHOICES, MAX_QUERY_RECORDS, AuditLog, rooted, stored_kind
from raftmft.core.audit.packs import Pack, PackUnreadable
from raftmft.core.audit.query import END, AuditQuery, NamePeriod, Record
from raftmft.core.audit.removed import Removed
from raftmft.features.audit.reading import AuditReader
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import V1, ApiOperation, Call
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState

SEARCH_S = 0.5
"""A search that can skip packs continues with further steps for this long."""
_TEXT = (str, None)
RECORD = {
    "index": int,
    "time": str,
    "kind": str,
    "user": _TEXT,
    "path": _TEXT,
    "target": _TEXT,
    "member": _TEXT,
    "address": _TEXT,
    "session": (int, None),
    "size": (int, None),
    "digest": _TEXT,
    "outcome": str,
    "hash": str,
}
SHOWN = {**RECORD, "protocol": _TEXT}
REMOVED = {"removed": ({"records": int, "index": int, "time": str, "notice": str}, None)}
TIMES = (
    Field("since", "time", "only records at or after this time"),
    Field("until", "time", "only records before this time"),
)
ANY_HOLDER = Field("any_holder", "flag", "match `user` as it was recorded, whichever account had that name")
_HOLDERS = {"other_holders": bool}
_FILTERS = (
    Field("user", "text", "only records of this user, also under former names"),
    ANY_HOLDER,
    Field(
        "kind",
        "text",
        "only records of this kind; the panel's word for a kind, such as upload, is accepted too",
        choices=KIND_CHOICES,
    ),
    Field("path", "text", "only records with this path or target, as the user sees it"),
    Field("after", "whole", "only records after this index"),
    Field("before", "whole", "only records before this index"),
    *TIMES,
    Field(
        "limit",
        "whole",
        "the maximum number of records, exceeded only to keep the records of one index together",
        low=1,
        high=MAX_QUERY_RECORDS,
    ),
    Field("newest", "flag", "return the last matching records instead of the first"),
)
_SELECTING = ("user", "any_holder", "kind", "path")


class PackFilter(Protocol):
    """Lets a search skip the packs of the audit log that cannot match."""

    def may_match(self, pack: Pack, wanted: AuditQuery) -> bool:
        """Returns False only if no record of the pack matches."""


OpenPackFilter = Callable[[], AbstractContextManager[PackFilter | None]]


class AuditApi:
    """Reads the audit log. Searching a long log is slow, so it runs in a thread with its own database connection.

    `pack_filter` provides what the transfer index knows about the packs.
    """

    def __init__(
        self, state: ReplicatedState, epoch: Epoch, reader: AuditReader, pack_filter: OpenPackFilter = nullcontext
    ) -> None:
        self._state = state
        self._epoch = epoch
        self._reader = reader
        self._pack_filter = pack_filter

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        after = Field("after", "whole", "only records after this index")
        limit = Field("limit", "whole", "the maximum number of records; default: 1000", low=1, high=MAX_QUERY_RECORDS)
        return [
            ApiOperation(
                "GET",
                f"{V1}/audit",
                "Query the audit log, oldest first",
                self._query,
                {"records": [SHOWN], "more": bool, **_HOLDERS, **REMOVED},
                query=_FILTERS,
            ),
            ApiOperation(
                "GET",
                f"{V1}/audit/search",
                "Search the audit log, newest first; repeat the request until `next` is null",
                self._search,
                {"records": [SHOWN], "next": (int, None), **_HOLDERS, **REMOVED},
                query=(
                    *(field for field in _FILTERS if field.name in ("user", "kind", "since", "until", "limit")),
                    ANY_HOLDER,
                    Field("contains", "text", "only records with this text in path, target, address or digest"),
                    Field("before", "whole", "the value of `next` in the previous response"),
                ),
            ),
            ApiOperation(
                "GET",
                f"{V1}/audit/chain",
                "List audit records in the form that is hashed, with times in milliseconds and member ids",
                self._chain,
                {"through": int, "records": [{**RECORD, "time": int}], "protocols": [_TEXT], **_HOLDERS, **REMOVED},
                query=(after, limit, *TIMES, *(field for field in _FILTERS if field.name in _SELECTING)),
            ),
            ApiOperation(
                "GET",
                f"{V1}/audit/verify",
                "Verify the hash chain of this node's entire audit log",
                self._verify,
                {"ok": bool, "bad_index": (int, None), "count": int, "head": str, **REMOVED},
            ),
            ApiOperation(
                "GET",
                f"{V1}/audit/retention",
                "Show how long audit records are kept, and which were removed",
                self._retention,
                {"delete_after_s": int, "delay": _TEXT, **REMOVED},
            ),
        ]

    async def _query(self, call: Call) -> Any:
        query = _filters(call)
        limit = query.pop("limit", 1000)
        newest = query.pop("newest", False)
        await self._epoch.barrier()
        holders = self._follow_account(query)
        records, more = await self._find(lambda audit, _: audit.page(AuditQuery(**query), limit, newest=newest))
        return {
            "records": self._shown(records),
            "more": more,
            **holders,
            **removal(self._state.machine.audit.removed, query),
        }

    async def _search(self, call: Call) -> Any:
        await self._epoch.barrier()
        query = {**call.query, "kind": stored_kind(call.query.get("kind"))}
        holders = self._follow_account(query)
        records, before = await self._find(lambda audit, skips: search_steps(audit, SEARCH_S * skips, **query))
        return {
            "records": self._shown(records),
            "next": before,
            **holders,
            **removal(self._state.machine.audit.removed, query),
        }

    def _follow_account(self, query: dict[str, Any]) -> dict[str, bool]:
        """Replaces the query's user with periods if a rename has affected it, and returns the answer's _HOLDERS."""
        names = self._state.machine.users.names
        user = query.get("user", "")
        if query.pop("any_holder", False) or (periods := names.selected(user)) == [NamePeriod(user)]:
            return {"other_holders": False}
        query |= {"user": None, "periods": tuple(periods)}
        return {"other_holders": bool(names.omitted(user))}

    async def _find[T](self, work: Callable[[AuditLog, bool], tuple[list[Record], T]]) -> tuple[list[Record], T]:
        """Calls `work` in a thread with the log, and with whether it can skip packs. Adds each record's protocol."""

        def filtered(audit: AuditLog) -> tuple[list[Record], T]:
            with self._pack_filter() as known:
                if known is not None:
                    audit.may_match = known.may_match
                records, continuation = work(audit, known is not None)
            return audit.with_protocols(records), continuation

        return await self._reader.scan(filtered)

    def _shown(self, records: list[dict[str, Any]]) -> list[dict[str, Any]]:
        names = self._state.machine.members.names()
        return [
            {**record, "time": iso(record["time"]), "member": names.get(record["member"], record["member"])}
            for record in records
        ]

    async def _chain(self, call: Call) -> Any:
        await self._epoch.barrier()
        through = self._state.applied
        query = _filters(call)
        limit = query.pop("limit", 1000)
        holders = self._follow_account(query)

        def page(audit: AuditLog, _: bool) -> tuple[list[Record], Removed]:
            preceding = audit.removed  # before the page, which may end in a later transaction
            return audit.page(AuditQuery(**query), limit)[0], preceding

        records, removed = await self._find(page)
        protocols = [record.pop("protocol") for record in records]  # a record has only what its hash covers
        return {
            "through": max(through, removed.at),
            "records": records,
            "protocols": protocols,
            **holders,
            **removal(removed, query),
        }

    async def _retention(self, _: Call) -> Any:
        await self._epoch.barrier()
        expiry = self._state.machine.audit_expiry
        return {
            "delete_after_s": expiry.period_s,
            "delay": expiry.due()[1] or None,
            **removal(self._state.machine.audit.removed, {}),
        }

    async def _verify(self, _: Call) -> Any:
        await self._epoch.barrier()
        return await self._reader.scan(_verdict)


def removal(removed: Removed, query: dict[str, Any]) -> dict[str, Any]:
    """Returns the part REMOVED of an answer. Its value is None unless the query's range includes removed records."""
    return {"removed": removed.shown() if removed.affects(query.get("after", 0), query.get("since", 0)) else None}


def search_steps(
    audit: AuditLog, duration_s: float, *, before: int = END, limit: int = 100, **filters: Any
) -> tuple[list[Record], int | None]:
    """Like `AuditLog.search`, but runs further steps until `limit` records are found or `duration_s` has passed."""
    deadline_s = time.monotonic() + duration_s
    records, following = audit.search(before=before, limit=limit, **filters)
    with suppress(PackUnreadable):  # the next request reports it, so that the records found so far are not lost
        while following is not None and len(records) < limit and time.monotonic() < deadline_s:
            more, following = audit.search(before=following, limit=limit - len(records), **filters)
            records += more
    return records, following


def _filters(call: Call) -> dict[str, Any]:
    return {**call.query, "path": rooted(call.query.get("path")), "kind": stored_kind(call.query.get("kind"))}


def _verdict(audit: AuditLog) -> dict[str, Any]:
    bad = audit.verify()
    return {
        "ok": bad is None,
        "bad_index": bad,
        "count": audit.count - audit.removed.records,
        "head": audit.head,
        **removal(audit.removed, {}),
    }
