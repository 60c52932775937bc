"""Copies the chunks of files from a backup into the cluster, so that the files can be published by reference.

Chunks keep their stored form, and therefore their ids. Only those that no member has are downloaded. Each of them is
decrypted once before it is stored, which proves that the cluster has its key.

The sweep treats these chunks like content that the node stores itself (node/chunks/contents.py). Each is marked as in
use before any member is asked about it. A chunk that is still on a disk as garbage is relied on only after its owners
have confirmed it, because that lookup cancels a pending deletion.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Protocol

import trio

from raftmft.cluster.fetcher import ChunkFetcher, ChunkUnavailable
from raftmft.core.command import Path
from raftmft.core.machine.state_machine import Machine
from raftmft.core.manifest import CHUNK_SIZE, ID_SIZE, IDS_PER_INDEX, MAX_STORED, Manifest, split_ids
from raftmft.core.members.commands import MemberWrites
from raftmft.errors import RaftmftError
from raftmft.features.retention.file_restore.source import Supply
from raftmft.node.chunks.coverage import MAX_IDS, Coverage
from raftmft.node.chunks.inuse import InUse, keys_of
from raftmft.node.chunks.locator import ChunkLocator
from raftmft.node.runtime.epoch import Epoch
from raftmft.store.contentkeys import ContentKeys, KeyUnknown

MAX_PUTS = 64
"""The number of chunks that are stored concurrently. Small ones then share a sync."""
FOREIGN_KEY = (
    "it is encrypted with a key that this cluster does not have, so it was written by another cluster; get "
    "it with raftmft backup extract"
)

Chunks = Sequence[tuple[bytes, bytes]]
"""Pairs of an id and a verified chunk in its stored form."""
Files = Mapping[Path, Manifest]


class Backup(Protocol):
    """The chunks of a snapshot. `is_foreign` is true if it was made under another cluster id."""

    @property
    def is_foreign(self) -> bool: ...

    async def absent(self, ids: Sequence[bytes]) -> Mapping[bytes, str]:
        """Returns one line for each chunk that the target does not have, without downloading any."""

    async def download(self, ids: Sequence[bytes], take: Callable[[Chunks], Awaitable[None]]) -> Mapping[bytes, str]:
        """Passes the chunks to `take`, a few MiB at a time. Returns one line for each that could not be read."""


@dataclass
class _Batch:
    """Distinct data chunks, with their plaintext lengths and the files that contain them."""

    lengths: dict[bytes, int] = field(default_factory=dict)
    files: dict[bytes, set[Path]] = field(default_factory=dict)

    def blame(self, errors: Mapping[bytes, str], failed: dict[Path, str]) -> None:
        for chunk_id, error in errors.items():
            for path in self.files[chunk_id]:
                failed.setdefault(path, error)


class ChunkImport:
    """`members` returns the ids of the members that are alive, and `secrets` the keys for stored content."""

    def __init__(
        self,
        me: str,
        machine: Machine,
        epoch: Epoch,
        fetcher: ChunkFetcher,
        coverage: Coverage,
        in_use: InUse,
        locator: ChunkLocator,
        members: Callable[[], Collection[str]],
        secrets: Callable[[], Sequence[bytes]],
    ) -> None:
        self._me = me
        self._machine = machine
        self._epoch = epoch
        self._fetcher = fetcher
        self._coverage = coverage
        self._in_use = in_use
        self._locator = locator
        self._members = members
        self._secrets = secrets

    async def missing(self, backup: Backup, files: Files) -> dict[Path, str]:
        """Returns one line for each file with a chunk that neither the cluster nor the target has. Stores nothing."""
        failed: dict[Path, str] = {}
        async with aclosing(self._batches(backup, files, failed)) as batches:
            async for batch in batches:
                if lacking := await self._lacking(list(batch.lengths)):
                    batch.blame(await backup.absent(lacking), failed)
        return failed

    async def has_key(self, backup: Backup, content: Manifest) -> bool:
        """Returns False if the first chunk of `content` is encrypted with a key that this cluster does not have."""
        errors: dict[bytes, str] = {}

        async def take(chunks: Chunks) -> None:
            errors.update(await self._unreadable(chunks, lengths))

        async with aclosing(self._batches(backup, {(): content}, {})) as batches:
            lengths = (await anext(batches, _Batch())).lengths
        await backup.download(list(lengths)[:1], take)
        return FOREIGN_KEY not in errors.values()

    @asynccontextmanager
    async def imported(self, backup: Backup, files: Files) -> AsyncIterator[Supply]:
        """Stores the files' chunks on a write quorum, and protects them from the sweep until the block ends.

        Raises RaftmftError. After a failure or cancellation, the sweep deletes any unreferenced chunks.
        """

        async def keep_index(index_id: bytes, index: bytes) -> None:
            used.stored.extend(keys_of(index_id))
            await self._coverage.put(index_id, index, is_index=True)

        epoch = self._epoch.number
        if not self._machine.writers.has(self._me):
            await self._epoch.value(MemberWrites(self._me))
        with self._in_use.making() as used:
            placement = self._coverage.epoch()
            failed = dict[Path, str]()
            async with aclosing(self._batches(backup, files, failed, keep_index)) as batches:
                async for batch in batches:
                    used.stored.extend(keys_of(b"".join(batch.lengths)))
                    batch.blame(await self._store(backup, batch.lengths), failed)
            try:
                yield Supply(placement, failed, epoch)
            except BaseException:  # a command that references them may still be committed
                self._in_use.doubt(used)
                raise

    async def _batches(
        self,
        backup: Backup,
        files: Files,
        failed: dict[Path, str],
        on_index: Callable[[bytes, bytes], Awaitable[None]] | None = None,
    ) -> AsyncGenerator[_Batch]:
        """Yields the data chunks of all files, up to MAX_IDS at a time. Skips the rest of a file that has failed."""
        batch = _Batch()
        for path, content in files.items():
            left = content.size
            listed = content.indexed
            for index_id in [*content.index_ids(), None]:
                ids = content.data_ids()
                if index_id is not None:
                    index = await self._read_index(backup, index_id)
                    if isinstance(index, str) or len(index) != min(listed, IDS_PER_INDEX) * ID_SIZE:
                        failed.setdefault(path, index if isinstance(index, str) else "its manifest is damaged")
                        break
                    if on_index is not None:
                        await on_index(index_id, index)
                    ids = split_ids(index)
                    listed = listed - IDS_PER_INDEX
                for chunk_id in ids:
                    if path in failed:
                        break
                    batch.lengths[chunk_id] = min(CHUNK_SIZE, left)
                    batch.files.setdefault(chunk_id, set()).add(path)
                    left -= CHUNK_SIZE
                    if len(batch.lengths) == MAX_IDS:
                        yield batch
                        batch = _Batch()
                if path in failed:
                    break
        if batch.lengths:
            yield batch

    async def _read_index(self, backup: Backup, index_id: bytes) -> bytes | str:
        """Returns an index chunk from the cluster or the target, or one line that says why it is unavailable."""
        if not await self._lacking([index_id]):
            with suppress(ChunkUnavailable):
                return bytes(await self._fetcher.read(index_id))
        found: dict[bytes, bytes] = {}

        async def take(chunks: Chunks) -> None:
            found.update(chunks)

        errors = await backup.download([index_id], take)
        return errors[index_id] if errors else found[index_id]

    async def _lacking(self, ids: Sequence[bytes]) -> list[bytes]:
        """Returns the chunks that no reachable member has."""
        copies = await self._locator.copies(ids, self._members())
        return [chunk_id for chunk_id, count in zip(ids, copies, strict=True) if not count]

    async def _store(self, backup: Backup, lengths: Mapping[bytes, int]) -> dict[bytes, str]:
        """Makes data chunks durable on a write quorum. Returns one line for each that is unavailable or unreadable."""
        errors: dict[bytes, str] = {}

        async def take(chunks: Chunks) -> None:
            errors.update(await self._unreadable(chunks, lengths))
            await self._put_all([chunk for chunk in chunks if chunk[0] not in errors])

        lacking = set(await self._lacking(list(lengths)))
        present = [chunk_id for chunk_id in lengths if chunk_id not in lacking]
        try:
            await self._confirm(backup, present, lengths, errors)
        except ChunkUnavailable:
            # The sweep has just deleted some of them, or their only copy is damaged.
            for chunk_id in present:
                try:
                    await self._confirm(backup, [chunk_id], lengths, errors)
                except ChunkUnavailable:
                    lacking.add(chunk_id)
        if lacking:
            errors.update(await backup.download([chunk_id for chunk_id in lengths if chunk_id in lacking], take))
        return errors

    async def _confirm(
        self, backup: Backup, ids: Sequence[bytes], lengths: Mapping[bytes, int], errors: dict[bytes, str]
    ) -> None:
        await self._coverage.ensure_chunks(ids)
        if backup.is_foreign:  # disks from before a restore may have chunks whose key has been lost
            for chunk_id in ids:
                errors.update(await self._unreadable([(chunk_id, bytes(await self._fetcher.read(chunk_id)))], lengths))

    async def _unreadable(self, chunks: Chunks, lengths: Mapping[bytes, int]) -> dict[bytes, str]:
        keys = ContentKeys()
        keys.go_by(self._secrets(), encrypts=False)

        def decrypt_all() -> dict[bytes, str]:
            errors = {}
            room = memoryview(bytearray(MAX_STORED))
            for chunk_id, data in chunks:
                try:
                    keys.decrypt(data, lengths[chunk_id], room)
                except KeyUnknown:
                    errors[chunk_id] = FOREIGN_KEY
                except RaftmftError as error:
                    errors[chunk_id] = str(error)
            return errors

        return await trio.to_thread.run_sync(decrypt_all)

    async def _put_all(self, chunks: Chunks) -> None:
        waiting = list(chunks)
        failures = list[RaftmftError]()

        async def put_some() -> None:
            while waiting and not failures:
                try:
                    await self._coverage.put(*waiting.pop(), is_index=False)
                except RaftmftError as error:  # raising it here would produce an exception group
                    failures.append(error)

        async with trio.open_nursery() as nursery:
            for _ in range(min(MAX_PUTS, len(waiting))):
                nursery.start_soon(put_some)
        if failures:
            raise failures[0]
