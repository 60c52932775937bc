"""Commits what an attempt learns about remote files, apart from the fact that one is stored (core/pulls/records.py)."""

from __future__ import annotations

import logging
from collections.abc import Iterator, Sequence

import trio

from raftmft.core.names import text_of
from raftmft.core.pulls.commands import PullLose, PullMark, PullMarkShared, PullNote, PullObserve, PullRecognize
from raftmft.core.pulls.files import TAKEN, WAITING, FileRecord, Mark, RemoteFile
from raftmft.core.pulls.jobs import StoredPullJob
from raftmft.core.pulls.records import MAX_FILES, MAX_KEYS
from raftmft.core.pulls.runs import MAX_LINE_CHARS, Run
from raftmft.core.pulls.store import PullStore
from raftmft.features.pulls.listing import PullListing, sliced
from raftmft.features.pulls.survey import PullSurvey
from raftmft.logs.lines import fields
from raftmft.node.runtime.epoch import Epoch
from raftmft.text.display import clipped, counted

log = logging.getLogger(__name__)

SHORT_PAUSE_MS = 3_600_000
"""The longest pause before a failed file is tried again, if the cause may pass by itself."""
LONG_PAUSE_MS = 86_400_000
"""The longest pause for any other cause."""


class JobEdited(Exception):
    """The job has new settings, with which the run is to begin again."""


class Recorder:
    """The commands of one attempt. Methods raise RaftmftError, also if the attempt is no longer the current one."""

    def __init__(self, epoch: Epoch, store: PullStore, job: StoredPullJob, run: Run) -> None:
        self._epoch = epoch
        self._store = store
        self._job = job
        self._run = run

    def record_of(self, file: RemoteFile) -> FileRecord | None:
        """Returns the job's record of a file, in the local state."""
        return self._store.file(self._job.id, file.key(self._job.settings.connection))

    def state_of(self, file: RemoteFile) -> str:
        """Returns the state of that record, or ""."""
        return "" if (record := self.record_of(file)) is None else record.state

    async def confirm(self) -> None:
        """Waits until the local state is current. The service has then cancelled an attempt that is superseded."""
        await self._epoch.barrier()
        if not self._store.is_current(self._run.id, self._run.attempt):
            await trio.sleep_forever()
        self.check_settings()

    def check_settings(self) -> None:
        """Raises JobEdited if the local state has newer settings than the attempt."""
        if self._store.rows("SELECT 1 FROM pull_jobs WHERE id = ? AND version != ?", self._job.id, self._job.version):
            raise JobEdited

    async def note(self, file: RemoteFile, state: str, detail: str, max_pause_ms: int = 0) -> None:
        """Records why a file was not taken, or is still on the server."""
        await self._epoch.value(
            PullNote(
                self._run.id, self._run.attempt, file.encode(), state, clipped(detail, MAX_LINE_CHARS), max_pause_ms
            )
        )

    async def note_unchanged(self, file: RemoteFile, record: FileRecord) -> None:
        """Records that a taken file still has its content under a new ctime."""
        await self._epoch.value(PullNote(self._run.id, self._run.attempt, file.encode_fully(), TAKEN, record.detail, 0))

    async def note_different(self, file: RemoteFile, record: FileRecord) -> None:
        """Records that the server has other content under the key of a taken file."""
        await self.mark(Mark.DIFFERENT, [record.key])
        if file.ctime_ns:  # reading uses up nothing on a mount, so a further change is no loss
            await self.observe(WAITING, [file])

    async def mark(self, mark: Mark, keys: Sequence[bytes]) -> None:
        """Records a fact about any number of files. Without any, it proposes nothing."""
        for start in range(0, len(keys), MAX_KEYS):
            await self._epoch.value(
                PullMark(self._run.id, self._run.attempt, mark.value, tuple(keys[start : start + MAX_KEYS]))
            )

    async def mark_shared(self, job: int, keys: Sequence[bytes]) -> None:
        """Records the removal of files that another job has taken under these keys."""
        for batch in _batches(keys):
            await self._epoch.value(PullMarkShared(self._run.id, self._run.attempt, job, tuple(batch)))

    async def observe(self, state: str, files: Sequence[RemoteFile]) -> None:
        """Records files as WAITING or READY."""
        for batch in _batches(files):
            await self._epoch.value(
                PullObserve(self._run.id, self._run.attempt, state, tuple(file.encode() for file in batch))
            )

    async def recognize(self, pairs: Sequence[tuple[FileRecord, RemoteFile]]) -> None:
        """Moves records to the files that they describe."""
        for batch in _batches(pairs):
            await self._epoch.value(
                PullRecognize(
                    self._run.id,
                    self._run.attempt,
                    tuple(old.key for old, _ in batch),
                    tuple(file.encode() for _, file in batch),
                )
            )

    async def reconcile(self, listing: PullListing, survey: PullSurvey) -> None:
        """Commits a survey, and deletes the partial uploads of the files that the listing lacks."""
        for reason, records in survey.lost.items():
            for batch in _batches(records):
                await self._epoch.value(
                    PullLose(self._run.id, self._run.attempt, tuple(one.key for one in batch), reason)
                )
                log.error(
                    "job %s has lost %s, such as %s: %s",
                    self._job.name,
                    counted(len(batch), "file"),
                    clipped(text_of(batch[0].path)),
                    reason,
                    extra=fields(index=self._run.id),
                )
        if not listing.is_cut and not listing.unlisted:
            partials = self._store.partials(self._job)
            await self.mark(Mark.ABANDONED, [key for key in partials if key not in listing.files])
        for mark, keys in survey.marks.items():
            await self.mark(mark, [key async for key in sliced(keys) if self._store.file(self._job.id, key)])


def _batches[T](items: Sequence[T]) -> Iterator[Sequence[T]]:
    return (items[start : start + MAX_FILES] for start in range(0, len(items), MAX_FILES))
