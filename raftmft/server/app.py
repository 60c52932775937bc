"""Runs the components of a node (components.py), and stops them.

If a component fails, the node exits, because a node that cannot sync, apply or listen must not appear to be healthy.
"""

from __future__ import annotations

import logging
import time
from contextlib import closing
from functools import partial

import trio

from raftmft import __version__
from raftmft.coordination.swim import Load
from raftmft.errors import ConfigError, MemberRemoved
from raftmft.features.expectations.scheduler import ExpectationScheduler
from raftmft.features.retention.expiry import RetentionDuty
from raftmft.node.auth.directory.revocations import end_revoked_sessions
from raftmft.node.auth.session_policy import enforce_session_policy
from raftmft.node.chunks.index_keeper import keep_index
from raftmft.node.chunks.space import GrowthRate
from raftmft.node.config.plans import PlanFinisher
from raftmft.node.host.systemd import report_start, report_stop
from raftmft.node.keys.export_recorder import record_key_exports
from raftmft.node.runtime.state import close_state
from raftmft.server.components import Components
from raftmft.server.panel.port import AdminPort
from raftmft.text.addresses import address_text
from raftmft.wakeups import beat

log = logging.getLogger(__name__)

LOAD_EVERY_S, MOVED_OVER_S = 0.25, 2.0
"""Workers report their transferred bytes once per second."""
HAND_OVER_LIMIT_S = 2.0


class Node(Components):
    """One node. `run` serves until `stop` is set, then drains sessions for `drain_s` seconds and shuts down cleanly."""

    async def run(self) -> None:
        """Serves until `stop` is set, and returns after a clean shutdown. Raises the error of a failed component."""
        with closing(self.checkpointer):
            await self._run_components()
            self.board.close()
            await trio.to_thread.run_sync(self.storage.close)
            is_whole = self.replica.journal.closed_whole
            saved = await self.checkpointer.finish() if is_whole else None
        await trio.to_thread.run_sync(partial(close_state, self.state, self.data_dir, saved, journal_is_whole=is_whole))
        log.info("stopped cleanly")

    async def _run_components(self) -> None:
        await trio.lowlevel.checkpoint()  # creating the other components has taken a whole step
        admin_port = AdminPort(self, self.listeners)
        async with trio.open_nursery() as nursery:
            for part in (self.local_chunks.run, self.links.run, self.pool.run, self.replicator.run, self.driver.run,
                         self.snapshotter.run, self.retired_keys.run,
                         self._gossip, self.duties.run, self.keys.run, self._renew_if_expired, self._report_load,
                         admin_port.run, self.divergence.run, self.spare.run, self.faults.run, self.bandwidth.run):
                nursery.start_soon(part)
            nursery.start_soon(self.listener.serve, self.listeners.peer)
            nursery.start_soon(self._serve_clients)
            # Until this node serves clients, the listener relays them or reports that there is no quorum.
            nursery.start_soon(self.ports.run)
            nursery.start_soon(self._watch_removal)
            nursery.start_soon(self.pressure.run)
            nursery.start_soon(self.broken_links.run)
            nursery.start_soon(keep_index, self.storage.index)
            nursery.start_soon(report_start, self.serving)
            nursery.start_soon(self._abandon_disk_wait)
            await self.stop.wait()
            await self._drain()
            nursery.cancel_scope.cancel()

    async def _abandon_disk_wait(self) -> None:
        """Ends the wait for a full disk when the node stops, for whatever reason."""
        try:
            await trio.sleep_forever()
        finally:
            self.full_disk.give_up()

    async def _gossip(self) -> None:
        try:
            await self.gossip.run()
        except OSError as error:
            where = f"{self.settings.listen}:{self.settings.gossip_port}"
            raise ConfigError(f"gossip_port {where} (UDP) cannot be opened: {error.strerror}; choose another port in "
                              f"{self.data_dir.path}/raftmft.toml, or stop the program that uses it") from None

    async def _serve_clients(self) -> None:
        await self.worker_settings.settled()  # workers are given host keys as they greet
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.workers.run)
            nursery.start_soon(self.worker_settings.run)
            await self.epoch.begin()
            # Again, because the settings may have changed while this member was down.
            await self.worker_settings.settled()
            await nursery.start(self.reference_counts.run)
            for part in (self.address.run, self.renewal.run, self.logins.run, self.files.run, self.repairer.run,
                         self.stand_ins.run, self.deduplicator.run,
                         self.sweeper.run, self.reclaimer.run, self.scrubber.run, self.watch.run, self.evictions.run,
                         self.inspection_runner.run, self.host_keys.run, self.confirmation.run, self.local_opens.run,
                         partial(enforce_session_policy, self.state.machine, self.workers),
                         self.delivery.run, self.audit_service.run, self.rule_scheduler.run):
                nursery.start_soon(part)
            nursery.start_soon(self.count_audit.run)
            nursery.start_soon(self.place_cache.run)
            nursery.start_soon(self.file_restores.run)
            nursery.start_soon(self.backups.run)
            nursery.start_soon(self.pulls.run)
            nursery.start_soon(self.rollover.run)
            nursery.start_soon(self.transfers.run)
            nursery.start_soon(self.failures.run)
            nursery.start_soon(self.logouts.run)
            nursery.start_soon(self.open_journals.run)
            nursery.start_soon(self.sign_ins.run)
            nursery.start_soon(self.link_visitors.run)
            nursery.start_soon(self.outages.run)
            nursery.start_soon(self.directory_monitor.run)
            nursery.start_soon(self.configuration_monitor.run)
            nursery.start_soon(self.symlink_monitor.run)
            nursery.start_soon(self.restoring.run)
            nursery.start_soon(end_revoked_sessions, self.logins.directories, self.workers)
            nursery.start_soon(record_key_exports, self.me, self.data_dir, self.state.machine.settings, self.epoch)
            for duty in (RetentionDuty, PlanFinisher, ExpectationScheduler):
                nursery.start_soon(duty(self.state, self.epoch, lambda: self.driver.status().role == "leader").run)
            self.serving.set()

    async def _drain(self) -> None:
        """Directs new clients to other members, closes the client ports, and then lets the open sessions finish."""
        log.info("stopping: sessions have %.0f s to finish", self.drain_s)
        self.gossip.announce(self._load())
        async with trio.open_nursery() as meanwhile:
            if not self.starts_again:
                meanwhile.start_soon(report_stop, self.settings.stop_notice_s + self.drain_s)
            meanwhile.start_soon(self._hand_over)
            await trio.sleep(self.settings.stop_notice_s)
            await self.ports.close()
            deadline = trio.current_time() + self.drain_s
            await self.workers.drain(self.drain_s)
            with trio.move_on_at(deadline):
                await self.ports.emptied()
            with trio.move_on_after(2):
                await self.files.finish()
                await self.logins.finish()
                await self.failures.finish()
            await self._hand_over()
            meanwhile.cancel_scope.cancel()

    async def _hand_over(self) -> None:
        with trio.move_on_after(HAND_OVER_LIMIT_S):
            if self.links.connected():
                await self.driver.hand_over()

    async def _report_load(self) -> None:
        cpu, at = time.process_time(), trio.current_time()
        moved = GrowthRate(MOVED_OVER_S)
        repaired, repaired_bytes = GrowthRate(omits_idle_start=True), GrowthRate(omits_idle_start=True)
        while True:
            await beat(LOAD_EVERY_S)
            elapsed = trio.current_time() - at
            used, at = time.process_time() - cpu, trio.current_time()
            cpu += used
            self.measured = Load(
                bytes_per_s=int(moved.per_s(at, sum(self.workers.moved))), cpu=min(1.0, used / elapsed),
                mode=self._mode(), version=__version__,
                missing_bytes=self.repairer.lacking_bytes if self.repairer.has_queue else 0,
                copied_bytes_per_s=round(repaired_bytes.per_s(at, self.repairer.repaired_bytes)),
                copied_per_min=round(60 * repaired.per_s(at, self.repairer.repaired)), **self.space.report())
            self.gossip.set_load(self._load())

    async def _watch_removal(self) -> None:
        await self.removed.wait()
        raise MemberRemoved(
            "this member was removed from its cluster; add this host again with raftmft join --replace")

    async def _renew_if_expired(self) -> None:
        await self.renewal.run_expired(self.seed.cluster_id, lambda: [
            address_text(*address) for member, address in self.roster.peer_addresses().items() if member != self.me])
