"""Moves old audit records out of the replicated state and into packs (core/audit/packs.py)."""

from __future__ import annotations

import logging
import math
from collections.abc import AsyncIterator, Callable

import trio

from raftmft.core.audit.commands import AuditPack
from raftmft.core.audit.log import AuditLog
from raftmft.core.audit.packs import fitting
from raftmft.core.audit.proofs import PackDraft, draft
from raftmft.core.commands import ConfigSet, FeatureRaise, Refound
from raftmft.core.options import KEEP_RECORDS_KEY
from raftmft.errors import RaftmftError
from raftmft.features.audit.reading import AuditReader
from raftmft.node.chunks.contents import ContentStore
from raftmft.node.chunks.cpu_throttle import WORK_SHARE
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import note_error, note_run

log = logging.getLogger(__name__)

AGAIN_S = 10.0
MAX_REST_S = 1.0
STORE_LIMIT_S = 60.0
LARGE_RECORD_BYTES = 16 << 10
MIN_KEPT_RECORDS = 64
_CHANGES = (AuditPack, ConfigSet, FeatureRaise, Refound)
"""The commands that may change when the next pack is due."""


class Packer:
    """Packs records while this node is the leader.

    It is safe for two nodes to act as the leader at the same time: the state machine rejects a second pack of the same
    records.
    """

    def __init__(
        self,
        state: ReplicatedState,
        epoch: Epoch,
        reader: AuditReader,
        contents: ContentStore,
        leads: Callable[[], bool],
    ) -> None:
        self._machine = state.machine
        self._epoch = epoch
        self._reader = reader
        self._contents = contents
        self._leads = leads
        self._due_at = math.inf
        """The number of records at which the next pack is due."""
        self._most_kept: int | None = None
        self._due = trio.Event()
        self._packing = trio.Lock()
        state.subscribe(self._applied)
        state.subscribe(lambda *_: self._due.set(), _CHANGES)
        state.on_installed(lambda: self._due.set())

    def fit(self, space_bytes: int | None) -> None:
        """Keeps only as many records in the state as fit into this space, or with None, as many as configured."""
        self._most_kept = None if space_bytes is None else max(MIN_KEPT_RECORDS, space_bytes // LARGE_RECORD_BYTES)
        self._due.set()

    async def run(self) -> None:
        """Packs records whenever enough have accumulated, and retries after errors. Runs until cancelled."""
        last_error = ""
        while True:
            self._due = trio.Event()
            keep = self._machine.options.get(KEEP_RECORDS_KEY)
            keep = min(keep, self._most_kept or keep)
            self._due_at = _due_at(self._machine.audit.packed()[0], keep)
            if not self._is_due():
                await self._due.wait()
                continue
            began = trio.current_time()
            try:
                await self._pack(keep)
            except (RaftmftError, Rejected, OSError) as error:
                note_error(error)
                if last_error != (last_error := str(error)):
                    log.warning("cannot pack old audit records, will retry: %s", error)
                await trio.sleep(AGAIN_S)
            took = trio.current_time() - began
            note_run()
            await trio.sleep(min(MAX_REST_S, took / WORK_SHARE - took))

    def _applied(self, *_: object) -> None:
        if self._is_due():
            self._due.set()

    def _is_due(self) -> bool:
        return self._machine.audit_archive.records >= self._due_at and self._leads()

    async def _pack(self, keep: int) -> None:
        def drafted(audit: AuditLog) -> PackDraft | None:
            return draft(audit, keep) if audit.count >= _due_at(audit.packed()[0], keep) else None

        await self.pack(drafted)

    async def pack(self, drafted: Callable[[AuditLog], PackDraft | None]) -> bool:
        """Stores the pack that `drafted` builds in a thread, and returns whether there was one."""
        async with self._packing:
            if (pack := await self._reader.read(drafted)) is not None:
                await self._store(pack)
        return pack is not None

    async def _store(self, pack: PackDraft) -> None:
        with trio.move_on_after(STORE_LIMIT_S):
            await self._contents.store(
                _once(pack.data),
                lambda content, _, placement: self._epoch.value(
                    AuditPack(pack.records, pack.head, pack.root, pack.bloom, content, placement)
                ),
                encrypts=False,
                is_pack=True,
            )
            return
        raise RaftmftError(f"a pack was not stored within {STORE_LIMIT_S:.0f} s")


def _due_at(packed: int, keep: int) -> float:
    """Returns the total number of records at which the next pack can be made."""
    return packed + keep + fitting(packed, keep) if keep > 0 else math.inf


async def _once(data: bytes) -> AsyncIterator[bytes]:
    yield data
