"""The admin API's whole documents: `raftmft apply` and `raftmft export`."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from typing import Any

import trio

from raftmft.core.admin_commands import AdminDid
from raftmft.core.outcome import Code
from raftmft.core.schema import open_reader
from raftmft.node.admin.api import ADMIN, OPERATOR, V1, Call, Operation
from raftmft.node.admin.fields import Field
from raftmft.node.epoch import Epoch
from raftmft.node.errors import BadRequest, Rejected
from raftmft.node.state import ReplicatedState
from raftmft.node.tenants.documents import Documents
from raftmft.node.tenants.proposing import arrange

MAX_DOCUMENT_BYTES = 24 << 20


class DocumentsApi:
    """One document is worked on at a time."""

    def __init__(self, state: ReplicatedState, epoch: Epoch) -> None:
        self._state, self._epoch, self._thread = state, epoch, trio.CapacityLimiter(1)

    def operations(self) -> list[Operation]:
        """The routes."""
        return [
            Operation("GET", f"{V1}/export", "Options, folders, groups, directories and users as one document",
                      self._export, role=ADMIN, query=(Field("hashes", "flag", "with the hashes of passwords"),)),
            Operation("POST", f"{V1}/apply", "Make the cluster as a document says, in one step", self._apply,
                      {"changes": [str], "skipped": [str]}, OPERATOR, most_bytes=MAX_DOCUMENT_BYTES, body=(
                          Field("document", "object", "as export gives it", required=True),
                          Field("dry_run", "flag", "only tell the changes"),
                          Field("prune", "flag", "remove what the document's sections do not list"),
                          Field("only_new", "flag", "leave alone what exists"))),
        ]

    async def _export(self, call: Call) -> Any:
        if call.query.get("hashes"):
            await self._epoch.value(AdminDid("export with password hashes", call.actor))
        return await self._read(lambda state: state.export(**call.query))

    async def _apply(self, call: Call) -> Any:
        document, prune, only_new = call.body["document"], bool(call.body.get("prune")), bool(call.body.get("only_new"))
        if call.caller.role != ADMIN and any(document.get(section) or (prune and section in document)
                                             for section in ("options", "directories")):
            raise Rejected(Code.PERMISSION, "options and directories need the role admin; leave them out")
        plan = await self._read(lambda state: state.plan(document, prune=prune, only_new=only_new))
        if plan.changes and not call.body.get("dry_run"):
            await arrange(self._epoch, plan.changes, call.actor)
        return {"changes": plan.lines, "skipped": plan.skipped}

    async def _read(self, work: Callable[[Documents], Any]) -> Any:
        def read() -> Any:
            with closing(open_reader(self._state.machine.path)) as reader:
                return work(Documents(reader))

        await self._epoch.barrier()
        try:
            return await trio.to_thread.run_sync(read, limiter=self._thread)
        except ValueError as error:
            raise BadRequest(str(error)) from None
