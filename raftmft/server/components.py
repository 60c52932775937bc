"""Creates the components of a node from its opened files (opening.py). Each may depend on those before it.

1. The locked data directory, keys, settings       no other process can use the files
2. The chunk store                                 peers can store and fetch chunks
3. State machine, journal, replica, driver         Raft can vote and apply, but nothing is served yet
4. Peer links, the peer listener, gossip           other members see this node, and it can win an election
5. The leader's duties, this member's epoch        commands can be proposed
6. Features, workers, client ports                 clients are served
7. The admin API and the panel                     available from step 4, so that administrators can watch the start
"""

from __future__ import annotations

import secrets
from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import partial

import trio

from raftmft import __version__
from raftmft.cluster import hello
from raftmft.cluster.bulk import BulkPool
from raftmft.cluster.bulk_server import BulkServer
from raftmft.cluster.certificates import CLUSTER_KEY_SIZE
from raftmft.cluster.discovery import Discovery
from raftmft.cluster.fetcher import Fetcher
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
from raftmft.coordination.swim import Load
from raftmft.core.commands import ConfigSet, ExpireMember
from raftmft.core.identity.commands import Arrange, PlanStep
from raftmft.core.levels import ENCRYPTION, EXPECTED_FILES, SMALL_FILES
from raftmft.core.machine.state_machine import Entry
from raftmft.core.options import GC_AUDIT_KEY, REPAIR_KEY, REPAIR_RATE_KEY, SCRUB_KEY
from raftmft.core.outcome import Outcome
from raftmft.core.validity import Validity
from raftmft.errors import PromisesLost
from raftmft.features.backup.activity import ClientActivity
from raftmft.features.backup.feature import BackupFeature
from raftmft.features.backup.restore.source import RESTORE_COMMANDS, BackupSource
from raftmft.features.base import FeatureSet
from raftmft.features.rules.feature import RulesFeature
from raftmft.node.api.outages import Outages
from raftmft.node.api.tls import AdminTls
from raftmft.node.auth.logins import Logins
from raftmft.node.auth.session_limits import SessionLimitWaiter
from raftmft.node.chunks.chunks import Chunks
from raftmft.node.chunks.confirmation import Confirmation
from raftmft.node.chunks.contents import Contents
from raftmft.node.chunks.count_audit import CountAudit
from raftmft.node.chunks.coverage import Coverage
from raftmft.node.chunks.dedup import Deduplicator
from raftmft.node.chunks.gc_control import GcControl
from raftmft.node.chunks.health import Placing
from raftmft.node.chunks.incoming import IncomingCopies
from raftmft.node.chunks.inuse import InUse
from raftmft.node.chunks.locator import ChunkLocator
from raftmft.node.chunks.log_scrubber import LogScrubber
from raftmft.node.chunks.logged import LoggedChunks
from raftmft.node.chunks.outgoing import OutgoingCopies
from raftmft.node.chunks.presence import Presence
from raftmft.node.chunks.reclaimer import Reclaimer
from raftmft.node.chunks.reference_counts import ReferenceCounts
from raftmft.node.chunks.references import files_of
from raftmft.node.chunks.reserve_copies import ReserveCopies
from raftmft.node.chunks.scrubber import Scrubber
from raftmft.node.chunks.space import DiskSpace, look_at
from raftmft.node.chunks.standins import StandIns
from raftmft.node.chunks.surplus import Surplus
from raftmft.node.chunks.sweep import CONTENT_COMMANDS, Sweeper
from raftmft.node.host.clock import now_ms
from raftmft.node.host.full_disk import FullDiskWait
from raftmft.node.host.settings import Settings
from raftmft.node.host.sockets import Listeners
from raftmft.node.keys.authority import Authority
from raftmft.node.keys.clusterkeys import ClusterKeys
from raftmft.node.keys.hostkeys import HostKeys
from raftmft.node.keys.retired import RetiredKeys
from raftmft.node.keys.vault import Vault
from raftmft.node.listener.ports import ClientPorts
from raftmft.node.listener.relays import Relays
from raftmft.node.listener.rsa_certificate import RsaCertificates
from raftmft.node.members.address import Address
from raftmft.node.members.admitting import Admitting
from raftmft.node.members.assurance import Assurance
from raftmft.node.members.broken_links import BrokenLinks
from raftmft.node.members.copies import WITNESS
from raftmft.node.members.distance_monitor import DistanceMonitor
from raftmft.node.members.divergence import Divergence
from raftmft.node.members.handover import Handover
from raftmft.node.members.health_monitor import HealthMonitor
from raftmft.node.members.history_guard import HistoryGuard
from raftmft.node.members.inviting import Inviting
from raftmft.node.members.lagging_copies import LaggingCopies
from raftmft.node.members.leader import LeaderDuties
from raftmft.node.members.quorum import QuorumWatch
from raftmft.node.members.renewal import Renewal
from raftmft.node.members.rollover import Rollover
from raftmft.node.members.roster import INTRODUCTION, Roster
from raftmft.node.members.spare import SpareUpdater
from raftmft.node.members.view import ClusterView
from raftmft.node.members.worker_peers import WorkerPeers
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.failover import Failover
from raftmft.node.runtime.reserve_keeper import ReserveKeeper
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import TaskRunner, note_error, note_run
from raftmft.node.services.bandwidth import Bandwidth
from raftmft.node.services.dispatch import Dispatch
from raftmft.node.services.failures import Failures
from raftmft.node.services.files import Files
from raftmft.node.services.ftp_logins import FtpLogins
from raftmft.node.services.https.services import HttpsServices
from raftmft.node.services.inline_uploads import InlineUploads
from raftmft.node.services.inspector import Inspector
from raftmft.node.services.local_opens import LocalOpens
from raftmft.node.services.logouts import Logouts
from raftmft.node.services.open_journals import JournalService
from raftmft.node.services.reads import Reads
from raftmft.node.services.resumable import ResumableUploads
from raftmft.node.services.staged_uploads import StagedUploads
from raftmft.node.services.whole_files import WholeFiles
from raftmft.node.services.writer_probes import WriterProbes
from raftmft.node.workers.board import Board
from raftmft.node.workers.evictions import Evictions
from raftmft.node.workers.leftovers import adopt_segments, check_exit
from raftmft.node.workers.places import PlaceCache
from raftmft.node.workers.pressure import PressureMeter
from raftmft.node.workers.settings import WorkerSettings
from raftmft.node.workers.workers import Worker, Workers
from raftmft.polling import Poller
from raftmft.raft.checkpointer import Checkpointer
from raftmft.raft.driver import RaftDriver
from raftmft.raft.replica import Replica
from raftmft.raft.snapshotter import Snapshotter
from raftmft.server.attention.symlinks import SymlinkMonitor
from raftmft.server.features import FEATURES
from raftmft.server.offline.bootstrap import bootstrap_command
from raftmft.server.opening import NodeFiles
from raftmft.wire.joining import JOIN, RENEW, RETURN
from raftmft.wire.worker.control import Greeting

WINDOW_CHUNKS = 8
RAFT = "raft"
GOSSIP = "gossip"


class Components:
    """The components of a node, and the callbacks between them. `Node` (app.py) runs them."""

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
        self.measured = Load()
        self._was_ready = False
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
        self._make_links(opened, secret)

    # --- creating ---------------------------------------------------------------------------------
    def _make_raft(self, opened: NodeFiles) -> None:
        journal = opened.journal
        self.snapshots = opened.snapshots
        founders = [m.id for m in self.seed.members] if self.seed.founder else []
        self.full_disk = FullDiskWait(self.data_dir.path, lambda: self.driver.has_failed)
        journal.await_space = self.full_disk.wait
        self.replica = Replica(self.me, founders, journal, self.state, snapshots=self.snapshots.held)
        self.replica.compaction.fit(look_at(self.data_dir.path, 0).size)
        self.replica.reads.may_confirm_itself = lambda: self.state.machine.settings.level >= SMALL_FILES
        self.driver = RaftDriver(
            self.replica,
            lambda member, body: self.links.send(member, RAFT, body),
            lambda: self.links.together,
            self.poller,
        )

    def _make_store(self, opened: NodeFiles) -> None:
        self.storage = opened.storage
        self.repair_mark = opened.repair_mark
        self.label_identity = opened.label_identity
        self.local_chunks = LocalChunks(self.storage)
        self.space = DiskSpace(
            self.settings.name,
            self.storage.directory,
            self.settings.segment_bytes,
            lambda member: self.gossip.load_of(member),
            lambda: max(self.local_chunks.syncing_s, self.replica.persisting_s),
            lambda: self.storage.space.last,
        )

    def _make_links(self, opened: NodeFiles, secret: Discovery | None) -> None:
        files = self.data_dir.certificates
        placeholder_key = secrets.token_bytes(CLUSTER_KEY_SIZE)  # until ClusterKeys sets the current key
        self.roster = Roster(self.seed, self.state, self._members_changed)
        me = hello.LocalIdentity.load(self.me, self.seed.cluster_id, files, self.roster.endorsed)
        self.view = ClusterView(self.seed, self.state, self.driver, self.roster)
        self.gossip = Gossip(
            self.me,
            (self.settings.listen, self.settings.gossip_port),
            placeholder_key,
            self.roster.gossip_addresses,
            by_link=lambda member, datagram: self.links.send(member, GOSSIP, datagram),
        )
        self.view.listen_to(self.gossip, self._load, lambda member: self.links.hears(member))
        self.gossip.subscribe(self.view.note_gossip)
        self.links = PeerLinks(
            me,
            self.roster.peer_addresses,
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
            self._restart_to_rejoin,
            lambda: self.address.is_other_host(),
        )
        me.check_history = self.history.begin_check
        self.driver.on_contradicted = self.history.contradicted
        self.view.history_problems = self.history.problems
        self.links.on_message(RAFT, self.driver.receive)
        self.links.on_message(GOSSIP, self.gossip.came_by_link)
        self.links.on_message(INTRODUCTION, self.roster.introduced)
        self.outages = Outages(self.me, self.links, lambda: self.state.machine.settings.level >= EXPECTED_FILES)
        self.tasks = TaskRunner(self.is_leader, self.outages.task_changed)
        self.spare = SpareUpdater(self.data_dir, self.roster.others)
        self.divergence = Divergence(self.me, self.state, self.driver, self.links)
        self.locator = ChunkLocator(self.me, self.links, self.local_chunks.find_many)
        self.dial = lambda member: hello.dial(
            me, member, self.roster.peer_addresses()[member], "bulk", self.roster.directory
        )
        self.pool = BulkPool(self.dial, self.view.is_link_broken, window_bytes=self.view.lines.window_bytes)
        self.replicator = Replicator(
            self.me,
            self.pool.chain,
            self.view.reaches,
            self.links.hears,
            lambda chunk_id: self.view.takers(chunk_id, self.space.takes),
            self.space.takes,
            is_avoided=self.view.is_avoided,
            lines=self.view.lines,
        )
        self.restore_source = source = BackupSource(self.state, self.storage)
        self.fetcher = Fetcher(
            self.me,
            self.pool.get,
            self.local_chunks,
            self.view.alive,
            self.view.places,
            has_space=self.space.has_space,
            backup=source,
            get_many=self.pool.get_many,
            lines=self.view.lines,
            trickled_bytes=self.pool.trickled_bytes,
            all_own_all=lambda: self.view.replicas() == len(self.view.storing()),
        )
        self.reference_counts = counts = ReferenceCounts(
            self.data_dir.reference_counts, self.state, self.fetcher.read, self.space.is_above_floor
        )
        self.logged = LoggedChunks(self.state, self.replica, self.storage, self.local_chunks, self.view.owns)
        budget = RateBudget(lambda: self.state.machine.options.get(REPAIR_RATE_KEY))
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
            lambda: self.snapshotter.make() if self.state.needs_snapshot_files else self.snapshotter.save(),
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
            lambda: (
                self.state.machine.options.get(REPAIR_KEY) if self.state.machine.settings.level >= ENCRYPTION else 0
            ),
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
            self.view.write_quorum,
            self.assurance.extra_copies,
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
        self.state.subscribe(self._applied, (*CONTENT_COMMANDS, ConfigSet, Arrange, PlanStep, *RESTORE_COMMANDS))
        self.deduplicator = Deduplicator(self.me, self.links, self.local_chunks, self.fetcher.read, self.state, counts)
        self.forwarding = Forwarding(self.me, self.pool.chain, lambda member: self.view.member(member) is not None)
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
                RENEW: lambda table: self.admitting.renew(table),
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
        self.lagging: LaggingCopies = LaggingCopies(
            self.me,
            self.view,
            self.gossip,
            self.links,
            self.dial,
            self.replicator,
            self.repairer,
            budget,
            self.worker_peers.refresh,
        )
        self._reloads = (me.reload, join_server.reload, self.worker_peers.reload)
        self.authority = Authority(self.state, files.authority, self.keys.authority_keys, now_ms)
        relay_server = RelayServer(self.prefaces, lambda sock, preface: self.ports.arrived(sock, preface))
        self.listener = PeerListener(
            me,
            self.roster.directory,
            on_control=self.links.serve,
            on_bulk=bulk.serve,
            on_relay=relay_server.take,
            join_server=join_server,
            on_data=self.worker_peers.take,
            on_secret=None if secret is None else partial(secret.answer, lambda: self.inviting.standing()),
        )

    def make_services(self, run_name: str, log_fd: int | None) -> None:
        """Creates the remaining components. With the constructor, this would be too long a step of the event loop."""
        self.epoch = Epoch(
            self.driver,
            self.me,
            lambda: self.state.machine.settings.level,
            lambda: self.state.machine.members.epoch(self.me),
            lambda: self.duties.level_due(),
        )
        self.state.subscribe(self.epoch.applied, [ExpireMember])
        self.admitting: Admitting = Admitting(
            self.state, self.epoch, self.data_dir.certificates, self.keys.present, now_ms, self._is_dead, self.authority
        )
        self.renewal = Renewal(
            self.seed.cluster_id,
            self.me,
            self.data_dir.certificates,
            self.state,
            self.epoch,
            self.authority,
            self._reloads,
            now_ms,
        )
        self.address = Address(self.settings, self.roster, self.epoch, lambda: self.state.machine.settings.level)
        self.logins = Logins(
            self.state, self.epoch, self.me, self.keys.present, lambda user, login: limit_waiter.wait(user, login)
        )
        self.in_use = in_use = InUse(
            self.state.machine.uploads.is_live, self.state.machine.namespace.is_current, self.fetcher.read
        )
        self.outgoing = OutgoingCopies(self.pool.chain, self.links.hears, self.storage.read_unverified)
        incoming = IncomingCopies(self.storage.index, self.local_chunks, self.deduplicator)
        self.chunks = Chunks(
            self.me,
            self.storage,
            self.replicator,
            self.fetcher,
            self.repairer,
            self.view.storing,
            self.view.replicas,
            self.coverage,
            self.view.write_quorum,
            self.deduplicator,
            in_use,
            self.outgoing,
            lambda: self.space.volume([m.id for m in self.view.storing()], self.view.replicas()),
            self.presence,
            self.assurance.extra_copies,
        )
        surplus = Surplus(
            self.me,
            self.links,
            self.local_chunks,
            self.storage,
            self.state.machine.path,
            self.view.placed,
            self.deduplicator.shares,
            self.fetcher.read,
            self.reference_counts,
            lambda: not self._is_joined(),
            self.data_dir.surplus_mark,
            self.assurance.is_working,
        )
        self.sweeper = Sweeper(
            self.me,
            self.state,
            self.epoch,
            self.links,
            self.local_chunks,
            self.storage,
            in_use,
            surplus,
            self.fetcher.read,
            self.reference_counts,
        )
        self.sweeper.has_fork = self.history.has_fork
        self.count_audit = CountAudit(
            self.reference_counts,
            self.data_dir.gc_report,
            self.data_dir.recount,
            lambda: self.state.machine.options.get(GC_AUDIT_KEY),
            self.outages.audited,
        )
        self.gc = GcControl(self.me, self.links, self.reference_counts, self.count_audit, self.sweeper)
        self.vault = Vault(self.state, self.epoch, self.keys.present)
        self.contents = Contents(
            self.me,
            self.state.machine,
            self.epoch,
            self.fetcher,
            self.coverage,
            in_use,
            self.vault.content_keys,
            self.presence,
        )
        self.reads = reads = Reads(self.state, self.epoch, self.me)
        self.symlink_monitor = SymlinkMonitor(self.state, self.epoch)
        self.bandwidth = Bandwidth(
            self.me,
            self.links,
            self.driver,
            lambda user: self.state.machine.profiles.rates(user),
            lambda: self.workers.live.values(),
        )
        self.state.subscribe(self.bandwidth.changed, Bandwidth.COMMANDS)
        self.open_journals = JournalService(self.state, self.epoch, self.me, reads, self.data_dir, self.poller)
        self.place_cache = PlaceCache(self.storage.index)
        self.local_opens = LocalOpens(self.state, reads, in_use, self.place_cache, self.open_journals)
        inline_uploads = InlineUploads(
            self.state, self.epoch, self.chunks, lambda: self.view.can_store(self.space.takes), self.view.has_witness
        )
        staged = StagedUploads(self.state, self.epoch, self.chunks, lambda: self.view.can_store(self.space.takes))
        self.inline_uploads = inline_uploads
        self.staged_uploads = staged
        self.failures = Failures(self.state.machine, self.epoch, self.me)
        self.https_services = HttpsServices(
            self.state, self.epoch, self.me, self.logins, self.bandwidth, self.outages, self.links
        )
        self.https_services.handlers.append(ResumableUploads(self.state, self.epoch, self.chunks, inline_uploads))
        self.https_services.handlers.append(WholeFiles(self.state, self.epoch, self.chunks, reads))
        self.failover = Failover(self)
        self.features = FeatureSet(self, FEATURES)
        self.inspector: Inspector = self.features.get(RulesFeature).inspector
        self.features.all()  # They add handlers to those of the HTTPS port.
        self.files = Files(self.state, self.epoch, self.chunks, reads, self.inspector)
        self.relays = Relays(lambda: self.workers, self.prefaces, self.roster.peer_addresses)
        self.ftp_logins = FtpLogins(self.state, self.epoch, self.logins, self.bandwidth)
        self.logouts = Logouts(
            self.state.machine, self.epoch, self.me, self.files, self.failures, lambda: self.workers.live.values()
        )
        probes = WriterProbes(self.state, self.me, self.links, lambda: self.workers.live.values())
        self.rsa_certificates: RsaCertificates = RsaCertificates(
            self.me, self.state, self.epoch, self.vault, self.view.has_quorum, lambda: self.ports.certificates
        )
        self.dispatch = Dispatch(
            self.epoch,
            self.logins,
            self.logouts,
            self.files,
            self.chunks,
            self.bandwidth,
            self._greet,
            lambda: self.worker_settings.settled(),
            self.local_opens,
            inline_uploads,
            self.failures,
            [
                *self.https_services.handlers,
                self.relays,
                self.ftp_logins,
                self.outgoing,
                incoming,
                self.place_cache,
                probes,
                self.rsa_certificates,
                staged,
            ],
        )
        self.board = self.replica.lease.host = Board(self.state, self._wants_lease)
        self.workers: Workers = Workers(
            self.settings.worker_count,
            self.dispatch.handle,
            self._worker_gone,
            lambda start: f"worker{run_name}x{start}",
            ("--log-level", self.settings.log_level, "--log-format", self.settings.log_format),
            log_fd,
            (self.board.descriptor,),
            self.poller,
        )
        self.worker_settings: WorkerSettings = WorkerSettings(
            self.state, self.keys.host_keys, self.vault.content_keys, self.workers
        )
        self.ports: ClientPorts = ClientPorts(self, self.logins.queue.pending)
        self.rollover = Rollover(
            self.me,
            self.state,
            self.epoch,
            self.authority,
            self.renewal,
            self.keys.present,
            self.is_leader,
            self.ports.check_names,
            now_ms,
            self.driver.cluster_time_ms,
        )
        limit_waiter: SessionLimitWaiter = SessionLimitWaiter(
            self.me,
            self.state.machine,
            self.links,
            self.epoch,
            self.workers,
            self.ports.sftp.origins,
            self._is_dead,
            lambda member: member in self.view.assessment.failing,
        )
        self.evictions = Evictions(self.workers, self.ports.cut)
        self.host_keys = HostKeys(self.state, self.epoch, self.keys, self.driver, now_ms)
        self.state.subscribe(self.evictions.applied, Evictions.COMMANDS)
        self.state.on_installed(self._installed)
        bootstrap = bootstrap_command(self.seed) if self.seed.founder else None
        self.duties: LeaderDuties = LeaderDuties(
            self.driver,
            self.state,
            bootstrap,
            self.view.lost,
            self.me,
            lambda: self.view.assessment.avoided,
            lambda: self.view.distances.outlying,
        )
        self.broken_links = BrokenLinks(self.me, self.links, self.driver, self.view, lambda: self.stop.is_set())
        self.handover = Handover(
            self.me,
            self.links,
            self.driver,
            self.roster,
            self.repairer,
            self.view.states,
            self.features.get(BackupFeature).lacks_share,
            self.duties.nominate,
            self.distance_monitor.keep_leader,
        )
        self.confirmation = Confirmation(
            self.me,
            self.logged,
            lambda: self.state.applied,
            self.view.placed,
            self.handover.markers,
            lambda chunk_id: self.view.takers(chunk_id, self.space.takes),
            self.coverage.ensure_chunks,
        )
        # If this node's disk does not respond, its clients are better served by another member.
        self.watch = QuorumWatch(
            self.epoch, lambda: self.view.has_quorum() and self.space.answers(), self.workers.kill_all_sessions
        )
        self.reclaimer = Reclaimer(
            self.storage,
            lambda: list(self.workers.live.values()),
            self.chunks.uploads_of,
            lambda: self.measured.bytes_per_s,
            self.repairer.damaged,
        )
        self.admin_tls = AdminTls(
            self.settings, self.data_dir, self.listeners.admin.getsockname()[0], self.authority.for_ports
        )
        self.inviting: Inviting = Inviting(self.seed, self.authority, self.epoch, self.view, self.keys.present)

    def _load(self) -> Load:
        """Returns this node's load, combining the periodic measurements with current values."""
        return replace(
            self.measured,
            sessions=self.workers.load,
            applied_index=self.state.applied,
            missing_chunks=max(self.repairer.lacking, self.measured.missing_chunks) + self.replicator.owed,
            share=self.assurance.share,
            has_broken_link=self.assurance.has_broken_link,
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

    def certificate_expiries(self) -> dict[str, Validity]:
        """Returns the validity of the certificates of this node's ports and of the CA, by description."""
        name = self.settings.name
        authority = self.authority
        return {
            f"the certificate of {name}'s admin port": self.admin_tls.validity,
            f"the certificate of {name}'s {self.ports.certificate_protocol} port": self.ports.validity,
            "the certificate of the cluster's authority": Validity(0, authority.switch_ms() or authority.end_ms()),
        }

    def mode(self) -> str:
        """Returns this member's mode, such as "witness"."""
        mine = self.roster.mine()
        return mine.mode if mine is not None else self.seed.member(self.me).mode

    def _is_joined(self) -> bool:
        mine = self.roster.mine()
        return mine is not None and bool(mine.joined)

    def _applied(self, _: Sequence[Entry], __: Sequence[Outcome]) -> None:
        self.repairer.kick()  # Checks that this member has received its copies.
        self.reclaimer.stored()

    def _installed(self) -> None:
        """Ends this node's sessions after a snapshot was installed, because its components missed those entries."""
        self.repairer.kick()
        if self.epoch.begun.is_set():
            self.epoch.over.set()

    # --- callbacks for the components -------------------------------------------------------------
    def is_leader(self) -> bool:
        """Returns whether this member is the Raft leader."""
        return self.driver.status().role == "leader"

    def placement(self) -> int:
        """Returns the current placement epoch."""
        return self.state.machine.settings.placement

    async def copies_on_any(self, ids: list[bytes], presumed: Collection[str] = ()) -> list[int]:
        """Counts the copies on the other members, including those that are leaving."""
        return await self.locator.copies(
            ids, [m.id for m in self.view.members() if m.id != self.me and self.view.alive(m.id)], presumed
        )

    def placing(self) -> Placing:
        """Returns the inputs that currently determine the owners of chunks."""
        storing = self.view.storing()
        return Placing(
            self.view.members(),
            storing,
            self.view.replicas(),
            frozenset(member.id for member in storing if not self.space.takes(member.id)),
            self.restore_source.in_backup if self.restore_source.is_active else None,
        )

    def _link_up(self, member: str) -> None:
        self.driver.peer_connected(member)
        self.links.send(member, INTRODUCTION, self.roster.introduction())
        self.divergence.link_up(member)
        self.outages.link_up(member)
        self.worker_peers.refresh()
        self.history.link_up(member)

    def _restart_to_rejoin(self) -> None:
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

    def _is_dead(self, member: str) -> bool:
        return self.view.states().get(member, "dead") == "dead" and not self.links.hears(member)

    def _cluster_shortage(self, own: Shortage) -> Shortage:
        voters = self.view.voters()
        loads = [self.gossip.load_of(voter) for voter in voters if voter != self.me and self.view.alive(voter)]
        return of_cluster([load.shortage if load else 0 for load in loads] + [own] * (self.me in voters), len(voters))

    def _restrict(self, shortage: Shortage) -> None:
        self.epoch.gate.shortage = shortage
        self.reads.must_commit = bool(shortage)
        self.logins.save_space(shortage is Shortage.CRITICAL)
        self.failures.save_space(shortage is Shortage.CRITICAL)

    def _wants_lease(self) -> bool:
        """A node that is stopping lets its read lease expire first, so that its absence delays no commit."""
        if self.reads.must_commit:
            return False
        return self.epoch.is_valid and not self.stop.is_set() and self.measured.mode != WITNESS

    def _greet(self, worker: Worker) -> Greeting:
        self.worker_peers.greet(worker)
        return Greeting(
            self.settings.name,
            self.worker_settings.greet(worker),
            str(self.data_dir.chunks),
            worker.name,
            self.settings.segment_bytes,
            WINDOW_CHUNKS,
            f"raftmft_{__version__}",
            self.settings.traces_endpoint,
            self.board.descriptor,
            self.state.machine.path,
            (self.settings.proxy, self.settings.proxy_password_file, *self.settings.proxy_bypass),
        )

    async def _worker_gone(self, worker: Worker) -> None:
        check_exit(worker, self.data_dir.chunks)
        self.local_chunks.note_delay(worker.name, 0.0, 0)
        await self.dispatch.worker_gone(worker)
        losses = self.repair_mark.losses
        await adopt_segments(worker, self.data_dir.chunks, self.storage.index)
        if self.repair_mark.losses != losses:
            self.repairer.kick()

    def not_wanted(self) -> str | None:
        """Returns why load balancers should not send clients here, or None if they should.

        An election is not a reason, because it would take all members out of rotation at the same time.
        """
        if self.stop.is_set():
            return "this node is stopping"
        if self.mode() in ("draining", "leaving"):
            return f"this member is {self.mode()}"
        if not self.serving.is_set() or not self.workers.live:
            return "this node is starting"
        if not self.epoch.is_valid:
            return "this node was declared dead and is rejoining its cluster"
        return "no quorum" if self.watch.has_given_up else self.assurance.why_unfit()

    def not_ready(self) -> str | None:
        """Returns why this node is not ready, or None if it serves clients and stores all chunks that it should."""
        if self.stop.is_set():
            return "this node is stopping"
        if not self.serving.is_set():
            return "this node has not joined its cluster yet"
        if not self.view.has_quorum():
            return "no quorum"
        if self.epoch.over.is_set():
            return "this node was declared dead and is rejoining its cluster"
        if not self.workers.live:
            return "no worker is running yet"
        # If all members are alive, do not wait for chunks that none of them stores. `status` reports those.
        lost = self.repairer.given_up if set(self.view.states().values()) <= {"alive"} else 0
        if self.replica.can_apply() or self.repairer.missing > lost or not self.repairer.caught_up:
            return "this node is still catching up"
        # Only until it is first ready, so that finishing an upgrade does not take all members out of rotation.
        if not self._was_ready and (self.duties.level_due() or self.keys.needs_vault()):
            return "the cluster is still setting up its feature level and keys"
        self._was_ready = True
        return self.assurance.why_unfit()
