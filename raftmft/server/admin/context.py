"""The interface through which the admin API and the panel use their node."""

from __future__ import annotations

from typing import Protocol

from raftmft.cluster.bulk import BulkPool
from raftmft.cluster.local_chunks import LocalChunks
from raftmft.cluster.repairer import Repairer
from raftmft.features.base import Node
from raftmft.node.api.tls import AdminTls
from raftmft.node.chunks.gc_control import GcControl
from raftmft.node.chunks.health import Placing
from raftmft.node.chunks.locator import ChunkLocator
from raftmft.node.chunks.outgoing import OutgoingCopies
from raftmft.node.chunks.scrubber import Scrubber
from raftmft.node.chunks.scrubs import Scrubs
from raftmft.node.chunks.standins import StandIns
from raftmft.node.chunks.survey import Survey
from raftmft.node.chunks.unreferenced import UnreferencedCounter
from raftmft.node.host.datadir import Seed
from raftmft.node.keys.authority import Authority
from raftmft.node.listener.client_listener import ClientListener
from raftmft.node.members.faults import Faults
from raftmft.node.members.handover import Handover
from raftmft.node.members.inviting import Inviting
from raftmft.node.members.redundancy import RedundancyCheck
from raftmft.node.members.renewal import Renewal
from raftmft.node.members.rollover import Rollover
from raftmft.node.runtime.tasks import TaskRunner
from raftmft.node.services.dispatch import Dispatch
from raftmft.node.services.ftp_logins import FtpLogins
from raftmft.node.workers.settings import WorkerSettings
from raftmft.raft.replica import Replica
from raftmft.server.attention.symlinks import SymlinkMonitor
from raftmft.server.doctor.doctor import Doctor
from raftmft.store.disk import SegmentStore


class NodeContext(Node, Protocol):
    """The parts of a node (server/components.py) that the operations on the cluster use, besides those of features."""

    seed: Seed
    replica: Replica
    worker_settings: WorkerSettings
    renewal: Renewal
    authority: Authority
    rollover: Rollover
    handover: Handover
    locator: ChunkLocator
    scrubber: Scrubber
    scrubs: Scrubs
    gc: GcControl
    survey: Survey
    unreferenced: UnreferencedCounter
    local_chunks: LocalChunks
    pool: BulkPool
    outgoing: OutgoingCopies
    storage: SegmentStore
    repairer: Repairer
    stand_ins: StandIns
    ftp_logins: FtpLogins
    client_listener: ClientListener
    dispatch: Dispatch
    admin_tls: AdminTls
    redundancy: RedundancyCheck
    inviting: Inviting
    faults: Faults
    doctor: Doctor
    tasks: TaskRunner
    symlink_monitor: SymlinkMonitor

    def placing(self) -> Placing:
        """Returns the current placement of chunks on members."""

    def not_ready(self) -> str | None:
        """Returns why the node is not ready, or None if it is ready."""

    def not_wanted(self) -> str | None:
        """Returns why load balancers should not send clients to this node, or None if they should."""
