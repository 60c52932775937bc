"""Creates the components of a node from its opened files (opening.py). Each may depend on those before it.

1. The locked data directory, keys, settings       no other process can use the files
2. The chunk store                                 peers can store and fetch chunks
3. State machine, journal, replica, driver         Raft can vote and apply, but nothing is served yet
4. Peer links, the peer listener, gossip           other members see this node, and it can win an election
5. The leader's duties, this member's epoch        commands can be proposed
6. Features, workers, client ports                 clients are served
7. The admin API and the panel                     available from step 4, so that administrators can watch the start

Steps 2 to 4 are in member_components.py. Step 6 sees no state below the previous release's feature level, except in
its constructors (node/members/level_gate.py).
"""

from __future__ import annotations

from raftmft import __version__
from raftmft.core.commands import ExpireMember
from raftmft.core.levels import PREVIOUS_RELEASE
from raftmft.core.options import GC_AUDIT_KEY
from raftmft.core.validity import Validity
from raftmft.features.backup.feature import BackupFeature
from raftmft.features.base import FeatureSet
from raftmft.features.rules.feature import RulesFeature
from raftmft.node.api.tls import AdminTls
from raftmft.node.auth.logins import Logins
from raftmft.node.auth.session_limits import SessionLimitWaiter
from raftmft.node.chunks.chunks import Chunks
from raftmft.node.chunks.confirmation import ChunkConfirmation
from raftmft.node.chunks.contents import ContentStore
from raftmft.node.chunks.count_audit import CountAudit
from raftmft.node.chunks.erasure import DiskEraser
from raftmft.node.chunks.gc_control import GcControl
from raftmft.node.chunks.health import Placing
from raftmft.node.chunks.incoming import IncomingCopies
from raftmft.node.chunks.inuse import InUse
from raftmft.node.chunks.outgoing import OutgoingCopies
from raftmft.node.chunks.reclaimer import Reclaimer
from raftmft.node.chunks.surplus import Surplus
from raftmft.node.chunks.sweep import Sweeper
from raftmft.node.host.clock import now_ms
from raftmft.node.keys.hostkeys import HostKeys
from raftmft.node.keys.vault import Vault
from raftmft.node.listener.ports import ClientPorts
from raftmft.node.listener.relays import Relays
from raftmft.node.listener.rsa_certificate import RsaCertificates
from raftmft.node.members.address import Address
from raftmft.node.members.admitting import Admitting
from raftmft.node.members.broken_links import BrokenLinks
from raftmft.node.members.copies import WITNESS
from raftmft.node.members.handover import Handover
from raftmft.node.members.headroom import Headroom
from raftmft.node.members.inviting import Inviting
from raftmft.node.members.leader import LeaderDuties
from raftmft.node.members.level_gate import STARTING
from raftmft.node.members.quorum import QuorumWatch
from raftmft.node.members.renewal import Renewal
from raftmft.node.members.rollover import Rollover
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.failover import Failover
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
from raftmft.node.workers.settings import WorkerSettings
from raftmft.node.workers.workers import Worker, Workers
from raftmft.server.attention.symlinks import SymlinkMonitor
from raftmft.server.features import FEATURES
from raftmft.server.member_components import MemberComponents
from raftmft.server.offline.bootstrap import bootstrap_command
from raftmft.wire.worker.control import Greeting

WINDOW_CHUNKS = 8


class Components(MemberComponents):
    """All components of a node, and the callbacks between them. `Node` (app.py) runs them."""

    _was_ready = False

    # --- creating ---------------------------------------------------------------------------------
    def make_services(self, run_name: str, log_fd: int | None) -> None:
        """Creates the remaining components. With the constructor, this would be too long a step of the event loop."""
        self._make_epoch_and_logins()
        self.state.on_installed(self._installed)
        with self.state.from_level(PREVIOUS_RELEASE):
            self._make_content_services()
            self._make_request_handlers()
            self._make_workers(run_name, log_fd)
            self._make_duties()

    def _make_epoch_and_logins(self) -> None:
        """Creates this member's epoch, through which commands are proposed, and what admits members and users."""
        self.epoch = Epoch(
            self.driver,
            self.me,
            lambda: self.state.machine.settings.level,
            lambda: self.state.machine.members.epoch(self.me),
        )
        self.state.subscribe(self.epoch.applied, [ExpireMember])
        self.admitting = Admitting(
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
        self.address = Address(self.settings, self.roster, self.epoch)
        self.logins = Logins(
            self.state, self.epoch, self.me, self.keys.present, lambda user, login: self._limit_waiter.wait(user, login)
        )

    def _make_content_services(self) -> None:
        """Creates the components that store and read the content of files, and that collect garbage."""
        self.in_use = in_use = InUse(
            self.state.machine.uploads.is_live, self.state.machine.namespace.is_current, self.fetcher.read
        )
        self.outgoing = OutgoingCopies(self.pool.chain, self.links.hears, self.storage.read_unverified)
        self._incoming = IncomingCopies(self.storage.index, self.local_chunks, self.deduplicator, self.space)
        self.chunks = Chunks(
            self.me,
            self.storage,
            self.replicator,
            self.fetcher,
            self.repairer,
            self.view.storing,
            self.view.replicas,
            self.coverage,
            self.assurance.write_policy,
            self.deduplicator,
            in_use,
            self.outgoing,
            lambda: self.space.volume([m.id for m in self.view.storing()], self.view.replicas()),
            self.presence,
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
        self.contents = ContentStore(
            self.me,
            self.state.machine,
            self.epoch,
            self.fetcher,
            self.coverage,
            in_use,
            self.vault.content_keys,
            self.presence,
            lambda is_encrypted, size: self.inline_uploads.may_log_content(is_encrypted, size),  # created below
        )

    def _make_request_handlers(self) -> None:
        """Creates the features, and the handlers of the workers' requests."""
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
        self.local_opens = LocalOpens(self.state, reads, self.in_use, self.place_cache, self.open_journals)
        inline_uploads = InlineUploads(
            self.state,
            self.epoch,
            self.chunks,
            lambda: self.view.can_store(self.space.takes),
            self.view.has_witness,
            self.assurance.log_window.admit,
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
                self._incoming,
                self.place_cache,
                probes,
                self.rsa_certificates,
                staged,
            ],
        )

    def _make_workers(self, run_name: str, log_fd: int | None) -> None:
        """Creates the pool of workers, the client ports, and the components that depend on them."""
        self.board = self.replica.lease.host = Board(self.state, self._wants_lease)
        self.workers = Workers(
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
        self.ports = ClientPorts(self, self.logins.queue.pending)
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
        self._limit_waiter: SessionLimitWaiter = SessionLimitWaiter(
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

    def _make_duties(self) -> None:
        """Creates the leader's duties, this member's background work, and what the admin API needs."""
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
        self.confirmation = ChunkConfirmation(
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
        self.headroom = Headroom(self.me, self.state, self.epoch, self.view, self.space, self.sweeper, self.reclaimer)
        self.eraser = DiskEraser(
            self.me,
            self.state.machine.erasure_marker,
            self.epoch,
            self.driver,
            self.data_dir,
            self.storage,
            self.reference_counts,
            self.reclaimer,
            self.log_scrubber,
            lambda: self.sweeper.is_paused or self.history.has_fork(),
        )
        self.admin_tls = AdminTls(
            self.settings, self.data_dir, self.listeners.admin.getsockname()[0], self.authority.for_ports
        )
        self.inviting = Inviting(self.seed, self.authority, self.epoch, self.view, self.keys.present)

    # --- callbacks for the components -------------------------------------------------------------
    def _installed(self) -> None:
        """Ends this node's sessions after a snapshot was installed, because its components missed those entries."""
        self.repairer.kick()
        if self.epoch.begun.is_set():
            self.epoch.over.set()

    def _is_dead(self, member: str) -> bool:
        return self.view.states().get(member, "dead") == "dead" and not self.links.hears(member)

    def _wants_lease(self) -> bool:
        """A node that is stopping lets its read lease expire first, so that its absence delays no commit."""
        if self.reads.must_commit:
            return False
        return self.epoch.is_valid and not self.stop.is_set() and not self.is_witness()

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

    # --- the node's state, for probes and administrators ------------------------------------------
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

    def is_witness(self) -> bool:
        """Returns whether this member is a witness, even a drained or leaving one."""
        mine = self.roster.mine()
        return mine.is_witness if mine is not None else self.mode() == WITNESS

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
        if not self.level_gate.is_open:
            return self.level_gate.reason()
        if not self.serving.is_set():
            return STARTING
        if not self.view.has_quorum():
            return "no quorum"
        if self.epoch.over.is_set():
            return "this node was declared dead and is rejoining its cluster"
        if not self.workers.live:
            return "no worker is running yet"
        # If all members are alive, do not wait for chunks that none stores or that do not fit. `status` reports those.
        overdue = self.repairer.overdue if set(self.view.states().values()) <= {"alive"} else 0
        if self.replica.can_apply() or self.repairer.missing > overdue or not self.repairer.caught_up:
            return "this node is still catching up"
        # Only until it is first ready, so that finishing an upgrade does not take all members out of rotation.
        if not self._was_ready and (self.duties.level_due() or self.keys.needs_vault()):
            return "the cluster is still setting up its feature level and keys"
        self._was_ready = True
        return self.assurance.why_unfit()
