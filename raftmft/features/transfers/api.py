"""Admin API operations that list uploads and downloads, and show the timeline of a file."""

from __future__ import annotations

from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.core.audit.removed import Removed
from raftmft.core.outcome import Code
from raftmft.features.audit.api import ANY_HOLDER, REMOVED, removal
from raftmft.features.transfers.as2_steps import with_messages
from raftmft.features.transfers.current import delivery_steps
from raftmft.features.transfers.model import (
    DEFAULT_LIMIT,
    KINDS,
    MAX_LIMIT,
    RESULTS,
    Completeness,
    TimelineStep,
    Transfer,
    TransferQuery,
    parse_id,
)
from raftmft.features.transfers.service import Transfers
from raftmft.features.transfers.unrenamed import timeline_steps
from raftmft.node.api.fields import Field, limit_field
from raftmft.node.api.operations import V1, ApiOperation, Call
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.text.display import clipped

MAX_GLOB_CHARS = 1024
DELIVERY = {"rule": str, "event": int, "state": str, "cause": str, "connections": [str], "resend": str}
TRANSFER = {
    "id": str,
    "kind": str,
    "time": str,
    "user": str,
    "name": str,
    "path": str,
    "location": str,
    "size": (int, None),
    "digest": (str, None),
    "result": str,
    "reason": str,
    "detail": str,
    "times": int,
    "delivery": str,
    "deliveries": [DELIVERY],
    "address": str,
    "client": str,
    "member": str,
    "session": (int, None),
    "protocol": str,
    "link": (int, None),
    "visitor_email": (str, None),
    "visitor_name": (str, None),
    "account": (str, None),
}
STEP = {
    "time": str,
    "index": int,
    "step": str,
    "text": str,
    "state": str,
    "user": str,
    "location": str,
    "address": str,
    "client": str,
    "rule": str,
    "event": (int, None),
    "transfer": (str, None),
}
COMPLETENESS = {
    "indexing": ({"done": int, "total": int, "error": str}, None),
    "warnings": [str],
    "indexed_since": (str, None),
    **REMOVED,
}
ID = Field("id", "text", "the transfer's id", most=64)
_SHOWN = Field(
    "name",
    "text",
    "only the steps of the files that match this glob, such as one entry of an archive",
    most=MAX_GLOB_CHARS,
)
FILTERS = (
    Field("user", "text", "only transfers of this user, also under former names, or through this user's links"),
    ANY_HOLDER,
    Field("visitor", "text", "only transfers through links by a visitor whose address or name contains this text"),
    Field(
        "name",
        "text",
        "only files whose name matches this glob, or whose path does if it has a slash; case is "
        "ignored; later names, remote names and files that rules have derived count too",
        most=MAX_GLOB_CHARS,
    ),
    Field("kind", "text", "only uploads or only downloads", choices=KINDS),
    Field("result", "text", "only transfers with this result", choices=RESULTS),
    Field("failed", "flag", "only transfers that have failed, or whose delivery has failed or is unknown"),
    Field("rule", "text", "only transfers that this rule has handled or is going to handle"),
    Field("connection", "text", "only transfers that a rule has pushed or is going to push to this connection"),
    Field("undelivered", "flag", "only transfers with a delivery that is not done, by `rule` or to `connection`"),
    Field("folder", "text", "only transfers in this shared folder"),
    Field("since", "time", "only transfers at or after this time"),
    Field("until", "time", "only transfers before this time"),
    Field("before", "text", "the value of `next` in the previous response", most=64),
    limit_field("transfers", DEFAULT_LIMIT, MAX_LIMIT),
)


def query_of(given: dict[str, Any]) -> TransferQuery:
    """Returns the query for the values of FILTERS. Raises BadRequest."""
    query = {name: value for name, value in given.items() if value != ""}
    if "before" in query and parse_id(query["before"]) is None:
        raise BadRequest(f"before must be the id of a transfer, such as 1234, not '{clipped(query['before'])}'")
    if "folder" in query:
        query["folder"] = query["folder"].strip("/:")
    return TransferQuery(**query)


def no_such_transfer(transfer_id: str, removed: Removed) -> Rejected:
    """Returns the error for an id that names no transfer."""
    if (parsed := parse_id(transfer_id)) and removed.affects(parsed[0] - 1):
        return Rejected(
            Code.NOT_FOUND, f"there is no transfer {transfer_id}: {removed.notice}; look in an older export or backup"
        )
    return Rejected(Code.NOT_FOUND, f"there is no transfer {clipped(transfer_id, 64)}; see raftmft transfer list")


class TransfersApi:
    """The operations behind `raftmft transfer list` and `show`. A manager gets only those of their own users."""

    def __init__(self, state: ReplicatedState, transfers: Transfers) -> None:
        self._machine = state.machine
        self._transfers = transfers

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [
            ApiOperation(
                "GET",
                f"{V1}/transfers",
                "List uploads and downloads with their results, newest first",
                self._list,
                {
                    "transfers": [{**TRANSFER, "matched": [str]}],
                    "next": (str, None),
                    "other_holders": bool,
                    **COMPLETENESS,
                },
                query=FILTERS,
                managers=True,
            ),
            ApiOperation(
                "GET",
                f"{V1}/transfers/{{id}}",
                "Show a transfer and the timeline of its file",
                self._show,
                {**TRANSFER, "locations": [str], "more": bool, "limited": bool, "timeline": [STEP], **COMPLETENESS},
                where=(ID,),
                query=(_SHOWN,),
                managers=True,
            ),
        ]

    async def _list(self, call: Call) -> Any:
        query = query_of(call.query)
        await self._transfers.check_names(query, call.actor)
        page = await self._transfers.page(query, call.actor)
        members = self._machine.members.names()
        rows = [{**_row(transfer, members), "matched": list(transfer.matched)} for transfer in page.transfers]
        return {
            "transfers": rows,
            "next": page.next,
            "other_holders": page.hides_holders,
            **shown_completeness(page.completeness),
            **removal(self._machine.audit.removed, call.query),
        }

    async def _show(self, call: Call) -> Any:
        timeline = await self._transfers.timeline(call.path["id"], call.query.get("name", ""), call.actor)
        if timeline is None:
            raise no_such_transfer(call.path["id"], self._machine.audit.removed)
        # A download's timeline lacks the upload if that was removed.
        removed = self._machine.audit.removed if timeline.steps[0].step == "downloaded" else Removed()
        members = self._machine.members.names()
        steps = with_messages(self._machine.as2.messages, timeline)
        now = now_ms()
        waits = delivery_steps(timeline, self._machine.applied, now)
        return {
            **_row(timeline.transfer, members),
            "locations": timeline.locations,
            "more": timeline.more,
            "timeline": [_step(step) for step in (*steps, *waits, *timeline_steps(self._machine, timeline, now))],
            **shown_completeness(timeline.completeness),
            "limited": timeline.is_limited,
            **removal(removed, {}),
        }


def _row(transfer: Transfer, members: dict[str, str]) -> dict[str, Any]:
    shown = {
        "time": iso(transfer.time_ms),
        "member": members.get(transfer.member, transfer.member),
        "deliveries": [
            {key: getattr(one, key) for key in DELIVERY} | {"connections": list(one.connections)}
            for one in transfer.deliveries
        ],
    }
    return {key: shown[key] if key in shown else getattr(transfer, key) for key in TRANSFER}


def _step(step: TimelineStep) -> dict[str, Any]:
    shown = {"time": iso(step.time_ms), "index": step.raft_index}
    return {key: shown[key] if key in shown else getattr(step, key) for key in STEP}


def shown_completeness(completeness: Completeness) -> dict[str, Any]:
    """Returns the keys of COMPLETENESS, except `removed`."""
    progress = completeness.indexing
    since_ms = completeness.indexed_since_ms
    return {
        "indexing": progress._asdict() if progress else None,
        "warnings": list(completeness.warnings),
        "indexed_since": None if since_ms is None else iso(since_ms),
    }
