"""Content that the node itself reads and stores, for inspection, actions and audit packs.

Stored content is protected from the sweep in the same way as the chunks of an upload. Before the first chunk is stored,
the replicated state records that the sweep must ask this member (core/members/writers.py). Each chunk is marked as in
use before any member stores it. The command that references the content carries it in a field of type Manifest, where
the sweep finds it.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from contextlib import aclosing
from dataclasses import replace

import trio
from blake3 import blake3

from raftmft.cluster.fetcher import ChunkFetcher
from raftmft.core.fs.inline_uploads import MAX_INLINE_BYTES
from raftmft.core.machine.state_machine import Machine
from raftmft.core.manifest import CHUNK_SIZE, EMPTY, ENCRYPTION_BYTES, MAX_FILE_SIZE, Manifest, pack_ids, split_ids
from raftmft.core.members.commands import MemberWrites
from raftmft.core.options import ENCRYPTION_KEY, ON
from raftmft.core.outcome import FILE_TOO_LARGE, Code
from raftmft.errors import OutcomeUnknown, RaftmftError, SizeExceeded, TemporaryOutage
from raftmft.node.chunks.coverage import Coverage
from raftmft.node.chunks.inuse import InUse, Used, key_of
from raftmft.node.chunks.presence import Presence
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.store.contentkeys import ContentKeys

MAX_PLACEMENTS = 8
"""The number of placements under which a commit is attempted before it fails."""
FETCH_LIMIT_S = 30.0
ANNOUNCED_CHUNKS = 64
"""How many chunks at a time are announced for read-ahead."""


class InlineEncoder:
    """Prepares the content of small files to travel in their log entries (logged.py)."""

    def __init__(self, keys: ContentKeys, may_log_content: Callable[[bool, int], bool]) -> None:
        self._keys = keys
        self._may_log_content = may_log_content
        self._buffer = memoryview(bytearray(MAX_INLINE_BYTES + ENCRYPTION_BYTES))
        self._is_encrypted = len(keys.encrypt(b"-", self._buffer)) > 1

    def admits(self, size: int) -> bool:
        """Returns whether content of this size may go into the log. Call it once, when the content is about to."""
        return size <= MAX_INLINE_BYTES and self._may_log_content(self._is_encrypted, size)

    def encode(self, content: bytes) -> tuple[Manifest, bytes]:
        """Returns the fields `manifest` and `stored` of a command."""
        if not content:
            return EMPTY, b""
        stored = bytes(self._keys.encrypt(content, self._buffer))
        return Manifest(len(content), 0, blake3(stored).digest()), stored


class ContentStore:
    """`secrets` returns the content encryption keys, newest last. `may_log_content` is that of InlineUploads."""

    def __init__(
        self,
        me: str,
        machine: Machine,
        epoch: Epoch,
        fetcher: ChunkFetcher,
        coverage: Coverage,
        in_use: InUse,
        secrets: Callable[[], Sequence[bytes]],
        presence: Presence,
        may_log_content: Callable[[bool, int], bool],
    ) -> None:
        self._me = me
        self._machine = machine
        self._epoch = epoch
        self._fetcher = fetcher
        self._coverage = coverage
        self._in_use = in_use
        self._secrets = secrets
        self._may_log_content = may_log_content
        self.require = presence.require
        """Call this before content gets a new name by reference."""

    async def read(self, manifest: Manifest, skip: int = 0) -> AsyncGenerator[bytes]:
        """Yields the verified plaintext, one chunk at a time, without the first `skip` chunks. Raises RaftmftError.

        The replicated state must keep referencing the content while it is read.
        """
        keys = self.keys()
        left_bytes = manifest.size - skip * CHUNK_SIZE
        for index_id in [*manifest.index_ids(), None]:  # None stands for the ids in the manifest itself
            ids = manifest.data_ids() if index_id is None else split_ids(await self._fetch(index_id))
            skipped = min(skip, len(ids))
            ids = ids[skipped:]
            skip -= skipped
            for number, chunk_id in enumerate(ids):
                if number % ANNOUNCED_CHUNKS == 0:
                    self._fetcher.expect(ids[number : number + ANNOUNCED_CHUNKS])
                self._fetcher.expect([chunk_id])
                length = min(CHUNK_SIZE, left_bytes)
                left_bytes -= length
                yield bytes(keys.decrypt(await self._fetch(chunk_id), length))
        if left_bytes:
            raise RaftmftError("this file has too few chunks: its manifest is damaged")

    async def store[T](
        self,
        content: AsyncIterator[bytes],
        commit: Callable[[Manifest, str, int], Awaitable[T]],
        *,
        encrypts: bool = True,
        is_pack: bool = False,
    ) -> T:
        """Stores `content` on a write quorum, and returns the result of `commit(manifest, digest, placement)`.

        `commit` is called again if it raises Rejected(STALE_PLACEMENT). Raises RaftmftError. After a failure or
        cancellation, the sweep deletes any unreferenced chunks. For `is_pack`, see Coverage.put_pack.
        """
        boot_epoch = self._epoch.number
        if not self._machine.writers.has(self._me):
            await self._epoch.value(MemberWrites(self._me))
        with self._in_use.making() as used, self._coverage.policy.writing() as upload:
            placement = self._coverage.epoch()
            keys = self.keys() if encrypts else ContentKeys()
            manifest, digest = await self._put_all(content, used, upload, keys, is_pack)
            for _ in range(MAX_PLACEMENTS):
                if placement != self._coverage.epoch():
                    placement = await self._coverage.ensure(manifest)
                if boot_epoch != self._epoch.number:  # a sweep may have run without asking this member
                    raise RaftmftError("this member was declared dead while storing a file; try again")
                try:
                    return await self._commit(used, commit(manifest, digest, placement))
                except Rejected as refusal:
                    if refusal.code != Code.STALE_PLACEMENT:
                        raise
                await self._epoch.barrier()
        raise RaftmftError("the membership kept changing while a file was being stored; try again")

    async def _commit[T](self, used: Used, commit: Awaitable[T]) -> T:
        try:
            return await commit
        except OutcomeUnknown, trio.Cancelled:
            self._in_use.doubt(used)
            raise

    async def _put_all(
        self, content: AsyncIterator[bytes], used: Used, upload: object, keys: ContentKeys, is_pack: bool
    ) -> tuple[Manifest, str]:
        buffer = memoryview(b"")
        digest = blake3()
        size = 0
        ids = []

        def encrypted(plain: bytes) -> bytes:
            digest.update(plain)
            return bytes(keys.encrypt(plain, buffer))

        async def put(data: bytes, *, is_index: bool = False) -> bytes:
            chunk_id = blake3(data).digest()
            used.stored.append(key_of(chunk_id))
            if is_pack:
                await self._coverage.put_pack(chunk_id, data)
            else:
                await self._coverage.put(chunk_id, data, is_index=is_index, upload=upload)
            return chunk_id

        async with aclosing(_chunks(content)) as chunks:
            async for plain in chunks:
                size += len(plain)
                if size > MAX_FILE_SIZE:
                    raise SizeExceeded(f"{FILE_TOO_LARGE}: at most {MAX_FILE_SIZE} bytes")
                buffer = buffer or memoryview(bytearray(len(plain) + ENCRYPTION_BYTES))  # no later chunk is larger
                is_small = size <= MAX_INLINE_BYTES  # then a thread costs more than the work
                ids.append(await put(encrypted(plain) if is_small else await trio.to_thread.run_sync(encrypted, plain)))
        manifest, indexes = pack_ids(size, ids)
        if indexes:
            manifest = replace(manifest, ids=b"".join([await put(index, is_index=True) for index in indexes]))
        return manifest, digest.hexdigest()

    async def _fetch(self, chunk_id: bytes) -> bytes:
        with trio.move_on_after(FETCH_LIMIT_S):
            return bytes(await self._fetcher.read(chunk_id))
        raise TemporaryOutage(f"a chunk of this file could not be fetched within {FETCH_LIMIT_S:.0f} s; try again")

    def inline_encoder(self) -> InlineEncoder:
        """Returns an encoder with the current keys."""
        return InlineEncoder(self.keys(), self._may_log_content)

    def keys(self) -> ContentKeys:
        """Returns the current keys, which encrypt only if the cluster does."""
        keys = ContentKeys()
        keys.go_by(self._secrets(), encrypts=self._machine.options.get(ENCRYPTION_KEY) == ON)
        return keys


async def _chunks(content: AsyncIterator[bytes]) -> AsyncGenerator[bytes]:
    rest = bytearray()
    async for piece in content:
        rest += piece
        while len(rest) >= CHUNK_SIZE:
            yield bytes(rest[:CHUNK_SIZE])
            del rest[:CHUNK_SIZE]
    if rest:
        yield bytes(rest)
