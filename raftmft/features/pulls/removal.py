"""Deletes or moves taken files on the server, and then their markers.

The key of a file does not prove its content: a partner can write another file with the same name, size and mtime. A
file is therefore read again and compared with the stored digest, unless it has an etag or has just been read in full
with its listed size. A wrong size cannot show that the file has grown since, nor a missing time that it was replaced.
"""

from __future__ import annotations

from itertools import compress
from posixpath import dirname

import trio

from raftmft.core.names import text_of
from raftmft.core.pulls.files import TAKEN, FileRecord, Mark, RemoteFile
from raftmft.core.pulls.jobs import StoredPullJob
from raftmft.core.pulls.runs import PullRunReport, Run
from raftmft.core.pulls.store import PullStore
from raftmft.features.pulls.calls import Different
from raftmft.features.pulls.fetcher import Fetcher, PullProgress
from raftmft.features.pulls.listing import PullListing, sliced
from raftmft.features.pulls.planning import BEFORE_RESTORE, Planner
from raftmft.features.pulls.recorder import LONG_PAUSE_MS, Recorder
from raftmft.outbound.remote.base import Changed, FileError, NotFound

TRUST_READ_S = 60.0
"""For this long after a file was read from start to end, the server is assumed to have that content."""
RECORD_EVERY_S = 1.0
"""Removals are recorded in batches. One that is never recorded leaves a record that ages like that of a kept file."""
READS_DIFFERENTLY = (
    "it has been taken, but is left on the server, which lists a wrong size and now sends other "
    "content; check the stored copy and remove it there, or fetch it again with "
    "raftmft job forget"
)


class Removal:
    """The removals of one attempt. Methods raise RaftmftError, but no FileError."""

    def __init__(
        self,
        store: PullStore,
        job: StoredPullJob,
        run: Run,
        planner: Planner,
        fetcher: Fetcher,
        recorder: Recorder,
        progress: PullProgress,
    ) -> None:
        self._store = store
        self._job = job
        self._run = run
        self._planner = planner
        self._fetcher = fetcher
        self._recorder = recorder
        self._progress = progress
        self._read_s: dict[tuple[bytes, int], float] = {}
        self._unrecorded: list[bytes] = []
        self._shared: dict[int, list[bytes]] = {}
        """The keys of the unrecorded removals in the jobs that spell the directory differently."""
        self._recorded_s = trio.current_time()
        self.count = 0
        """The number of files that the attempt has removed."""
        self.directories: set[bytes] = set()
        """Those in which the server has shown that it removes files."""
        self.vanished: set[bytes] = set()
        """The keys of taken files that seem to have been removed by their download. A listing must confirm that."""

    def was_read(self, key: bytes, ctime_ns: int, time_s: float) -> None:
        """Notes that the stored content of a file was read from the server in one piece."""
        self._read_s[key, ctime_ns] = time_s

    async def remove(self, file: RemoteFile, record: FileRecord) -> bool:
        """Removes a taken file, or records why it stays. Returns False if the server has another file in its place."""
        target = self._planner.selection.moved_path(file.path)
        try:
            must_compare = await self._must_compare(file, record)
            await self._planner.directories.find_neighbors()
            others = self._planner.records_of_others(file)
            is_needed = any(other is None or other.state != TAKEN for _, other in others)  # a job was changed meanwhile
            if is_needed or (reason := self._reason_to_keep(file, record)):
                self._progress.begin("comparing", text_of(file.path), record.size)
                if must_compare and await self._fetcher.digest(file) != record.digest:
                    return await self._handle_different(file, record)
                if not is_needed:
                    await self.give_up(file, reason)
                return True
            self._recorder.check_settings()
            self._progress.begin("comparing" if must_compare else "removing", text_of(file.path))
            is_short = target is None and record.size < file.size  # it stays, unless a bucket has decoded it
            may_claim = self._planner.may_claim and not is_short
            try:
                await self._fetcher.remove(
                    file, target, self._run.id, record.digest, may_claim=may_claim, must_compare=must_compare
                )
            finally:
                file = file._replace(claim=file.claim or self._fetcher.claim)
        except Different:
            return await self._handle_different(file, record)
        except NotFound:
            self.vanished.add(record.key)
            return True
        except Changed:
            return False
        except FileError as error:
            await self.give_up(file, f"it has been taken, but cannot be {self._planner.removal}: {error}")
            return True
        self._unrecorded.append(record.key)
        for job, other in others:
            if other is not None and other.key != record.key:
                self._shared.setdefault(job.id, []).append(other.key)
        self.directories.add(dirname(file.path))
        await self._count(1)
        return True

    async def remove_all(self, files: list[RemoteFile]) -> list[RemoteFile]:
        """Removes those of the objects that are taken and need no special care, and returns them. Reports no errors."""
        await self._planner.directories.find_neighbors()
        targets = {}
        for file in files:
            record = self._recorder.record_of(file)
            if record is None or record.state != TAKEN or dirname(file.path) not in self.directories:
                continue
            needs_care = self._planner.records_of_others(file) or self._reason_to_keep(file, record)
            if not needs_care and not await self._must_compare(file, record):
                targets[file] = self._planner.selection.moved_path(file.path)
        self._recorder.check_settings()
        removed = list(compress(targets, await self._fetcher.remove_all(list(targets.items()), self._run.id)))
        self._unrecorded += [file.key(self._job.settings.connection) for file in removed]
        await self._count(len(removed))
        return removed

    async def give_up(self, file: RemoteFile, reason: str) -> None:
        """Records why a taken file stays on the server for now."""
        if file.claim:
            self._planner.may_claim = False
            reason = f"it is now named {text_of(file.name + file.claim)}; {reason}"
        await self._recorder.note(file, TAKEN, reason, LONG_PAUSE_MS)
        self._planner.failed.add(file.key(self._job.settings.connection))

    async def record(self) -> None:
        """Records the removals so far. Call it before the next listing, which could show new files with their keys."""
        while self._shared:
            await self._recorder.mark_shared(*self._shared.popitem())
        await self._recorder.mark(Mark.REMOVED, self._unrecorded)
        self._unrecorded = []
        self._recorded_s = trio.current_time()

    async def record_vanished(self, listing: PullListing) -> None:
        """Records the vanished files that a new listing lacks as removed, so that their successors count as new."""
        listed = {file.path async for file in sliced(listing.files.values())} if self.vanished else set()
        records = [self._store.file(self._job.id, key) for key in sorted(self.vanished)]
        self._unrecorded += [
            record.key for record in records if record and record.path not in listed and listing.covers(record.path)
        ]
        self.count += len(self._unrecorded)
        self.vanished = set()
        await self.record()

    async def remove_markers(self, listing: PullListing, report: PullRunReport) -> None:
        """Removes the markers that the job has used and that no listed file of any job needs."""
        directories = self._planner.directories
        own = self._planner.selection
        needed = set()
        await directories.find_neighbors()
        async for file in sliced(listing.files.values()):
            if own.selects(file.path):
                needed.add(own.marker_of(file.path))
            needed.update(
                one.selection.marker_of(file.path) for one, _ in directories.sharing(file) if one.job.settings.marker
            )
        removed = []
        async for path, marker in sliced(sorted(listing.markers.items())):
            key = marker.key(self._job.settings.connection)
            if path in needed or not listing.covers(marker.path) or not self._store.is_marker_used(self._job.id, key):
                continue
            self._recorder.check_settings()
            self._progress.begin("removing", text_of(marker.path))
            try:
                await self._fetcher.remove(marker, self._planner.selection.moved_path(marker.path), self._run.id)
                removed.append(key)
            except NotFound, Changed:
                pass
            except FileError as error:
                report.add_problem(text_of(marker.path), f"the marker cannot be {self._planner.removal}: {error}")
        await self._recorder.mark(Mark.MARKER_REMOVED, removed)

    async def _count(self, removed: int) -> None:
        self.count += removed
        if trio.current_time() - self._recorded_s >= RECORD_EVERY_S:
            await self.record()

    async def _must_compare(self, file: RemoteFile, record: FileRecord) -> bool:
        """Returns whether only a reading can show that the server has the content that was stored."""
        read_s = self._read_s.pop((record.key, file.ctime_ns), float("-inf"))
        if trio.current_time() - read_s < TRUST_READ_S and record.size == file.size and file.has_time:
            return False
        await self._recorder.confirm()
        return not file.etag or record.size != file.size

    async def _handle_different(self, file: RemoteFile, record: FileRecord) -> bool:
        """Returns the result of `remove` for a file that does not have the stored content."""
        if record.size != file.size:  # a file that is generated for each download would be taken forever
            await self.give_up(file, READS_DIFFERENTLY)
            return True
        await self._recorder.note_different(file, record)
        return False

    def _reason_to_keep(self, file: RemoteFile, record: FileRecord) -> str:
        if self._planner.is_from_backup(record):
            return BEFORE_RESTORE
        for job, other in self._planner.records_of_others(file):
            if other is None or other.digest != record.digest:
                return (
                    f"the job {job.name} has taken other content with this name, size and time; to fetch it again, "
                    f"run raftmft job forget {job.name}"
                )
        return ""
