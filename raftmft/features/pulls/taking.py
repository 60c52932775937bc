"""Takes the files that are ready, removes them on the server, and records why either has failed.

A *batch* does that for consecutive small objects of a bucket, but reports no errors. All other files are taken one at a
time, because an SFTP or FTPS server may remove a file at any time after its download. A crash would then lose every
file that was read ahead.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from posixpath import dirname

import trio

from raftmft.core.names import text_of
from raftmft.core.pulls.files import FAILED, READ, SKIPPED, STORED, TAKEN, WAITING, FileRecord, RemoteFile
from raftmft.core.pulls.jobs import KEEP, SKIP, StoredPullJob
from raftmft.errors import NotApplied
from raftmft.features.pulls.calls import TICK_S, Fetched, Times
from raftmft.features.pulls.fetcher import Fetcher, OpenSession, PullProgress
from raftmft.features.pulls.planning import EXISTS, Action, Planner, PullDecision
from raftmft.features.pulls.recorder import LONG_PAUSE_MS, SHORT_PAUSE_MS, Recorder
from raftmft.features.pulls.removal import Removal
from raftmft.features.pulls.rescue import Rescuer
from raftmft.features.pulls.survey import has_same_metadata
from raftmft.outbound.remote.base import Changed, ChangedDuringRead, ConnectionStep, FileError, NotFound, RemoteError

_PASSING = frozenset({"quota", "no space", "limit", "conflict", "scan result", "not found", "exists", "error"})
"""The reasons for a failed upload that can pass without a change of the configuration."""
MAX_SMALL_BYTES = 1 << 20
MAX_BATCH_BYTES = 8 << 20
MIN_BATCH_FILES = 4


class Taker:
    """The transfers of one attempt. Methods raise RaftmftError, but no FileError. `check_user` may raise too."""

    def __init__(
        self,
        job: StoredPullJob,
        planner: Planner,
        fetcher: Fetcher,
        recorder: Recorder,
        removal: Removal,
        open_session: OpenSession,
        progress: PullProgress,
        check_user: Callable[[], None],
        rescuer: Rescuer,
        session: Callable[[], int],
    ) -> None:
        self._settings = job.settings
        self._planner = planner
        self._fetcher = fetcher
        self._recorder = recorder
        self._removal = removal
        self._progress = progress
        self._open_session = open_session
        self._check_user = check_user
        self._rescuer = rescuer
        self._session = session
        self._may_batch = not planner.has_session_limit()
        self._batched: dict[RemoteFile, bool] = {}
        """What `advance` has yet to return."""
        self._elusive: set[RemoteFile] = set()
        """The listed files that were gone or different when this attempt tried to read them."""
        self._tried: set[bytes] = set()
        self._has_proven_times = False
        self.unopened: set[bytes] = set()
        """The keys of the ready files that no attempt has opened."""
        self.wasted: set[bytes] = set()
        """The keys of the files that this attempt has opened, and then failed to store."""
        self.unchanged = 0
        """The number of files that were recognized by their content."""
        self.may_have_lost = False
        """Whether a file that was not stored may have left the server, which only another listing can show."""

    def begin_listing(self) -> None:
        """Forgets the results of batches, because a new listing can show other files with the same keys."""
        self._batched = {}

    async def advance(self, file: RemoteFile, upcoming: Iterable[PullDecision]) -> bool:
        """Performs a batch of the `upcoming` files, which begin with this one, unless it was part of an earlier batch.

        Returns whether nothing remains to be done for the file.
        """
        if self._may_batch and len(batch := self._batch_of(upcoming)) >= MIN_BATCH_FILES:
            await self._perform(batch)
        return self._batched.pop(file, False)

    async def take_and_remove(self, file: RemoteFile, times: Times) -> bool:
        """Does what remains to be done for a file. Returns False if the server has another file in its place."""
        if (record := self._recorder.record_of(file)) is None or record.state not in STORED:
            if not await self._take(file, times):
                return False
            record = self._recorder.record_of(file)
        decision = None if record is None else self._planner.by_record(file, record)
        if record is None or decision is None or decision.action != Action.REMOVE:
            return True
        return await self._removal.remove(file, record)

    async def is_rewritten(self, file: RemoteFile, record: FileRecord) -> bool:
        """Compares a taken file with its digest. If it has other content, it becomes a new file."""
        self._progress.begin("comparing", text_of(file.path), record.size)
        try:
            if (digest := await self._fetcher.digest(file)) == record.digest:
                if self._planner.is_touched(file, record):
                    await self._recorder.note_unchanged(file, record)
                return False
        except FileError:
            return False
        await trio.sleep(TICK_S)
        with suppress(FileError):
            if await self._fetcher.digest(file) != digest:  # it is being written, or is generated for each download
                return False
        await self._recorder.note_different(file, record)
        return True

    async def fail(self, file: RemoteFile, reason: str, max_pause_ms: int = SHORT_PAUSE_MS) -> None:
        """Records why a file was not stored."""
        await self._recorder.note(file, FAILED, reason, max_pause_ms)
        self._planner.failed.add(file.key(self._settings.connection))

    async def _take(self, file: RemoteFile, times: Times) -> bool:
        key = file.key(self._settings.connection)
        earlier = {record.digest: record for record in reversed(self._planner.comparable(key))}
        if self._planner.is_skipped(file) and not (file.claim and earlier):
            await self._recorder.note(file, SKIPPED, EXISTS)
            return True
        if times == Times.UNPROVEN and self._has_proven_times:
            times = Times.MEANINGLESS
        offer = self._planner.offer_of(file)
        was_unopened = key in self.unopened
        may_have_lost = self.may_have_lost
        self.unopened.discard(key)
        self.may_have_lost = True
        self._progress.begin("fetching", text_of(file.path), file.size)
        try:
            fetched = await self._fetcher.fetch(file, offer, self._open_session, list(earlier), times)
        except (NotFound, Changed) as error:
            if isinstance(error, NotFound) and key in self._tried:
                self.wasted.add(key)
            if file in self._elusive and times != Times.UNPROVEN:  # listed unchanged, so waiting would hide it forever
                await self.fail(file, f"the server keeps listing the file, but {error}")
                return True
            self._elusive.add(file)
            if was_unopened and not isinstance(error, NotFound | ChangedDuringRead):  # it is still being written
                await self._recorder.observe(WAITING, [file])
                self.may_have_lost = may_have_lost
            return False
        except FileError as error:
            await self.fail(file, str(error))
            return True
        finally:
            self._tried.add(key)
        self.may_have_lost = may_have_lost or (fetched.was_opened and bool(fetched.reason))
        if not fetched.was_opened:
            fetched = await self._compared_instead(file, earlier) or fetched
        if fetched.reason and not fetched.same_as:
            await self._refused(file, fetched)
            return True
        if fetched.same_as:
            await self._recorder.recognize([(earlier[fetched.same_as], file)])
            self.unchanged += 1
        self._has_proven_times |= times == Times.UNPROVEN and fetched.is_verified
        # Not every mailbox says that a file is gone. Without a time, its successor would have the same key.
        if fetched.has_vanished or (not file.has_time and not file.etag and self._settings.after == KEEP):
            self._removal.vanished.add(key)
        if fetched.is_verified and self._settings.after != KEEP:
            self._removal.was_read(key, file.ctime_ns, trio.current_time())
        return True

    def _batch_of(self, upcoming: Iterable[PullDecision]) -> list[PullDecision]:
        batch: list[PullDecision] = []
        size_bytes = 0
        for decision in upcoming:
            file = decision.file
            size_bytes += file.size
            if file in self._batched or not _is_small_object(file) or size_bytes > MAX_BATCH_BYTES:
                break
            if decision.action == Action.REMOVE:
                may_join = dirname(file.path) in self._removal.directories
            else:
                may_join = self._may_read_ahead(file, size_bytes)
            if not may_join:
                break
            batch.append(decision)
        return batch

    def _may_read_ahead(self, file: RemoteFile, batch_bytes: int) -> bool:
        """The user's limits must admit the file together with those before it."""
        is_new = not self._planner.comparable(file.key(self._settings.connection))
        return is_new and self._planner.admits(file, batch_bytes, self._session())

    async def _perform(self, batch: list[PullDecision]) -> None:
        files = [one.file for one in batch]
        new = [(one.file, self._planner.offer_of(one.file)) for one in batch if one.action == Action.TAKE]
        self._progress.begin("fetching", text_of(files[0].path), files[0].size)
        began_s = trio.current_time()
        try:
            await self._fetcher.fetch_all(new, self._open_session)
            if self._settings.after != KEEP:
                for file, offer in new:
                    if self._recorder.state_of(file) == TAKEN:
                        self._removal.was_read(offer.key, file.ctime_ns, began_s)
                self._batched |= dict.fromkeys(await self._removal.remove_all(files), True)
        except RemoteError:
            self._may_batch = False
        missing = []
        for file in files:
            if (state := self._recorder.state_of(file)) in READ:
                self._batched.setdefault(file, state != TAKEN or self._settings.after == KEEP)
            else:
                missing.append(file)
        if missing:  # the first has ended the batch, so it is tried alone
            self._batched.setdefault(missing[0], False)

    async def _compared_instead(self, file: RemoteFile, earlier: dict[str, FileRecord]) -> Fetched | None:
        """Recognizes a file that cannot be stored, for example because its first copy fills the quota.

        Reading a new file here could use up its only copy, so its size and time must already suggest a known one.
        A claim may have changed the time.
        """
        if any(
            record.size == file.size if file.claim else has_same_metadata(record, file) and file.has_time
            for record in earlier.values()
        ):
            with suppress(FileError):
                if (digest := await self._fetcher.digest(file)) in earlier:
                    return Fetched("", "", is_verified=True, same_as=digest)
        return None

    async def _rescue(self, file: RemoteFile, fetched: Fetched) -> None:
        await self._rescuer.rescue(file, fetched.text, self._fetcher.spooled)
        self._removal.vanished.add(file.key(self._settings.connection))
        self._check_user()
        if fetched.reason in ("unavailable", "connection lost") and (record := self._recorder.record_of(file)):
            await self._fetcher.log_out()
            await self._rescuer.deliver(record)

    async def _refused(self, file: RemoteFile, fetched: Fetched) -> None:
        if fetched.is_spooled and ((record := self._recorder.record_of(file)) is None or record.state not in READ):
            return await self._rescue(file, fetched)
        self._check_user()
        if fetched.reason == "unavailable":
            raise NotApplied(fetched.text)
        if fetched.reason == "connection lost":
            await self._fetcher.close()
            raise RemoteError(ConnectionStep.TRANSFER, fetched.text)
        if fetched.reason == "exists" and self._settings.if_exists == SKIP and not fetched.was_opened:
            await self._recorder.note(file, SKIPPED, EXISTS)
        elif (record := self._recorder.record_of(file)) is None or record.state not in READ:
            if fetched.was_opened:
                self.wasted.add(file.key(self._settings.connection))
            await self.fail(file, fetched.text, SHORT_PAUSE_MS if fetched.reason in _PASSING else LONG_PAUSE_MS)


def _is_small_object(file: RemoteFile) -> bool:
    return bool(file.etag) and file.size <= MAX_SMALL_BYTES and file.has_time and not file.claim
