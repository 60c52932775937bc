"""Fetches the snapshot that a leader offers, as a stream or as a file, and turns it into a checkpoint."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

import trio
from blake3 import blake3

from raftmft.core.machine.database import index_of, settle
from raftmft.errors import RaftmftError
from raftmft.raft.checkpoint import StateCheckpoint
from raftmft.raft.messages import SnapshotOffer
from raftmft.raft.snapshots import SnapshotFolder, SnapshotHeader, SnapshotWriter, digest, read_header
from raftmft.raft.streaming import StreamHeader, read_stream

PARTS_AHEAD = 4
"""How many parts are fetched concurrently. This limits the memory that a transfer needs."""
_MISMATCH = "the received data does not match its hash"

Fetch = Callable[[str, bytes], Awaitable[bytes | bytearray | None]]
"""Fetches a header or part by its id from a member. Returns the unverified data, or None if the member lacks it."""


class SnapshotFetch:
    """One attempt to fetch a snapshot from `member` into `target`. A snapshot file is also stored in `folder`."""

    def __init__(self, fetch: Fetch, member: str, folder: SnapshotFolder, target: StateCheckpoint) -> None:
        self._fetch = fetch
        self._member = member
        self._folder = folder
        self._target = target

    async def run(self, offer: SnapshotOffer) -> SnapshotHeader | StreamHeader:
        """Returns when the target is durable. Raises OSError, RaftmftError or FrameError."""
        (header,) = await self._get_all([offer.root])
        if digest(header) != offer.root:
            raise RaftmftError(_MISMATCH)
        wanted = read_stream(header) or read_header(header)
        await trio.to_thread.run_sync(self._target.unseal)
        if isinstance(wanted, StreamHeader):
            await self._fetch_stream(wanted)
        else:
            await self._fetch_file(wanted)
        index = await trio.to_thread.run_sync(index_of, str(self._target.path))
        if (wanted.index, index, wanted.term) != (offer.index, offer.index, offer.index_term):
            raise RaftmftError("it differs from the snapshot that was offered")
        await trio.to_thread.run_sync(self._target.seal, index)
        return wanted

    async def _fetch_stream(self, stream: StreamHeader) -> None:
        target = self._target
        target.size_bytes = stream.size_bytes
        for part in stream.sum_parts:
            (sums,) = await self._get_all([stream.id_of(part)])
            target.sums += sums
        if blake3(target.sums).digest() != stream.sums_root:
            raise RaftmftError(_MISMATCH)
        for start in range(0, len(stream.block_parts), PARTS_AHEAD):
            window = stream.block_parts[start : start + PARTS_AHEAD]
            if parts := await trio.to_thread.run_sync(stream.missing, target, window):
                received = await self._get_all([stream.id_of(part) for part in parts])
                await trio.to_thread.run_sync(stream.write, target, dict(zip(parts, received, strict=True)))

    async def _fetch_file(self, wanted: SnapshotHeader) -> None:
        with SnapshotWriter(self._folder, wanted.index) as writer:
            for start in range(0, len(wanted.blocks), PARTS_AHEAD):
                ids = [block for _, block in wanted.blocks[start : start + PARTS_AHEAD]]
                await trio.to_thread.run_sync(_add_all, writer, await self._get_all(ids), ids)
            made = await trio.to_thread.run_sync(writer.finish, wanted.term, wanted.configuration, wanted.raw_bytes)
        if made != wanted:
            raise RaftmftError("the fetched blocks do not match the offered snapshot")
        path = str(self._target.path)
        await trio.to_thread.run_sync(self._folder.restore, made, path)
        await trio.to_thread.run_sync(settle, path)
        await trio.to_thread.run_sync(self._target.hash_file, self._target.path)

    async def _get_all(self, ids: Sequence[bytes]) -> list[bytes | bytearray]:
        got: dict[bytes, bytes | bytearray] = {}
        errors: list[RaftmftError] = []

        async def get(wanted: bytes) -> None:
            try:
                data = await self._fetch(self._member, wanted)
                if data is None:
                    raise RaftmftError("the member no longer has it")
                got[wanted] = data
            except RaftmftError as error:
                errors.append(error)

        async with trio.open_nursery() as nursery:
            for wanted in ids:
                nursery.start_soon(get, wanted)
        if errors:
            raise errors[0]
        return [got[wanted] for wanted in ids]


def _add_all(writer: SnapshotWriter, blocks: list[bytes | bytearray], ids: list[bytes]) -> None:
    for block, block_id in zip(blocks, ids, strict=True):
        if digest(block) != block_id:
            raise RaftmftError(_MISMATCH)
        writer.add(block, block_id)
