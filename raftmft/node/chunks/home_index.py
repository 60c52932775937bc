"""An in-memory index of the chunks in each home's published files. It limits what deduplication reveals to a user.

Chunk ids are plain BLAKE3 hashes, and Raft replicates only a constant number of bytes per file, so the replicated state
has no mapping from a chunk to its files. A node therefore builds the set of a home's chunks from the manifests, newest
first, when someone uploads to that home. At the start of each later upload, it adds the files published since.

An entry consists of the first PREFIX bytes of the chunk id and the number of a file version. Each hit checks in the
replicated state that this version is still current. The set therefore does not need to track deleted or replaced files,
and a positive answer is always correct. A missing entry only costs disk space.

Entries are stored in a few sorted runs at 16 bytes each, where a dict would need over 100. Each file needs another 16
bytes. A home is limited to HOME_CHUNKS entries and all homes together to MAX_CHUNKS. The least recently used home is
evicted first. Manifests are read PAGE at a time. Files smaller than LEAST_OFFERED (core/fs/home_content.py) are
skipped, because their chunks are never offered. In a home with more than PAGE files, the reference counts list the
larger ones, so that the small ones are not even read. While the counts are unavailable, a thread reads past them.
"""

from __future__ import annotations

import logging
import sqlite3
from array import array
from bisect import bisect_left
from collections import OrderedDict
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Sequence
from contextlib import aclosing, closing, suppress
from typing import Any, TypeVar

import trio

from raftmft.core.fs.home_content import HomeContent, Published
from raftmft.core.machine.database import open_reader
from raftmft.core.manifest import distinct_ids
from raftmft.errors import RaftmftError
from raftmft.node.chunks.reference_counts import ReferenceCounts

HOME_CHUNKS = 1 << 19
"""A rebuilt set is filled to half of this limit, so that rebuilds are rare."""
MAX_CHUNKS = 1 << 20
"""Each entry takes 16 bytes."""
PREFIX = 12
NUMBER = 4
ENTRY = PREFIX + NUMBER
"""To learn about another home's chunk, an attacker would have to match 96 bits of its id."""
SLICE = 1 << 13
"""The entries that are sorted in one step, which blocks other threads for a few milliseconds."""
RUN = 1 << 16
"""The length of the longest run."""
PAGE = 1 << 10
"""Manifests in memory at a time. Each has up to 2 KiB of ids."""
FEW_FILES = 64
"""Fewer new files than this are read on the event loop. Opening a reader parses the whole schema, and costs more."""
LOAD_LIMIT_S = 2.0
"""How long an upload waits for its home's set. After that, its first chunks are stored even if they are duplicates."""
READERS = 2

log = logging.getLogger(__name__)
T = TypeVar("T")
ReadIndex = Callable[[bytes], Awaitable[bytes | bytearray]]


class Home:
    """The chunk set of one home."""

    def __init__(self) -> None:
        self.files = array("Q")
        self.versions = array("Q")
        self.runs: list[bytes] = []
        self.through = 0

    def __len__(self) -> int:
        return sum(map(len, self.runs)) // ENTRY

    def clear(self) -> None:
        """Removes all entries."""
        self.files = array("Q")
        self.versions = array("Q")
        self.runs = []

    def number(self, file: int, version: int) -> bytes:
        """Registers a file version and returns its encoded number."""
        self.files.append(file)
        self.versions.append(version)
        return (len(self.files) - 1).to_bytes(NUMBER, "big")

    def add(self, entries: list[bytes]) -> None:
        """Adds at most SLICE entries. It takes milliseconds, so call it in a thread."""
        run = b"".join(sorted(entries))
        while self.runs and len(self.runs[-1]) <= 2 * len(run) and len(self.runs[-1]) + len(run) <= RUN * ENTRY:
            run = b"".join(sorted(_cut(self.runs.pop(), ENTRY, ENTRY) + _cut(run, ENTRY, ENTRY)))
        if run:
            self.runs.append(run)

    def files_with(self, chunk_id: bytes) -> Iterator[tuple[int, int]]:
        """Yields (file, version) for each indexed version that contains the chunk."""
        key = chunk_id[:PREFIX]
        for run in self.runs:
            keys = _Keys(run)
            at = bisect_left(keys, key)
            while at < len(keys) and keys[at] == key:
                number = int.from_bytes(run[at * ENTRY + PREFIX : (at + 1) * ENTRY], "big")
                yield self.files[number], self.versions[number]
                at += 1


class _Keys(Sequence[bytes]):
    """The id prefixes in a run, as a sequence for binary search."""

    def __init__(self, run: bytes) -> None:
        self._run = run

    def __len__(self) -> int:
        return len(self._run) // ENTRY

    def __getitem__(self, at: Any) -> Any:
        return self._run[at * ENTRY : at * ENTRY + PREFIX]


class HomeIndex:
    """The chunk sets of the homes with recent uploads. `run` must be running.

    `references()` queries the current state. `state_path` is the state's file, which a thread reads. `read_index`
    returns the content of an index chunk.
    """

    def __init__(
        self,
        references: Callable[[], HomeContent],
        state_path: str,
        read_index: ReadIndex,
        counts: ReferenceCounts | None = None,
        *,
        home_chunks: int = HOME_CHUNKS,
        most_chunks: int = MAX_CHUNKS,
        load_limit_s: float = LOAD_LIMIT_S,
    ) -> None:
        self._references = references
        self._state_path = state_path
        self._read_index = read_index
        self.load_limit_s = load_limit_s
        self._home_chunks = home_chunks
        self._most_chunks = most_chunks
        self._counts = counts
        self._homes: OrderedDict[int, Home] = OrderedDict()
        self._loading: dict[int, trio.Event] = {}
        self._limit = trio.CapacityLimiter(READERS)
        self._nursery: trio.Nursery | None = None

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Runs the background loads until cancelled."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            task_status.started()
            try:
                await trio.sleep_forever()
            finally:
                self._nursery = None

    @property
    def chunks(self) -> int:
        """The total number of entries."""
        return sum(map(len, self._homes.values()))

    def refers(self, uid: int, chunk_id: bytes) -> bool:
        """Returns whether a published file in the home currently contains the chunk. False negatives are possible."""
        home = self._homes.get(uid)
        if home is None:
            return False
        self._homes.move_to_end(uid)
        references = self._references()
        return any(references.is_current(uid, *found) for found in home.files_with(chunk_id))

    async def refresh(self, uid: int) -> None:
        """Adds the home's newly published files to its set, within the size limits.

        Waits for at most LOAD_LIMIT_S. After that time, or if cancelled, loading continues in the background.
        """
        if self._nursery is None:
            return
        if uid not in self._loading:
            home = self._homes.get(uid)
            if home is not None and self._references().newest(uid) <= home.through:
                return
            self._loading[uid] = trio.Event()
            self._nursery.start_soon(self._load, uid)
        with trio.move_on_after(self.load_limit_s):
            await self._loading[uid].wait()

    async def _load(self, uid: int) -> None:
        try:
            await self._add_published(uid, self._homes.setdefault(uid, Home()))
        except (sqlite3.Error, RaftmftError, OSError) as error:
            log.warning("cannot read the chunk list of a home, so some duplicate content may be stored: %s", error)
        finally:
            self._loading.pop(uid).set()
        while len(self._homes) > 1 and self.chunks > self._most_chunks:
            self._homes.popitem(last=False)

    async def _add_published(self, uid: int, home: Home) -> None:
        newest = self._references().newest(uid)
        after = home.through
        if len(home) and not await self._fits(uid, after, newest, self._home_chunks - len(home)):
            # Most entries belong to replaced versions or old files.
            home.clear()
            after = home.through = 0
        chunks = 0
        entries = list[bytes]()
        async with aclosing(self._published(uid, after, newest)) as published:
            async for found in published:
                await self._add_ids(home, found, entries)
                chunks += found.manifest.chunk_count
                if chunks >= self._home_chunks // 2:
                    break
        await trio.to_thread.run_sync(home.add, entries, limiter=self._limit)
        home.through = newest

    async def _fits(self, uid: int, after: int, newest: int, chunks: int) -> bool:
        """Returns whether the files after the version `after` have at most this number of chunks."""
        async with aclosing(self._published(uid, after, newest)) as published:
            async for found in published:
                chunks -= found.manifest.chunk_count
                if chunks < 0:
                    break
        return chunks >= 0

    async def _published(self, uid: int, after: int, newest: int) -> AsyncGenerator[Published, None]:
        """Yields the files to index, from the version `newest` down to the one after `after`."""
        page, has_more = self._references().published(uid, after, newest + 1, FEW_FILES)
        if not has_more:
            for found in page:
                yield found
            return
        before = newest + 1
        counts = None if after else self._counts
        with closing(await self._in_thread(open_reader, self._state_path)) as reader:
            content = HomeContent(reader)
            while before:
                page, before = await self._in_thread(content.published, uid, after, before, PAGE)
                for found in page:
                    yield found
                if before and counts is not None and counts.is_active:
                    last = before, 0
                    with suppress(RaftmftError):  # the state is read instead
                        while listed := await counts.large_files(uid, last, PAGE):
                            for found in await self._in_thread(content.among, [file for _, file in listed]):
                                yield found
                            last = listed[-1]
                        return
                    counts = None

    async def _in_thread(self, work: Callable[..., T], *args: Any) -> T:
        return await trio.to_thread.run_sync(work, *args, limiter=self._limit)

    async def _add_ids(self, home: Home, found: Published, entries: list[bytes]) -> None:
        """Adds a version's chunks to `entries`, flushing them to the home's set until it reaches its limit."""
        number = home.number(found.file, found.version)
        index_ids = dict.fromkeys(found.manifest.index_ids())
        for ids in index_ids if found.manifest.depth else [found.manifest.ids]:
            if found.manifest.depth:
                try:
                    ids = bytes(await self._read_index(ids))
                except (RaftmftError, OSError):
                    continue  # the chunks that it lists will not be deduplicated
            for some in distinct_ids(ids, SLICE):
                entries += [chunk_id[:PREFIX] + number for chunk_id in some]
                if len(entries) >= SLICE:
                    await trio.to_thread.run_sync(home.add, entries[:], limiter=self._limit)
                    entries.clear()
                    if len(home) > self._home_chunks:
                        return


def _cut(data: bytes, step: int, length: int) -> list[bytes]:
    return [data[at : at + length] for at in range(0, len(data), step)]
