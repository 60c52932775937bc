"""Declares backups, and the restores of files, accounts and clusters from them."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any, Protocol

import trio

from raftmft.cluster.local_chunks import LocalChunks
from raftmft.cluster.repair_marker import Marker
from raftmft.cluster.repairer import Repairer
from raftmft.core.backup.jobs import BackupJob
from raftmft.core.machine.state_machine import Machine
from raftmft.core.pause import Pause
from raftmft.features.audit.feature import AuditFeature
from raftmft.features.backup import metrics
from raftmft.features.backup.access import TargetAccess
from raftmft.features.backup.api import BackupTargetsApi
from raftmft.features.backup.checks import backup_findings, pause_findings
from raftmft.features.backup.expiries import find_expiries
from raftmft.features.backup.health import describe_targets, has_good_backup
from raftmft.features.backup.key_export import key_export_status
from raftmft.features.backup.losses import LossCheck
from raftmft.features.backup.restore.api import RestoreApi
from raftmft.features.backup.restore.copier import Copier
from raftmft.features.backup.restore.read_ahead import ReadAhead
from raftmft.features.backup.restore.service import RestoreService
from raftmft.features.backup.restore.source import BackupSource
from raftmft.features.backup.run import RunServices
from raftmft.features.backup.service import BackupService
from raftmft.features.backup.sources.api import RecreationApi
from raftmft.features.backup.sources.chunks import ChunkImport
from raftmft.features.backup.sources.recreation import Recreation
from raftmft.features.backup.sources.source import BackupSources
from raftmft.features.backup.state_api import BackupsApi
from raftmft.features.backup.temporary_storage import storage_finding, storage_warning
from raftmft.features.backup.uploader import Uploader
from raftmft.features.base import Feature, Labeled, Node
from raftmft.features.retention.feature import RetentionFeature
from raftmft.node.api.expiries import ExpirySearch
from raftmft.node.api.finding import Finding
from raftmft.node.api.operations import ApiOperation
from raftmft.node.chunks.coverage import Coverage
from raftmft.node.chunks.inuse import InUse
from raftmft.node.chunks.locator import ChunkLocator
from raftmft.node.chunks.logged import LoggedChunks
from raftmft.node.chunks.reference_counts import ReferenceCounts
from raftmft.node.chunks.references import files_of
from raftmft.node.config.impact import Impact
from raftmft.node.config.sections import Omission
from raftmft.node.runtime.tasks import Task
from raftmft.raft.checkpointer import Checkpointer
from raftmft.raft.snapshots import SnapshotFolder
from raftmft.raft.snapshotter import Snapshotter
from raftmft.store.disk import SegmentStore

PROGRESS_LIMIT_S = 0.5


class StorageNode(Node, Protocol):
    """Backups also need the node's chunk store and its Raft snapshots."""

    storage: SegmentStore
    local_chunks: LocalChunks
    logged: LoggedChunks
    in_use: InUse
    locator: ChunkLocator
    reference_counts: ReferenceCounts
    coverage: Coverage
    repairer: Repairer
    repair_mark: Marker
    restore_source: BackupSource
    snapshots: SnapshotFolder
    snapshotter: Snapshotter
    checkpointer: Checkpointer

    async def copies_on_any(self, ids: list[bytes], presumed: Collection[str] = ()) -> list[int]:
        """Counts the copies of each chunk on the other members."""


class BackupFeature(Feature):
    """The `restore-` tasks copy the content of a restored cluster from its backup, and are idle otherwise."""

    omissions = (
        Omission(
            "backup_targets",
            "backup targets",
            "SELECT name FROM backup_targets",
            "add them with raftmft backup target add, which needs their passphrases",
        ),
    )
    gauges = metrics.GAUGES
    labeled = Labeled("target", metrics.TARGET_GAUGES, metrics.TARGET_COUNTERS)
    _node: StorageNode

    def __init__(self, node: StorageNode) -> None:
        super().__init__(node)
        machine = self._machine
        epoch = node.epoch
        view = node.view
        access = TargetAccess(machine, node.vault, node.settings, node.data_dir)
        uploader = Uploader(machine, epoch, node.links, access, node.local_chunks, node.fetcher, node.failover)
        losses = LossCheck(
            node.presence, lambda ids: files_of(ids, node.state, node.fetcher.read, node.reference_counts)
        )
        self._service = BackupService(
            node,
            RunServices(
                node.me,
                machine,
                epoch,
                node.driver,
                view,
                node.keys,
                node.in_use,
                uploader,
                node.snapshotter,
                node.checkpointer,
                node.settings,
                losses,
            ),
            access,
        )
        self.targets = BackupTargetsApi(machine, epoch, self._service, node.settings.name)
        self._copier = Copier(
            node.me,
            node.state,
            view,
            node.restore_source,
            node.storage,
            node.fetcher,
            node.repair_mark,
            is_here=node.logged.is_here,
            copies=node.copies_on_any,
            has_space=node.space.has_space,
            recheck=node.repairer.check_all,
        )
        self._restore = RestoreService(
            node.me,
            node.state,
            epoch,
            node.links,
            view,
            node.restore_source,
            self._copier,
            node.space.takes,
            lambda ids: files_of(ids, node.state, node.fetcher.read),
        )
        sources = BackupSources(
            machine,
            access,
            ChunkImport(
                node.me,
                machine,
                epoch,
                node.fetcher,
                node.coverage,
                node.in_use,
                node.locator,
                lambda: [member.id for member in view.members() if view.alive(member.id)],
                node.vault.content_keys,
            ),
        )
        node.features.get(RetentionFeature).restores.open_backup = sources.open
        self._recreation = Recreation(node.state, epoch, node.vault, sources.open_tree)

    def tasks(self) -> list[Task]:
        node = self._node
        source = self._node.restore_source
        return [
            *self._service.tasks(),
            Task("restore-source", lambda: source.run(self._service.access, node.vault)),
            Task("restore-copy", self._copier.run),
            Task("restore-progress", self._restore.run),
            Task("restore-read-ahead", ReadAhead(node.fetcher, node.logged.is_here, lambda: source.is_active).run),
        ]

    def lacks_share(self) -> bool:
        """Returns whether this member is still copying its share of a restored cluster's content."""
        return self._node.restore_source.is_active and not self._copier.share.is_done

    async def find_expiries(self, search: ExpirySearch) -> None:
        find_expiries(search, self._machine.backups.targets(), self._service.access)

    def operations(self) -> list[ApiOperation]:
        node = self._node
        state = node.state
        epoch = node.epoch
        reader = node.features.get(AuditFeature).reader
        return [
            *RecreationApi(self._recreation).operations(),
            *BackupsApi(state, epoch, node.snapshotter, node.snapshots, reader).operations(),
            *self.targets.operations(),
            *RestoreApi(state, epoch, self._service.access).operations(),
        ]

    def extend_status(self, status: dict[str, Any], now_ms: int) -> None:
        status["backups"] = describe_targets(self._machine, now_ms)
        for described, target in zip(status["backups"], self._machine.backups.targets(), strict=True):
            described["storage_warning"] = storage_warning(target, self._node.settings.name)
        status["key_export"] = key_export_status(self._machine.settings, has_good_backup(self._machine))
        status |= self._restore.describe()
        if status["restore"]:
            status["reasons"].append(status["restore"]["text"])
            status["can_lose"]["disks"] = 0  # without the backup
            status["verdict"] = "degraded" if status["verdict"] == "ok" else status["verdict"]
        of_targets = [warning for target in status["backups"] for warning in target["warnings"]]
        for warning in filter(None, [*of_targets, status["key_export"]["warning"]]):
            status["reasons"].append(warning)
            status["configuration_warnings"].append(warning)

    async def live_status(self) -> dict[str, Any]:
        """Returns the progress of the running jobs by id. A member that is slow to answer is left out."""
        progress = {}

        async def ask(job: BackupJob) -> None:
            progress[job.id] = await self._service.progress_of(job)

        with trio.move_on_after(PROGRESS_LIMIT_S):
            async with trio.open_nursery() as nursery:
                for job in self._machine.backups.running():
                    nursery.start_soon(ask, job)
        return {"backup_progress": progress}

    def findings(self, now_ms: int) -> list[Finding]:
        of_storage = (storage_finding(target, self._node.settings.name) for target in self._machine.backups.targets())
        return [*pause_findings(self._machine), *filter(None, of_storage), *backup_findings(self._machine, now_ms)]

    def measure(self, status: Mapping[str, Any]) -> Mapping[str, float]:
        return metrics.measure(status)

    def measure_labeled(self) -> Iterable[tuple[str, Mapping[str, float]]]:
        return metrics.measure_targets(self._machine).items()

    @staticmethod
    async def preview_resume(impact: Impact, machine: Machine, pause: Pause, drop_events: bool, now_ms: int) -> None:
        impact.lines += [f"At the restore: {line}" for line in machine.restore.differences()]
        impact.warnings += [
            f"Takes over the backup target {target.name} ({target.settings.location}): this cluster "
            "will write to it and prune it, and the old cluster will be refused. Any snapshots that "
            "are newer than the restored state are kept until you remove them."
            for target in machine.backups.targets()
        ]
