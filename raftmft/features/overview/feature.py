"""Declares the overview."""

from __future__ import annotations

from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.features.base import Feature, Node
from raftmft.features.overview.outstanding import DUE, WAITING, due_between, waiting_events
from raftmft.features.overview.space import SPACE, SpaceHistory, usage_of
from raftmft.features.transfers.reports.periods import DAY, period_of
from raftmft.node.api.fields import Field, validating
from raftmft.node.api.operations import V1, ApiOperation, Call
from raftmft.node.config.view import read_view
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.tasks import Task, every

LOOK_S = 300.0


class OverviewFeature(Feature):
    """It only reads the state."""

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self._history = SpaceHistory(node.data_dir.space_history)

    def tasks(self) -> list[Task]:
        return [Task("space-history", self._space, every(LOOK_S))]

    def operations(self) -> list[ApiOperation]:
        return [
            ApiOperation(
                "GET",
                f"{V1}/overview",
                "Show today's expected files, the events that wait, and when the disks would be full",
                self._show,
                {"time": str, "due": DUE, "waiting": WAITING, "space": (SPACE, None)},
                query=(Field("zone", "text", "the time zone of today, like Europe/Berlin; default: UTC", most=64),),
            )
        ]

    async def _space(self) -> dict[str, Any] | None:
        usage = usage_of(self._node.view.facts(), self._node.space.trash_bytes)
        return await self._history.record(usage, now_ms()) if usage else None

    async def _show(self, call: Call) -> Any:
        with validating():
            today = period_of(DAY, call.query.get("zone", "UTC"), now_ms(), "today")
        await self._node.epoch.barrier()
        due = await read_view(self._machine.path, lambda view: due_between(view, today.since_ms, today.until_ms))
        waiting = waiting_events(self._machine.backlog)
        return {"time": iso(now_ms()), "due": due, "waiting": waiting, "space": await self._space()}
