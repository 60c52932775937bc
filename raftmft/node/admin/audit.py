"""Admin API operations that query and verify the audit log."""

from __future__ import annotations

from typing import Any

from raftmft.core.audit.formats import iso as iso
from raftmft.core.audit.log import KINDS, MAX_QUERY_RECORDS, AuditLog, rooted
from raftmft.core.audit.query import AuditQuery
from raftmft.node.admin.api import V1, Call, Operation
from raftmft.node.admin.fields import Field
from raftmft.node.audit.reading import AuditReader
from raftmft.node.epoch import Epoch
from raftmft.node.state import ReplicatedState

_TEXT = (str, None)
RECORD = {"index": int, "time": str, "kind": str, "user": _TEXT, "path": _TEXT, "target": _TEXT, "member": _TEXT,
          "address": _TEXT, "session": (int, None), "size": (int, None), "digest": _TEXT, "outcome": str, "hash": str}
TIMES = (Field("since", "time", "only records at or after this time"),
         Field("until", "time", "only records before this time"))
_FILTERS = (
    Field("user", "text", "only records of this user"),
    Field("kind", "text", "only records of this kind", choices=KINDS),
    Field("path", "text", "only records with this path or target, as the user sees it"),
    Field("after", "whole", "only records after this index"),
    Field("before", "whole", "only records before this index"),
    *TIMES,
    Field("limit", "whole", "the maximum number of records, exceeded only to keep the records of one index together",
          low=1, high=MAX_QUERY_RECORDS),
    Field("newest", "flag", "return the last matching records instead of the first"),
)


class AuditApi:
    """Reads the audit log. Searching a long log is slow, so it runs in a thread with its own database connection."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, reader: AuditReader) -> None:
        self._state, self._epoch, self._reader = state, epoch, reader

    def operations(self) -> list[Operation]:
        """Returns the operations."""
        after = Field("after", "whole", "only records after this index")
        limit = Field("limit", "whole", "the maximum number of records; default: 1000", low=1, high=MAX_QUERY_RECORDS)
        return [
            Operation("GET", f"{V1}/audit", "Query the audit log, oldest first", self._query,
                      {"records": [RECORD], "more": bool}, query=_FILTERS),
            Operation("GET", f"{V1}/audit/search",
                      "Search the audit log, newest first; repeat the request until `next` is null",
                      self._search, {"records": [RECORD], "next": (int, None)}, query=(
                          *(field for field in _FILTERS if field.name in ("user", "kind", "since", "until", "limit")),
                          Field("contains", "text", "only records with this text in path, target, address or digest"),
                          Field("before", "whole", "the value of `next` in the previous response"))),
            Operation("GET", f"{V1}/audit/chain",
                      "List audit records in the form that is hashed, with times in milliseconds and member ids",
                      self._chain, {"through": int, "records": [{**RECORD, "time": int}]},
                      query=(after, limit, *TIMES)),
            Operation("GET", f"{V1}/audit/verify", "Verify the hash chain of this node's entire audit log",
                      self._verify, {"ok": bool, "bad_index": (int, None), "count": int, "head": str}),
        ]

    async def _query(self, call: Call) -> Any:
        query = {**call.query, "path": rooted(call.query.get("path"))}
        limit, newest = query.pop("limit", 1000), query.pop("newest", False)
        await self._epoch.barrier()
        records, more = await self._reader.read(lambda audit: audit.page(AuditQuery(**query), limit, newest=newest))
        return {"records": self._shown(records), "more": more}

    async def _search(self, call: Call) -> Any:
        await self._epoch.barrier()
        records, before = await self._reader.read(lambda audit: audit.search(**call.query))
        return {"records": self._shown(records), "next": before}

    def _shown(self, records: list[dict[str, Any]]) -> list[dict[str, Any]]:
        names = {m.id: m.name for m in self._state.machine.members.list()}
        return [{**record, "time": iso(record["time"]), "member": names.get(record["member"], record["member"])}
                for record in records]

    async def _chain(self, call: Call) -> Any:
        await self._epoch.barrier()
        through = self._state.applied
        query = dict(call.query)
        limit = query.pop("limit", 1000)
        records, _ = await self._reader.read(lambda audit: audit.page(AuditQuery(**query), limit))
        return {"through": through, "records": records}

    async def _verify(self, _: Call) -> Any:
        await self._epoch.barrier()
        return await self._reader.read(_verdict)


def _verdict(audit: AuditLog) -> dict[str, Any]:
    bad = audit.verify()
    return {"ok": bad is None, "bad_index": bad, "count": audit.count, "head": audit.head}
