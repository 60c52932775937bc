"""Commits what an attempt learns about remote files, apart from the fact that one is stored (core/pulls/records.py)."""

from __future__ import annotations

from collections.abc import Sequence

import trio

from raftmft.core.pulls.commands import PullMark, PullNote
from raftmft.core.pulls.files import FAILED, HELD, FileRecord, Mark, RemoteFile
from raftmft.core.pulls.jobs import Job
from raftmft.core.pulls.records import FORGET_AFTER_MS, MAX_KEYS
from raftmft.core.pulls.runs import MAX_LINE_CHARS, Run
from raftmft.core.pulls.store import PullStore
from raftmft.features.pulls.listing import SLICE, Listing
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.epoch import Epoch
from raftmft.text.display import clipped

SHORT_PAUSE_MS, LONG_PAUSE_MS = 3_600_000, 86_400_000
"""The longest pause before a failed file is tried again: if the cause may pass by itself, and otherwise."""


class Recorder:
    """The commands of one attempt. Methods raise RaftmftError, also if the attempt is no longer the current one."""

    def __init__(self, epoch: Epoch, store: PullStore, job: Job, run: Run) -> None:
        self._epoch, self._store, self._job, self._run = epoch, store, job, run

    def record_of(self, file: RemoteFile) -> FileRecord | None:
        """Returns the job's record of a file, in the local state."""
        return self._store.file(self._job.id, file.key(self._job.settings.connection))

    async def confirm(self) -> None:
        """Waits until the local state is current. The service has then cancelled an attempt that is superseded."""
        await self._epoch.barrier()
        if not self._store.is_current(self._run.id, self._run.attempt):
            await trio.sleep_forever()

    async def note(self, file: RemoteFile, state: str, detail: str, max_pause_ms: int = 0) -> None:
        """Records why a file was not taken, or is still on the server."""
        await self._epoch.value(PullNote(self._run.id, self._run.attempt, file.encode(), state,
                                         clipped(detail, MAX_LINE_CHARS), max_pause_ms))

    async def mark(self, mark: Mark, keys: Sequence[bytes]) -> None:
        """Records a fact about any number of files. Without any, it proposes nothing."""
        for start in range(0, len(keys), MAX_KEYS):
            await self._epoch.value(PullMark(self._run.id, self._run.attempt, mark.value,
                                             tuple(keys[start : start + MAX_KEYS])))

    async def reconcile(self, listing: Listing) -> None:
        """Ages the records of the files that a listing lacks, and deletes their partial uploads.

        An empty directory may be a volume that is not mounted, so it ages no record.
        """
        if not listing.is_cut and not listing.unlisted:
            partials = self._store.partials(self._job)
            await self.mark(Mark.ABANDONED, [key for key in partials if key not in listing.files])
        marked: dict[Mark, list[bytes]] = {Mark.SEEN: [], Mark.MISSING: [], Mark.EXPIRED: []}
        after = b""
        while records := self._store.unremoved(self._job.id, after, SLICE):
            for record in records:
                if (mark := _mark_for(record, listing)) is not None:
                    marked[mark].append(record.key)
            after = records[-1].key
            await trio.lowlevel.checkpoint()
        for mark, keys in marked.items():
            await self.mark(mark, keys)


def _mark_for(record: FileRecord, listing: Listing) -> Mark | None:
    if record.key in listing.files:
        return Mark.SEEN if record.missing_ms else None
    if not listing.covers(record.path) or record.state == HELD or (not listing.files and record.state != FAILED):
        return None
    if not record.missing_ms:
        return Mark.MISSING
    return Mark.EXPIRED if now_ms() - record.missing_ms >= FORGET_AFTER_MS else None
