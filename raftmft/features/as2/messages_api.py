"""Admin API operations that list messages and export their evidence."""

from __future__ import annotations

from typing import Any

from starlette.responses import StreamingResponse

from raftmft.core.as2.commands import As2Export, As2Settle
from raftmft.core.as2.messages import CONTENT_STATES, IN, KEPT, NOT_KEPT, OUT, STATES, As2Message
from raftmft.core.audit.formats import iso
from raftmft.core.command import Proof
from raftmft.core.outcome import Code
from raftmft.features.as2.archive import Archive
from raftmft.features.base import Node
from raftmft.node.api.fields import Field, limit_field
from raftmft.node.api.operations import ADMIN, OPERATOR, V1, ApiOperation, Call
from raftmft.node.runtime.errors import Rejected
from raftmft.text.display import one_line

PAGE = 100
MAX_PAGE = 1000
MESSAGE = {
    "id": int,
    "time": str,
    "direction": str,
    "partner": str,
    "our_id": str,
    "their_id": str,
    "message_id": str,
    "name": str,
    "size": int,
    "digest": str,
    "mic": str,
    "protection": str,
    "state": str,
    "outcome": (str, None),
    "detail": str,
    "state_time": str,
    "repeats": int,
    "has_mdn": bool,
    "content": str,
    "event": (int, None),
    "transfer": (str, None),
}
_IN_FULL = {**MESSAGE, "reason": str}
_ID = Field("id", "whole", "the message's id", high=1 << 53)
_FILTERS = (
    Field("partner", "text", "only messages from or to this partner"),
    Field("message_id", "text", "only messages with this Message-ID", most=1024),
    Field("direction", "text", "only received or only sent messages", choices=(IN, OUT)),
    Field("state", "text", "only messages in this state", choices=STATES),
    Field("name", "text", "only files whose name matches this glob; the case of A to Z is ignored"),
    Field(
        "before", "whole", "the value of `next` in the previous response, which may follow a short page", high=1 << 53
    ),
    limit_field("messages", PAGE, MAX_PAGE),
)


class MessagesApi:
    """The operations behind `raftmft as2 message`."""

    def __init__(self, node: Node, archive: Archive) -> None:
        self._node = node
        self._archive = archive
        self._messages = node.state.machine.as2.messages

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        top = f"{V1}/as2/messages"
        return [
            ApiOperation(
                "GET",
                top,
                "List AS2 messages, newest first",
                self._list,
                {"messages": [MESSAGE], "next": (int, None)},
                query=_FILTERS,
            ),
            ApiOperation("GET", f"{top}/{{id}}", "Show an AS2 message", self._show, _IN_FULL, where=(_ID,)),
            ApiOperation(
                "POST",
                f"{top}/{{id}}/settle",
                "Record whether the partner has the file of an AS2 message whose outcome is unknown",
                self._settle,
                _IN_FULL,
                OPERATOR,
                where=(_ID,),
                body=(Field("file", "text", "the partner's answer", required=True, choices=("arrived", "missing")),),
            ),
            ApiOperation(
                "GET",
                f"{top}/{{id}}/export",
                "Download the evidence of an AS2 message as a ZIP archive",
                self._export,
                role=ADMIN,
                where=(_ID,),
                media_type="application/zip",
                query=(Field("no_content", "flag", "omit the file's content"),),
            ),
        ]

    async def _list(self, call: Call) -> Any:
        query = {name: value for name, value in call.query.items() if value != ""}
        await self._node.epoch.barrier()
        messages, following = self._messages.page(query.pop("limit", PAGE), **query)
        return {"messages": list(map(self._row, messages)), "next": following}

    async def _show(self, call: Call) -> Any:
        message = await self._find(call)
        return self._row(message) | {"reason": one_line(" ".join(message.reason.split()))}

    async def _settle(self, call: Call) -> Any:
        message = await self._find(call)
        await self._node.epoch.value(As2Settle(message.id, call.body["file"] == "arrived", call.actor))
        return await self._show(call)

    async def _export(self, call: Call) -> Any:
        from raftmft.features.as2.export import evidence_zip  # it imports ASN.1 definitions, which is slow

        message = await self._find(call)
        contents = self._node.contents
        signed = await self._archive.proof(message.signed)
        mdn = await self._archive.proof(message.mdn)
        mdn = mdn or next(map(Proof, reversed(self._messages.receipts(message).values())), None)
        state = self._row(message)["content"]
        body = self._messages.body_of(message) if state == KEPT and not call.query.get("no_content") else None
        if body is not None:  # an error cannot be reported once the response has begun
            await contents.require(body.content, f"AS2 message {message.id}")
        await self._node.epoch.value(As2Export(message.id, body is not None, call.actor))
        pieces = evidence_zip(
            message,
            signed,
            mdn,
            contents.read(body.content) if body else None,
            "omitted on request" if state == KEPT else CONTENT_STATES[state],
        )
        return StreamingResponse(
            pieces,
            media_type="application/zip",
            headers={"content-disposition": f'attachment; filename="as2-message-{message.id}.zip"'},
        )

    async def _find(self, call: Call) -> As2Message:
        await self._node.epoch.barrier()
        if (message := self._messages.get(call.path["id"])) is None:
            raise Rejected(
                Code.NOT_FOUND,
                f"there is no AS2 message {call.path['id']}, or it has expired; see raftmft as2 message list",
            )
        return message

    def _row(self, message: As2Message) -> dict[str, Any]:
        body = self._messages.body_of(message)
        shown = {
            "time": iso(message.time_ms),
            "state_time": iso(message.state_ms),
            "size": message.size_bytes,
            "has_mdn": bool(message.mdn),
            "content": (body.withheld or KEPT) if body else NOT_KEPT,
            "outcome": message.outcome or None,
            "event": message.event or None,
            "transfer": str(message.id) if message.direction == IN else None,
        }
        return {key: shown[key] if key in shown else getattr(message, key) for key in MESSAGE}
