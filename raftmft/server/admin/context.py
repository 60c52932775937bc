"""The interface through which the admin API and the panel use their node."""

from __future__ import annotations

from typing import Protocol

from raftmft.cluster.bulk import BulkPool
from raftmft.cluster.fetcher import Fetcher
from raftmft.cluster.links import PeerLinks
from raftmft.cluster.local_chunks import LocalChunks
from raftmft.cluster.repairer import Repairer
from raftmft.features.audit.service import AuditService
from raftmft.features.backup.restore.wiring import Restoring
from raftmft.features.backup.service import BackupService
from raftmft.features.backup.sources.recreation import Recreation
from raftmft.features.pulls.service import PullService
from raftmft.features.retention.file_restore.service import FileRestores
from raftmft.features.transfers.service import Transfers
from raftmft.node.api.outages import Outages
from raftmft.node.api.tls import AdminTls
from raftmft.node.auth.logins import Logins
from raftmft.node.chunks.contents import Contents
from raftmft.node.chunks.gc_control import GcControl
from raftmft.node.chunks.health import Placing
from raftmft.node.chunks.locator import ChunkLocator
from raftmft.node.chunks.outgoing import OutgoingCopies
from raftmft.node.chunks.presence import Presence
from raftmft.node.chunks.scrubber import Scrubber
from raftmft.node.chunks.scrubs import Scrubs
from raftmft.node.chunks.space import DiskSpace
from raftmft.node.chunks.standins import StandIns
from raftmft.node.chunks.survey import Survey
from raftmft.node.chunks.unreferenced import UnreferencedCounter
from raftmft.node.host.datadir import DataDir, Seed
from raftmft.node.host.settings import Settings
from raftmft.node.keys.authority import Authority
from raftmft.node.keys.clusterkeys import ClusterKeys
from raftmft.node.keys.hostkeys import HostKeys
from raftmft.node.keys.vault import Vault
from raftmft.node.listener.client_listener import ClientListener
from raftmft.node.listener.ports import ClientPorts
from raftmft.node.members.faults import Faults
from raftmft.node.members.handover import Handover
from raftmft.node.members.inviting import Inviting
from raftmft.node.members.redundancy import RedundancyCheck
from raftmft.node.members.renewal import Renewal
from raftmft.node.members.rollover import Rollover
from raftmft.node.members.view import ClusterView
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import TaskRunner
from raftmft.node.services.dispatch import Dispatch
from raftmft.node.services.ftp_logins import FtpLogins
from raftmft.node.workers.settings import WorkerSettings
from raftmft.node.workers.workers import Workers
from raftmft.raft.driver import RaftDriver
from raftmft.raft.replica import Replica
from raftmft.raft.snapshots import SnapshotFolder
from raftmft.raft.snapshotter import Snapshotter
from raftmft.server.attention.configuration import ConfigurationMonitor
from raftmft.server.attention.symlinks import SymlinkMonitor
from raftmft.server.doctor.doctor import Doctor
from raftmft.store.disk import SegmentStore


class NodeContext(Protocol):
    """The parts of a node (server/components.py) that the admin API uses."""

    data_dir: DataDir
    seed: Seed
    state: ReplicatedState
    replica: Replica
    driver: RaftDriver
    snapshots: SnapshotFolder
    snapshotter: Snapshotter
    view: ClusterView
    epoch: Epoch
    keys: ClusterKeys
    host_keys: HostKeys
    worker_settings: WorkerSettings
    renewal: Renewal
    authority: Authority
    rollover: Rollover
    audit_service: AuditService
    transfers: Transfers
    backups: BackupService
    pulls: PullService
    restoring: Restoring
    handover: Handover
    locator: ChunkLocator
    scrubber: Scrubber
    scrubs: Scrubs
    gc: GcControl
    survey: Survey
    unreferenced: UnreferencedCounter
    presence: Presence
    contents: Contents
    file_restores: FileRestores
    recreation: Recreation
    local_chunks: LocalChunks
    fetcher: Fetcher
    pool: BulkPool
    outgoing: OutgoingCopies
    storage: SegmentStore
    space: DiskSpace
    repairer: Repairer
    stand_ins: StandIns
    logins: Logins
    ftp_logins: FtpLogins
    workers: Workers
    client_listener: ClientListener
    ports: ClientPorts
    dispatch: Dispatch
    settings: Settings
    admin_tls: AdminTls
    vault: Vault
    links: PeerLinks
    redundancy: RedundancyCheck
    inviting: Inviting
    faults: Faults
    doctor: Doctor
    outages: Outages
    tasks: TaskRunner
    configuration_monitor: ConfigurationMonitor
    symlink_monitor: SymlinkMonitor
    had_crashed: bool

    def placing(self) -> Placing:
        """Returns the current placement of chunks on members."""

    def not_ready(self) -> str | None:
        """Returns why the node is not ready, or None if it is ready."""

    def not_wanted(self) -> str | None:
        """Returns why load balancers should not send clients to this node, or None if they should."""
