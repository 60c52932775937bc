"""Declares retention, and the restores of files from it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from raftmft.core.machine.state_machine import Machine
from raftmft.core.pause import Pause
from raftmft.features.base import Feature, Node
from raftmft.features.retention import document
from raftmft.features.retention.api import RetentionApi
from raftmft.features.retention.expiry import RetentionDuty
from raftmft.features.retention.file_restore.api import FileRestoresApi
from raftmft.features.retention.file_restore.job import Services
from raftmft.features.retention.file_restore.service import FileRestores
from raftmft.features.retention.impact import add_resumed_expiry
from raftmft.features.retention.lost_content import LostTrash
from raftmft.features.retention.model import RetentionPolicy
from raftmft.features.retention.previews import RetentionPreviews
from raftmft.node.api.attention import AttentionEntry, count_of
from raftmft.node.api.operations import ApiOperation
from raftmft.node.config.impact import Impact
from raftmft.node.config.sections import Omission, Section
from raftmft.node.config.view import read_view
from raftmft.node.runtime.tasks import Task
from raftmft.text.ages import age_text


class RetentionFeature(Feature):
    """server/documents/planning.py plans the policies together with the accounts that they protect."""

    sections = {
        "retention": Section(
            RetentionPolicy, "retention policies, by /:FOLDER or /USER", document.export_policies, needs_admin=True
        )
    }
    exported_tables = ("policies",)
    omissions = (
        Omission(
            "keepers",
            "keepers",
            "SELECT name FROM keepers",
            "name them with raftmft retention keepers before you apply a write-once policy",
        ),
        Omission("holds", "legal holds", "SELECT name FROM holds", "place them with raftmft hold add"),
    )
    forms = {"retention": RetentionPolicy}
    gauges = {"trash_shortened": "1 if the default trash is not kept for its full period, for lack of space"}

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self.restores = FileRestores(
            Services(self._machine, node.epoch, node.presence, node.inspector, node.data_dir.state.parent)
        )

    def tasks(self) -> list[Task]:
        node = self._node
        lost_trash = LostTrash(node.state, node.epoch, node.repairer, node.presence)
        return [
            *RetentionDuty(node.state, node.epoch).tasks(),
            Task("file-restores", self.restores.run),
            Task("lost-trash", lost_trash.round, lost_trash.until_due),
        ]

    def operations(self) -> list[ApiOperation]:
        node = self._node
        return [
            *RetentionApi(node.state, node.epoch, node.presence).operations(),
            *FileRestoresApi(self.restores).operations(),
            *RetentionPreviews(node.state, node.epoch).operations(),
        ]

    def attention(self, now_ms: int) -> Iterator[AttentionEntry]:
        if (reach_ms := self._machine.retention.pressure.shortened_to_ms()) is not None:
            yield AttentionEntry(
                "shortened-trash",
                1,
                f"The default trash is not kept for its full period: it gave way to uploads, and reaches back "
                f"{age_text(reach_ms // 1000)}. Add disk space, or shorten trash.default_s.",
                "raftmft retention list",
            )

    def measure(self, status: Mapping[str, Any]) -> Mapping[str, float]:
        return {"trash_shortened": count_of(status, "shortened-trash")}

    @staticmethod
    async def preview_resume(impact: Impact, machine: Machine, pause: Pause, drop_events: bool, now_ms: int) -> None:
        await read_view(machine.path, lambda view: add_resumed_expiry(impact, view, now_ms))
