"""Proposes the removal of audit records that are older than `audit.delete_after_s` (core/audit/DESIGN.md)."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Sequence
from contextlib import suppress

import trio

from raftmft.core.audit.commands import AuditExpire, AuditTick
from raftmft.core.audit.kinds import CONFIG_SET, FEATURE_LEVEL
from raftmft.core.audit.log import AuditLog
from raftmft.core.audit.packs import Pack, PackUnreadable
from raftmft.core.audit.proofs import PackDraft, draft
from raftmft.core.audit.query import AuditQuery
from raftmft.core.commands import ClusterResume, ConfigSet, HoldRelease
from raftmft.core.options import TEMPORARY_KEY
from raftmft.core.retention.audit_expiry import MAX_PACKS, Due
from raftmft.core.retention.enforcement.policies import TICK_MS
from raftmft.errors import RaftmftError
from raftmft.features.audit.packer import Packer
from raftmft.features.audit.reading import AuditReader
from raftmft.node.chunks.cpu_throttle import WORK_SHARE
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import note_error, note_run

log = logging.getLogger(__name__)

_CARRIED = (FEATURE_LEVEL, f"{CONFIG_SET}{TEMPORARY_KEY}=")
"""How the `admin` records begin that the transfer index needs in order to interpret later records."""


class Expirer:
    """Acts only on the leader, and only while a period is set. `apply` decides what is due, so any step is safe."""

    def __init__(
        self, state: ReplicatedState, epoch: Epoch, reader: AuditReader, packer: Packer, leads: Callable[[], bool]
    ) -> None:
        self._expiry = state.machine.audit_expiry
        self._epoch = epoch
        self._reader = reader
        self._packer = packer
        self._leads = leads
        self._changed = trio.Event()
        state.subscribe(lambda *_: self._changed.set(), (ClusterResume, ConfigSet, HoldRelease))
        state.on_installed(lambda: self._changed.set())

    async def run(self) -> None:
        """Runs until cancelled, and retries after errors."""
        last_error = ""
        while True:
            self._changed = trio.Event()
            began_s = trio.current_time()
            pause_s = min(self._expiry.interval_ms, TICK_MS) / 1000 if self._expiry.period_s else math.inf
            try:
                if self._expiry.period_s and self._leads() and await self._step():
                    pause_s = min(pause_s, (trio.current_time() - began_s) / WORK_SHARE)
                    last_error = ""
            except (RaftmftError, Rejected, OSError) as error:
                note_error(error)
                if last_error != (last_error := str(error)):
                    log.warning("cannot remove old audit records, will retry: %s", error)
            note_run()
            with trio.move_on_after(pause_s):
                await self._changed.wait()

    async def _step(self) -> bool:
        """Returns whether it has removed anything."""
        await self._epoch.value(AuditTick())
        due = self._expiry.due()[0]
        if due.before and not self._expiry.due_packs():
            for _ in range(MAX_PACKS):
                if not await self._packer.pack(lambda audit: _draft_of(audit, due)):
                    break
        if packs := self._expiry.due_packs():
            await self._epoch.value(await self._reader.read(lambda audit: removal_of(audit, packs)))
        return bool(packs)


def removal_of(audit: AuditLog, packs: Sequence[Pack]) -> AuditExpire:
    """Returns the command that removes the oldest packs. This blocks.

    Raises RaftmftError if the previous removal has no record, because a new one would hide that.
    """
    with suppress(PackUnreadable):
        if not audit.is_removal_recorded():
            raise RaftmftError("the audit log was truncated without a record; see raftmft audit verify")
    targets = list(audit.removed.carried)
    for pack in packs:
        with suppress(PackUnreadable):  # a lost pack must not keep all later ones forever
            targets += [
                record["target"]
                for record in audit.records_in(pack, AuditQuery(kind="admin"))
                if (record["target"] or "").startswith(_CARRIED)
            ]
    latest = {prefix: target for target in targets for prefix in _CARRIED if target.startswith(prefix)}
    return AuditExpire(packs[-1].version, tuple(latest.values()))


def _draft_of(audit: AuditLog, due: Due) -> PackDraft | None:
    """On a quiet cluster, records become due before there are enough of them for the packer."""
    records = audit.count_unpacked(*due)
    return draft(audit, records) if records else None
