"""Admin API operations that remove, move and erase files, and their previews."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace
from functools import partial
from typing import Any

import trio

from raftmft.core.erasure.marker import ERASED_WITHIN_S
from raftmft.core.fs.namespace import FILE
from raftmft.core.outcome import Code
from raftmft.core.recalls.handlers import MAX_REASON_CHARS
from raftmft.core.recalls.queries import CHANGED
from raftmft.core.state import Refuse
from raftmft.errors import RaftmftError
from raftmft.features.base import Node
from raftmft.features.recalls.backups import SnapshotLister, in_backups
from raftmft.features.recalls.effects import Effects
from raftmft.features.recalls.erasure_effects import ErasureEffects, review_of
from raftmft.features.recalls.execution import RESULT, Execution
from raftmft.features.recalls.exposure import DOWNLOAD, Exposure, exposure_of
from raftmft.features.recalls.items import Item
from raftmft.features.recalls.plan import RecallPlan, RecallRequest, make_plan
from raftmft.features.transfers.service import Transfers
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import ADMIN, OPERATOR, V1, ApiOperation, Call
from raftmft.node.config.impact import SHAPE, Impact
from raftmft.node.config.view import ConfigView, read_view
from raftmft.node.consequences.confirmation import Unconfirmed
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.errors import Rejected
from raftmft.text.display import clipped

INDEX_LIMIT_S = 10.0
"""How long a preview waits for the transfer index. A recall is urgent, and does not depend on it."""
PREVIEW = {**SHAPE, "fingerprint": str, "downloads": [DOWNLOAD], "history_complete": bool}
_PATH = Field("path", "text", "/USER/path or /:FOLDER/path, escaped as in the audit log", required=True)
_FLAGS = (
    Field("recursive", "flag", "allow a directory, with everything in it"),
    Field("keep_events", "flag", "let the unfinished events of rules still deliver the files"),
)
_REMOVE = (_PATH, Field("version", "whole", "hide this former version or trash entry from users instead"), *_FLAGS)
_MOVE = (_PATH, replace(_PATH, name="to", help="the new path or, with a final slash, the new directory"), *_FLAGS)
_ERASE = (_PATH, Field("version", "whole", "erase only this former version or trash entry"), _FLAGS[0])
_REASON = Field("reason", "text", "the reason, for the audit log", most=MAX_REASON_CHARS)
_CONFIRMATION = (
    _REASON,
    Field("fingerprint", "text", "from the preview; the request is refused if the files have changed"),
)


class RecallsApi:
    """The operations behind `raftmft file remove`, `file move` and `file erase`."""

    def __init__(self, node: Node, transfers: Transfers, list_snapshots: SnapshotLister) -> None:
        self._node = node
        self._machine = node.state.machine
        self._transfers = transfers
        self._list_snapshots = list_snapshots
        self._executions: dict[tuple[bool, str], Execution] = {}

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [
            ApiOperation(
                "POST",
                f"{V1}/file/remove",
                "Remove a file or directory; only administrators can restore it",
                self._recall,
                RESULT,
                OPERATOR,
                body=(*_REMOVE, *_CONFIRMATION),
            ),
            ApiOperation(
                "POST",
                f"{V1}/file/move",
                "Move a file or directory, also to another home or folder",
                self._recall,
                RESULT,
                OPERATOR,
                body=(*_MOVE, *_CONFIRMATION),
            ),
            ApiOperation(
                "POST",
                f"{V1}/file/erase",
                "Erase a file or directory permanently, with its versions and trash",
                self._erase,
                {**RESULT, "unconfirmed": [str], "outcome": str},
                body=(*_ERASE, replace(_REASON, required=True)),
            ),
            *(
                ApiOperation(
                    "GET",
                    f"{V1}/file/{verb}",
                    f"Show the progress of {what} on this node",
                    partial(self._progress, verb == "erase"),
                    {"done": int, "total": int},
                    role,
                    query=(_PATH,),
                )
                for verb, what, role in (("erase", "an erasure", ADMIN), ("remove", "a removal or move", OPERATOR))
            ),
            ApiOperation(
                "GET",
                f"{V1}/impact/file-erase",
                "Preview `raftmft file erase`: copies, past deliveries and backups",
                self._preview_erasure,
                PREVIEW,
                ADMIN,
                query=_ERASE,
            ),
            *(
                ApiOperation(
                    "GET",
                    f"{V1}/impact/file-{verb}",
                    f"Preview `raftmft file {verb}`: who has downloaded the file, and what rules have done with it",
                    self._preview,
                    PREVIEW,
                    OPERATOR,
                    query=query,
                )
                for verb, query in (("remove", _REMOVE), ("move", _MOVE))
            ),
        ]

    async def _preview(self, call: Call) -> Any:
        def examine(view: ConfigView) -> tuple[RecallPlan, Impact]:
            plan = make_plan(view, RecallRequest(**call.query))
            return plan, Effects(view, plan, now_ms()).impact()

        # The state is read first, so a download that ends meanwhile appears twice instead of not at all.
        return await self._with_exposure(*await self._read(examine))

    async def _with_exposure(self, plan: RecallPlan, impact: Impact, named_copies: Collection[str] = ()) -> Any:
        exposure = await self._exposure([item for item in plan.items if item.kind == FILE or item.version])
        exposure.copies.difference_update(named_copies)
        exposure.add_to(impact)
        return {**impact.document(), **exposure.document(), "fingerprint": plan.fingerprint}

    async def _recall(self, call: Call) -> Any:
        fields = dict(call.body)
        reason = fields.pop("reason", "")
        fingerprint = fields.pop("fingerprint", None)
        plan = await self._read(lambda view: make_plan(view, RecallRequest(**fields)))
        if fingerprint not in (None, plan.fingerprint):
            raise Rejected(Code.CONFLICT, f"{clipped(plan.source.text)}: {CHANGED}")
        return await self._execute(plan, reason, call.actor)

    async def _execute(self, plan: RecallPlan, reason: str, actor: str) -> dict[str, Any]:
        key = plan.request.erases, plan.request.path
        self._executions[key] = Execution(self._machine, self._node.epoch, self._node.inspector, plan, reason, actor)
        try:
            return await self._executions[key].run()
        finally:
            self._executions.pop(key, None)

    async def _preview_erasure(self, call: Call) -> Any:
        def examine(view: ConfigView) -> tuple[RecallPlan, Impact, list[str]]:
            plan = make_plan(view, RecallRequest(**call.query, erases=True))
            effects = ErasureEffects(view, plan, now_ms())
            return plan, effects.impact(), [] if plan.refusal else effects.copies

        plan, impact, copies = await self._read(examine)
        if not plan.refusal:
            impact.review = review_of(plan).document()
            impact.warnings += await in_backups(self._machine, self._list_snapshots, plan, now_ms())
        return await self._with_exposure(plan, impact, copies)

    async def _erase(self, call: Call) -> Any:
        fields = dict(call.body)
        if not (reason := fields.pop("reason").strip()):
            raise Rejected(Code.INVALID, "an erasure needs a reason, for the audit log")
        plan = await self._read(lambda view: make_plan(view, RecallRequest(**fields, erases=True)))
        # A protected file is proposed so that the refusal is audited, and its protection may end before then.
        try:
            call.confirmation.require(review_of(plan))
        except Unconfirmed:
            if plan.refusal:
                raise Rejected(plan.refusal.code, plan.refusal.text) from None
            raise
        result = await self._execute(plan, reason, call.actor)
        waiting = self._machine.erasure_marker.unconfirmed()
        members = sorted(member.name for member in self._machine.members.list() if member.id in waiting)
        what = f"Version {plan.request.version} of " if plan.request.version else ""
        outcome = f"{what}{plan.source.text} is erased."
        if plan.is_only_in_backups:
            outcome = f"Nothing was found at {plan.source.text}. Restores from backups now leave out that path."
        if members:
            outcome += f" These members have yet to confirm that it has left their disks: {', '.join(members)}."
            outcome += f" raftmft status names those that take more than {ERASED_WITHIN_S // 60} minutes."
        return {**result, "unconfirmed": members, "outcome": outcome}

    async def _progress(self, erases: bool, call: Call) -> Any:
        execution = self._executions.get((erases, call.query["path"]))
        return execution.progress if execution else {"done": 0, "total": 0}

    async def _exposure(self, files: list[Item]) -> Exposure:
        found = Exposure(gaps=["the transfer index of this node is not up to date; see raftmft transfer list"])
        with trio.move_on_after(INDEX_LIMIT_S):
            try:
                found = await self._transfers.read(lambda db: exposure_of(db, files))
            except RaftmftError as error:
                found.gaps = [str(error)]
        names = self._machine.users.names  # a former name may belong to another partner by now
        found.downloads = [
            replace(one, user=names.current(one.user, one.record_index) or one.user) for one in found.downloads
        ]
        if files and (removed := self._machine.audit.removed).affects(min(file.version for file in files) - 1):
            found.gaps.append(removed.notice)
        return found

    async def _read[T](self, work: Callable[[ConfigView], T]) -> T:
        await self._node.epoch.barrier()
        try:
            return await read_view(self._machine.path, work)
        except Refuse as refusal:
            raise Rejected(refusal.rejection.code, refusal.rejection.text) from None
