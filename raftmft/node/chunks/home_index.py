"""An in-memory index of the chunks in each home's published files. It limits what deduplication reveals to a user.

Chunk ids are plain BLAKE3 hashes, and Raft replicates only a constant number of bytes per file, so the replicated state
has no mapping from a chunk to its files. A node therefore builds the set of a home's chunks from the manifests, newest
first, when someone uploads to that home. At the start of each later upload, it adds the files published since.

An entry consists of the first PREFIX_BYTES of the chunk id and the number of a file version. Each hit checks in the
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
from collections.abc import AsyncGenerator, Callable, Iterator
from contextlib import aclosing, closing, suppress

import trio

from raftmft.core.fs.home_content import HomeContent, Published
from raftmft.core.machine.database import open_reader
from raftmft.core.manifest import distinct_ids
from raftmft.errors import RaftmftError
from raftmft.node.chunks.health import ReadIndex
from raftmft.node.chunks.reference_counts import ReferenceCounts

HOME_CHUNKS = 1 << 19
"""A rebuilt set is filled to half of this limit, so that rebuilds are rare."""
MAX_CHUNKS = 1 << 20
"""Each entry takes 16 bytes."""
PREFIX_BYTES = 12
"""To learn about another home's chunk, an attacker would have to match 96 bits of its id."""
NUMBER_BYTES = 4
ENTRY_BYTES = PREFIX_BYTES + NUMBER_BYTES
SLICE = 1 << 13
"""The entries that are sorted in one step, which blocks other threads for a few milliseconds."""
MAX_RUN = 1 << 16
"""The number of entries in the longest run."""
PAGE = 1 << 10
"""Manifests in memory at a time. Each has up to 2 KiB of ids."""
FEW_FILES = 64
"""Fewer new files than this are read on the event loop. Opening a reader parses the whole schema, and costs more."""
LOAD_LIMIT_S = 2.0
"""How long an upload waits for its home's set. After that, its first chunks are stored even if they are duplicates."""
READERS = 2

log = logging.getLogger(__name__)


class Home:
    """The chunk set of one home."""

    def __init__(self) -> None:
        self.files = array("Q")
        self.versions = array("Q")
        self.runs: list[bytes] = []
        self.through = 0
        """The newest version that has been indexed."""

    def __len__(self) -> int:
        return sum(map(len, self.runs)) // ENTRY_BYTES

    def clear(self) -> None:
        """Removes all entries."""
        self.files = array("Q")
        self.versions = array("Q")
        self.runs = []

    def number(self, file: int, version: int) -> bytes:
        """Registers a file version and returns its encoded number."""
        self.files.append(file)
        self.versions.append(version)
        return (len(self.files) - 1).to_bytes(NUMBER_BYTES, "big")

    def add(self, entries: list[bytes]) -> None:
        """Adds at most SLICE entries. It takes milliseconds, so call it in a thread."""
        run = b"".join(sorted(entries))
        # Runs of similar length are merged, so that a lookup has few runs to search.
        while self.runs:
            last_bytes = len(self.runs[-1])
            if last_bytes > 2 * len(run) or last_bytes + len(run) > MAX_RUN * ENTRY_BYTES:
                break
            run = b"".join(sorted(_entries(self.runs.pop()) + _entries(run)))
        if run:
            self.runs.append(run)

    def files_with(self, chunk_id: bytes) -> Iterator[tuple[int, int]]:
        """Yields (file, version) for each indexed version that contains the chunk."""
        key = chunk_id[:PREFIX_BYTES]
        for run in self.runs:
            keys = _Keys(run)
            at = bisect_left(keys, key)
            while at < len(keys) and keys[at] == key:
                number = int.from_bytes(run[at * ENTRY_BYTES + PREFIX_BYTES : (at + 1) * ENTRY_BYTES], "big")
                yield self.files[number], self.versions[number]
                at += 1


class _Keys:
    """The id prefixes in a run, as a sequence for binary search."""

    def __init__(self, run: bytes) -> None:
        self._run = run

    def __len__(self) -> int:
        return len(self._run) // ENTRY_BYTES

    def __getitem__(self, at: int) -> bytes:
        return self._run[at * ENTRY_BYTES : at * ENTRY_BYTES + PREFIX_BYTES]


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
        self._max_chunks = most_chunks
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
        while len(self._homes) > 1 and self.chunks > self._max_chunks:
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
        await self._in_thread(home.add, entries)
        home.through = newest

    async def _fits(self, uid: int, after: int, newest: int, chunks: int) -> bool:
        """Returns whether the files after the version `after` have at most this number of chunks."""
        async with aclosing(self._published(uid, after, newest)) as published:
            async for found in published:
                chunks -= found.manifest.chunk_count
                if chunks < 0:
                    break
        return chunks >= 0

    async def _published(self, uid: int, after: int, newest: int) -> AsyncGenerator[Published]:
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

    async def _in_thread[T, *Args](self, work: Callable[[*Args], T], *args: *Args) -> T:
        return await trio.to_thread.run_sync(work, *args, limiter=self._limit)

    async def _add_ids(self, home: Home, found: Published, entries: list[bytes]) -> None:
        """Adds a version's chunks to `entries`, flushing them to the home's set until it reaches its limit."""
        number = home.number(found.file, found.version)

        async def add(ids: bytes) -> bool:
            """Returns False once the home's set is full."""
            for some in distinct_ids(ids, SLICE):
                entries.extend([chunk_id[:PREFIX_BYTES] + number for chunk_id in some])
                if len(entries) >= SLICE:
                    await self._in_thread(home.add, entries[:])
                    entries.clear()
                    if len(home) > self._home_chunks:
                        return False
            return True

        if not found.manifest.depth:
            await add(found.manifest.ids)
            return
        for index_id in dict.fromkeys(found.manifest.index_ids()):
            try:
                listed = bytes(await self._read_index(index_id))
            except RaftmftError, OSError:
                continue  # the chunks that it lists will not be deduplicated
            if not await add(listed):
                return


def _entries(run: bytes) -> list[bytes]:
    return [run[at : at + ENTRY_BYTES] for at in range(0, len(run), ENTRY_BYTES)]
