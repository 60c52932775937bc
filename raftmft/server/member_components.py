"""Creates the components that make a node a member of its cluster: steps 2 to 4 in components.py.

They store, copy and repair chunks, run Raft, and connect to the other members. None of them serves clients.
"""

from __future__ import annotations

import secrets
from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import partial

import trio

from raftmft.cluster import hello
from raftmft.cluster.bulk import BulkPool
from raftmft.cluster.bulk_server import BulkServer
from raftmft.cluster.certificates import CLUSTER_KEY_SIZE
from raftmft.cluster.discovery import Discovery
from raftmft.cluster.fetcher import ChunkFetcher
from raftmft.cluster.forwarding import Forwarding
from raftmft.cluster.gossip import Gossip
from raftmft.cluster.joining import JoinServer
from raftmft.cluster.links import PeerLinks
from raftmft.cluster.listener import PeerListener
from raftmft.cluster.local_chunks import LocalChunks
from raftmft.cluster.relay import PrefaceGuard, RelayServer
from raftmft.cluster.repair_marker import Marker
from raftmft.cluster.repair_pipeline import BUSY_ENTRIES_S, RateBudget
from raftmft.cluster.repair_queue import RepairQueue
from raftmft.cluster.repairer import Repairer
from raftmft.cluster.replicator import Replicator
from raftmft.coordination.shortage import Shortage, of_cluster
from raftmft.coordination.swim import LoadReport
from raftmft.core.commands import ConfigSet
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.core.options import REPAIR_KEY, REPAIR_RATE_KEY, SCRUB_KEY
from raftmft.core.outcome import Outcome
from raftmft.errors import PromisesLost
from raftmft.features.backup.activity import ClientActivity
from raftmft.features.backup.restore.source import RESTORE_COMMANDS, BackupSource
from raftmft.node.api.outages import Outages
from raftmft.node.auth.logins import Logins
from raftmft.node.chunks.coverage import Coverage
from raftmft.node.chunks.dedup import Deduplicator
from raftmft.node.chunks.locator import ChunkLocator
from raftmft.node.chunks.log_scrubber import LogScrubber
from raftmft.node.chunks.logged import LoggedChunks
from raftmft.node.chunks.presence import Presence
from raftmft.node.chunks.reclaimer import Reclaimer
from raftmft.node.chunks.reference_counts import ReferenceCounts
from raftmft.node.chunks.references import files_of
from raftmft.node.chunks.reserve_copies import ReserveCopies
from raftmft.node.chunks.scrubber import Scrubber
from raftmft.node.chunks.space import DiskMonitor, look_at
from raftmft.node.chunks.standins import StandIns
from raftmft.node.chunks.sweep import CONTENT_COMMANDS
from raftmft.node.host.clock import now_ms
from raftmft.node.host.full_disk import FullDiskWait
from raftmft.node.host.settings import Settings
from raftmft.node.host.sockets import Listeners
from raftmft.node.keys.authority import Authority
from raftmft.node.keys.clusterkeys import ClusterKeys
from raftmft.node.keys.retired import RetiredKeys
from raftmft.node.listener.ports import ClientPorts
from raftmft.node.members.address import Address
from raftmft.node.members.admitting import Admitting
from raftmft.node.members.assurance import Assurance
from raftmft.node.members.distance_monitor import DistanceMonitor
from raftmft.node.members.divergence import Divergence
from raftmft.node.members.health_monitor import HealthMonitor
from raftmft.node.members.history_guard import HistoryGuard
from raftmft.node.members.inviting import Inviting
from raftmft.node.members.lagging_copies import LaggingCopies
from raftmft.node.members.level_gate import LevelGate
from raftmft.node.members.partition_monitor import PartitionMonitor
from raftmft.node.members.roster import INTRODUCTION, Roster
from raftmft.node.members.spare import SpareUpdater
from raftmft.node.members.view import ClusterView
from raftmft.node.members.worker_peers import WorkerPeers
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.reserve_keeper import ReserveKeeper
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import TaskRunner, note_error, note_run
from raftmft.node.services.failures import Failures
from raftmft.node.services.reads import Reads
from raftmft.node.workers.pressure import PressureMeter
from raftmft.node.workers.workers import Workers
from raftmft.polling import Poller
from raftmft.raft.checkpointer import Checkpointer
from raftmft.raft.driver import RaftDriver
from raftmft.raft.replica import Replica
from raftmft.raft.snapshotter import Snapshotter
from raftmft.server.opening import NodeFiles
from raftmft.server.recovery_guard import RecoveryGuard
from raftmft.server.wrap_watch import WrapWatch
from raftmft.wire.joining import JOIN, RETURN

RAFT = "raft"
GOSSIP = "gossip"


class MemberComponents:
    """The components that a node creates first, and the callbacks between them."""

    # The subclass creates these later (components.py). Here, only callbacks use them, which run once all exist.
    address: Address
    admitting: Admitting
    epoch: Epoch
    failures: Failures
    inviting: Inviting
    logins: Logins
    ports: ClientPorts
    reads: Reads
    reclaimer: Reclaimer
    workers: Workers

    def __init__(
        self,
        opened: NodeFiles,
        state: ReplicatedState,
        settings: Settings,
        listeners: Listeners,
        secret: Discovery | None,
    ) -> None:
        self.starts_again = False
        self.data_dir = opened.data_dir
        self.settings = settings
        self.listeners = listeners
        self.stop = trio.Event()
        self.removed = trio.Event()
        self.serving = trio.Event()
        self.drain_s = float(settings.drain_timeout_s)
        self.seed = opened.seed
        self.me = opened.seed.me
        self.measured = LoadReport()
        self.pressure = PressureMeter(lambda: self.workers.live.values())
        self.state = state
        self.had_crashed = opened.had_crashed
        self.poller = Poller()
        self._make_store(opened)
        try:
            self._make_raft(opened)
        except PromisesLost:  # The process continues, and rejoins as a new member (process.py).
            self.storage.close()
            raise
        placeholder_key = secrets.token_bytes(CLUSTER_KEY_SIZE)  # until ClusterKeys sets the current key
        self._make_links(opened, placeholder_key)
        self._make_chunk_transfer()
        self._make_chunk_upkeep(opened)
        self._make_checkpoints(opened)
        self._make_peer_services(opened, secret, placeholder_key)

    # --- creating ---------------------------------------------------------------------------------
    def _make_store(self, opened: NodeFiles) -> None:
        self.storage = opened.storage
        self.repair_mark = opened.repair_mark
        self.label_identity = opened.label_identity
        self.local_chunks = LocalChunks(self.storage)
        self.space = DiskMonitor(
            self.settings.name,
            self.storage.directory,
            self.settings.segment_bytes,
            lambda member: self.gossip.load_of(member),
            lambda: max(self.local_chunks.syncing_s, self.replica.persisting_s),
            lambda: self.storage.space.last,
        )
        self.storage.writer.on_refused = self.space.note_refusal

    def _make_raft(self, opened: NodeFiles) -> None:
        journal = opened.journal
        self.snapshots = opened.snapshots
        founders = [m.id for m in self.seed.members] if self.seed.founder else []
        self.full_disk = FullDiskWait(self.data_dir.path, lambda: self.driver.has_failed)
        self.full_disk.on_refused = self.space.note_refusal
        journal.await_space = self.full_disk.wait
        self.replica = Replica(self.me, founders, journal, self.state, snapshots=self.snapshots.held)
        self.replica.compaction.fit(look_at(self.data_dir.path, 0).size)
        self.driver = RaftDriver(
            self.replica,
            lambda member, body: self.links.send(member, RAFT, body),
            lambda: self.links.together,
            self.poller,
        )

    def _make_links(self, opened: NodeFiles, placeholder_key: bytes) -> None:
        """Creates the links to the other members, gossip, and this node's view of the cluster."""
        self.roster = Roster(self.seed, self.state, self._members_changed)
        self._identity = hello.LocalIdentity.load(
            self.me, self.seed.cluster_id, self.data_dir.certificates, self.roster.endorsed
        )
        self.level_gate = LevelGate(
            self._identity, self.state, self.roster, lambda: self.links.connected(), self.driver.voters
        )
        self._identity.check_release = self.level_gate.check_release
        self.view = ClusterView(self.seed, self.state, self.driver, self.roster)
        self.gossip = Gossip(
            self.me,
            (self.settings.listen, self.settings.gossip_port),
            placeholder_key,
            self.level_gate.gossip_addresses,
            by_link=lambda member, datagram: self.links.send(member, GOSSIP, datagram),
            poller=self.poller,
        )
        self.view.listen_to(self.gossip, self._load, lambda member: self.links.hears(member))
        self.gossip.subscribe(self.view.note_gossip)
        self.links = PeerLinks(
            self._identity,
            lambda: {} if self.recovery_guard.is_given_up else self.roster.peer_addresses(),
            self.roster.directory,
            on_up=self._link_up,
            on_down=self._link_down,
            dial_all=lambda: self.address.is_stale(),
            on_removed=self.removed.set,
            voters=self.view.voters,
            poller=self.poller,
        )
        self.history = HistoryGuard(
            opened.history_file,
            opened.history,
            self.replica,
            self.state,
            self.links,
            self.roster,
            self._restart,
            lambda: self.address.is_other_host(),
        )
        self._identity.check_history = self.history.begin_check
        self.driver.on_contradicted = self.history.contradicted
        self.links.on_message(RAFT, self.driver.receive)
        self.links.on_message(GOSSIP, self.gossip.came_by_link)
        self.links.on_message(INTRODUCTION, self.roster.introduced)
        self.outages = Outages(self.me, self.links)
        self.tasks = TaskRunner(self.is_leader, self.outages.task_changed)
        self.wrap_watch = WrapWatch(self.me, self.data_dir, self.links, self.outages)
        self.spare = SpareUpdater(self.data_dir, self.roster.others)
        self.divergence = Divergence(self.me, self.state, self.driver, self.links)

    def _make_chunk_transfer(self) -> None:
        """Creates the components that find, send and fetch chunks."""
        self.locator = ChunkLocator(self.me, self.links, self.local_chunks.find_many)
        self.dial = lambda member: hello.dial(
            self._identity, member, self.roster.peer_addresses()[member], "bulk", self.roster.directory
        )
        self.pool = BulkPool(self.dial, self.view.is_link_broken, window_bytes=self.view.lines.window_bytes)
        self.replicator = Replicator(
            self.me,
            self.pool.chain,
            self.view.reaches,
            self.view.may_answer,
            lambda chunk_id: self.view.takers(chunk_id, self.space.takes),
            self.space.takes,
            is_avoided=self.view.is_avoided,
            keep=self.local_chunks.put,
            lines=self.view.lines,
        )
        self.restore_source = BackupSource(self.state, self.storage)
        self.fetcher = ChunkFetcher(
            self.me,
            self.pool.get,
            self.local_chunks,
            self.view.alive,
            self.view.places,
            has_space=self.space.has_space,
            backup=self.restore_source,
            get_many=self.pool.get_many,
            lines=self.view.lines,
            trickled_bytes=self.pool.trickled_bytes,
            all_own_all=lambda: self.view.replicas() == len(self.view.storing()),
        )

    def _make_chunk_upkeep(self, opened: NodeFiles) -> None:
        """Creates the components that count, verify, repair and deduplicate the copies of chunks."""
        source = self.restore_source
        self.reference_counts = counts = ReferenceCounts(
            self.data_dir.reference_counts, self.state, self.fetcher.read, self.space.is_above_floor
        )
        self.logged = LoggedChunks(self.state, self.replica, self.storage, self.local_chunks, self.view.owns)
        self._repair_budget = budget = RateBudget(lambda: self.state.machine.options.get(REPAIR_RATE_KEY))
        is_busy = ClientActivity(self.view.is_busy, lambda: self.state.applied, BUSY_ENTRIES_S).is_busy
        self.repairer = Repairer(
            source.manifests_after_snapshot,
            self.view.owns,
            lambda: self.state.applied,
            self.local_chunks,
            self.fetcher,
            self.repair_mark,
            placement=self.placement,
            stores=lambda: any(member.id == self.me for member in self.view.storing()),
            copies=lambda ids: self.copies_on_any(ids, self.view.full_replicas()),
            is_busy=lambda: is_busy() and not self.lagging.has_spare_line,
            logged=self.logged,
            budget=budget,
            left_to_restore=source.known_in_backup,
            queue=RepairQueue(self.data_dir.repair_queue),
        )
        self.log_scrubber: LogScrubber = LogScrubber(
            opened.journal,
            self.driver,
            self.logged,
            lambda: self.snapshotter.save(),
            lambda: self.checkpointer.checkpoint.index,
            lambda: self.state.machine.options.get(SCRUB_KEY) > 0,
            self.data_dir.damaged,
            opened.log_repairs,
        )
        self.scrubber = Scrubber(
            self.storage,
            self.local_chunks,
            self.repairer,
            self.data_dir.scrub_mark,
            lambda: self.state.machine.options.get(SCRUB_KEY),
            now_ms,
            lambda ids: files_of(ids, self.state, self.fetcher.read, counts),
            log_scrubber=self.log_scrubber,
        )
        self.stand_ins = StandIns(
            self.me,
            self.view.storing,
            self.view.replicas,
            self.view.dead,
            lambda: self.state.machine.options.get(REPAIR_KEY),
            source.manifests_after_snapshot,
            lambda: self.state.applied,
            self.local_chunks,
            self.fetcher,
            Marker(self.data_dir.stand_in_mark),
            self.copies_on_any,
            is_busy,
            self.placement,
            lambda member: self.state.machine.members.epoch(member),
            RepairQueue(self.data_dir.stand_in_queue),
            budget,
        )
        self.assurance = Assurance(self.me, self.view, self.driver, self.gossip, self.repairer, self.space)
        self.coverage = Coverage(
            self.me,
            self.links,
            self.local_chunks,
            self.fetcher,
            self.replicator,
            self.view.storing,
            self.view.replicas,
            self.placement,
            self.assurance.write_policy,
            ReserveCopies(self.me, self.links, self.storage, self.local_chunks),
        )
        self.presence = Presence(
            self.logged.is_here,
            lambda: {m.id: m.name for m in self.view.members() if m.id != self.me},
            self.view.alive,
            self.locator.who_holds,
            self.fetcher.read,
            source.in_backup,
        )
        self.state.subscribe(self._applied, (*CONTENT_COMMANDS, ConfigSet, *RESTORE_COMMANDS))
        self.deduplicator = Deduplicator(self.me, self.links, self.local_chunks, self.fetcher.read, self.state, counts)
        self.forwarding = Forwarding(self.me, self.pool.chain, lambda member: self.view.member(member) is not None)

    def _make_checkpoints(self, opened: NodeFiles) -> None:
        """Creates the components that save the state and keep disk space for that."""
        self.checkpointer = Checkpointer(
            self.driver, self.state, self.data_dir.state, opened.checkpoint, self.logged.sync
        )
        self.snapshotter = Snapshotter(self.driver, self.snapshots, self.checkpointer, self.pool.get)
        self.reserve = ReserveKeeper(
            self.data_dir, self.replica, self.checkpointer, self.snapshotter, self._cluster_shortage, self._restrict
        )
        self.repairer.on_pass = note_run
        self.snapshotter.on_round = note_run
        self.snapshotter.on_error = note_error

    def _make_peer_services(self, opened: NodeFiles, secret: Discovery | None, placeholder_key: bytes) -> None:
        """Creates the cluster's keys, the monitors of the other members, and the servers of the peer port."""
        files = self.data_dir.certificates
        bulk = BulkServer(
            self.local_chunks,
            on_damaged=self.repairer.damaged,
            other=self.snapshotter.find,
            shares=self.deduplicator.shares,
            forwarding=self.forwarding,
        )
        self.prefaces = PrefaceGuard(placeholder_key, self.me)
        self.retired_keys = RetiredKeys(
            self.data_dir.retired_key, lambda: self.state.machine.settings.key, self.snapshotter.save
        )
        self.keys = ClusterKeys(
            opened.ring,
            self.retired_keys,
            self.seed,
            self.state,
            self.links,
            (self.gossip.rekey, self.prefaces.rekey),
            leads=self.is_leader,
            voters=self.view.voters,
            execute=lambda command: self.epoch.execute(command),
        )
        join_server = JoinServer(
            self.seed.cluster_id,
            files,
            {
                JOIN: lambda table: self.admitting.join(table),
                RETURN: lambda table: self.admitting.take_back(table, self.history.ensure_stopped),
            },
            self.keys.present,
        )
        self.worker_peers = WorkerPeers(
            self.seed, self.state, self.roster, self.view, files, self.links.connected, lambda: self.workers
        )
        self.gossip.subscribe(self.worker_peers.gossiped)
        self.distance_monitor = DistanceMonitor(
            self.replica, self.driver, self.links, self.gossip, self.view, self.worker_peers.refresh
        )
        self.health_monitor = HealthMonitor(
            self.data_dir, self.replica, self.local_chunks, self.gossip, self.view, self.worker_peers.refresh
        )
        self.partition_monitor = PartitionMonitor(
            self.me, self.view, self.gossip, self.links.hears, self.roster.peer_addresses
        )
        self.lagging: LaggingCopies = LaggingCopies(
            self.me,
            self.view,
            self.gossip,
            self.links,
            self.dial,
            self.replicator,
            self.repairer,
            self._repair_budget,
            self.worker_peers.refresh,
        )
        self._reloads = (self._identity.reload, join_server.reload, self.worker_peers.reload)
        self.authority = Authority(self.state, files.authority, self.keys.authority_keys, now_ms)
        relay_server = RelayServer(self.prefaces, lambda sock, preface: self.ports.arrived(sock, preface))
        self.recovery_guard: RecoveryGuard = RecoveryGuard(
            self._identity,
            self.data_dir,
            self.state,
            self.roster,
            self.links,
            self.outages,
            self._restart,
        )
        self._identity.intercept = self.recovery_guard.answer
        self.view.history_problems = lambda: self.recovery_guard.problems() + self.history.problems()
        self.view.is_given_up = lambda: self.recovery_guard.is_given_up
        self.listener = PeerListener(
            self._identity,
            self.roster.directory,
            on_control=self.links.serve,
            on_bulk=bulk.serve,
            on_relay=relay_server.take,
            join_server=join_server,
            on_data=self.worker_peers.take,
            on_secret=None if secret is None else partial(secret.answer, lambda: self.inviting.standing()),
        )

    # --- callbacks for the components -------------------------------------------------------------
    def is_leader(self) -> bool:
        """Returns whether this member is the Raft leader."""
        return self.driver.is_leader()

    def placement(self) -> int:
        """Returns the current placement epoch."""
        return self.state.machine.settings.placement

    async def copies_on_any(self, ids: list[bytes], presumed: Collection[str] = ()) -> list[int]:
        """Counts the copies on the other members, including those that are leaving."""
        return await self.locator.copies(
            ids, [m.id for m in self.view.members() if m.id != self.me and self.view.alive(m.id)], presumed
        )

    def _link_up(self, member: str) -> None:
        self.level_gate.link_up(member)
        self.driver.peer_connected(member)
        self.links.send(member, INTRODUCTION, self.roster.introduction())
        self.divergence.link_up(member)
        self.outages.link_up(member)
        self.worker_peers.refresh()
        self.history.link_up(member)

    def _restart(self) -> None:
        if not self.stop.is_set():
            self.starts_again = True
            self.drain_s = 0.0
            self.stop.set()

    def _members_changed(self, gone: set[str]) -> None:
        """Reacts to a change of the members or their addresses, and disconnects those that have lost access."""
        self.links.refresh()
        self.listener.recheck()
        self.worker_peers.refresh()
        self.spare.kick()
        self.ports.check_names()
        for member in gone:
            self.pool.cut_off(member)
        self.repairer.kick()
        if self.roster.is_removed:
            self.removed.set()

    def _link_down(self, member: str) -> None:
        self.history.link_down(member)
        self.driver.peer_disconnected(member)
        self.outages.link_down(member)
        self.worker_peers.refresh()
        self.pool.cut_off(member)  # Otherwise, pending requests would wait for a stopped process.

    def _cluster_shortage(self, own: Shortage) -> Shortage:
        voters = self.view.voters()
        if not own and not any(load and load.shortage for load in map(self.gossip.load_of, voters)):
            return Shortage.NONE
        loads = [self.gossip.load_of(voter) for voter in voters if voter != self.me and self.view.alive(voter)]
        return of_cluster([load.shortage if load else 0 for load in loads] + [own] * (self.me in voters), len(voters))

    def _restrict(self, shortage: Shortage) -> None:
        self.epoch.gate.shortage = shortage
        self.reads.must_commit = bool(shortage)
        self.logins.save_space(shortage is Shortage.CRITICAL)
        self.failures.save_space(shortage is Shortage.CRITICAL)

    def _load(self) -> LoadReport:
        """Returns this node's load, combining the periodic measurements with current values."""
        return replace(
            self.measured,
            sessions=self.workers.load,
            applied_index=self.state.applied,
            missing_chunks=max(self.repairer.lacking, self.measured.missing_chunks) + self.replicator.owed,
            share=self.assurance.share,
            has_broken_link=self.partition_monitor.has_broken_link,
            reach=self.assurance.reach(),
            is_wrapped=bool(self.settings.wrap_secret),
            position=self.distance_monitor.position,
            activity=self.pressure.activity(*self.view.arrivals()),
            work=self.health_monitor.work,
            mode="draining" if self.stop.is_set() else self.measured.mode,
            https_port=self.settings.https_port,
            https_audience=self.ports.audience,
            shortage=self.reserve.shortage,
            ftps_audience=self.ports.ftp_routing.audience,
            has_quorum=self.serving.is_set()
            and bool(self.workers.live)
            and self.view.has_quorum()
            and self.epoch.is_valid
            and self._is_joined(),
        )

    def _is_joined(self) -> bool:
        mine = self.roster.mine()
        return mine is not None and bool(mine.joined)

    def _applied(self, _: Sequence[CommittedEntry], __: Sequence[Outcome]) -> None:
        self.repairer.kick()  # Checks that this member has received its copies.
        self.reclaimer.stored()
