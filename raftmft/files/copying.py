"""Copies data from an open file into an upload on the server, sharing chunks instead of moving bytes.

A chunk of the source is shared if it aligns with a whole slot of the upload. A whole file that is copied into an empty
upload shares its manifest, which takes one step for any size. Only partial chunks pass through this worker, or all
bytes if the two offsets are not aligned with each other.

Shared chunks count as durable when the upload is published (docs/contract.md, promise 1), although this upload never
put them. They belong to a published version, so a write quorum of their owners had them on disk before that version was
acknowledged, and no member deletes a copy before all owners have theirs.

The sweep cannot remove them in the meantime. The open source pins its version. Before the source can be closed, the
CopyData command makes the state machine keep its manifest until the upload ends. After that, the published file refers
to the chunks.
"""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from raftmft.core.manifest import CHUNK_SIZE, MAX_FILE_SIZE
from raftmft.errors import RaftmftError
from raftmft.files.errors import FileError, FileTooLarge, Reason
from raftmft.files.handles import ReadFile, WriteHandle
from raftmft.files.lookup import Lookup
from raftmft.files.write.upload import Upload
from raftmft.wire.worker.uploads import CopyData

MOVED_AT_ONCE = 256 << 10
SLOTS_A_TURN = 256
"""A copy yields to the event loop after sharing this many slots."""


class CopyRange(NamedTuple):
    """What to copy, in bytes. A `length` of 0 means to the end of the source."""

    offset: int
    length: int
    target_offset: int


async def copy(lookup: Lookup, source: ReadFile | WriteHandle, target: Upload, request: CopyRange) -> None:
    """Copies a range as OpenSSH's server does. Raises FileError(END_OF_FILE) if the source ends before the range does.

    A RaftmftError poisons the upload, as after a failed write. If the call is cancelled, a part may have been copied.
    """
    if isinstance(source, WriteHandle) and source.upload is target:
        raise FileError(Reason.FAILED, "a file cannot be copied into itself")
    size = source.upload.size if isinstance(source, WriteHandle) else source.size
    wanted_end = request.offset + request.length
    end = min(size, wanted_end) if request.length else size
    at = target.size if target.appends else request.target_offset
    count = max(0, end - request.offset)
    if at + count > MAX_FILE_SIZE:
        raise FileTooLarge()
    try:
        target.saves.check()
        if count:
            await target.check_first_write(request.target_offset, memoryview(b""))
            at = target.size if target.appends else request.target_offset
        if isinstance(source, ReadFile):
            await lookup.ask(CopyData(target.session, target.id, source.open, source.content.manifest, count))
        if isinstance(source, ReadFile) and count == size and at == 0 and target.is_empty:
            target.adopt(source.content.manifest, source.digest)
        else:
            await _copy_range(source, request.offset, end, target, at)
        if not target.checkpoints.may_acknowledge(target.prefix.end):
            await target.checkpoints.now()
    except RaftmftError as error:
        target.saves.poison(error)
        raise
    if request.length and wanted_end > size:
        raise FileError(Reason.END_OF_FILE)


async def _copy_range(source: ReadFile | WriteHandle, start: int, end: int, target: Upload, at: int) -> None:
    delta = at - start
    shared = 0
    while start < end:
        slot, position = divmod(start, CHUNK_SIZE)
        count = min(CHUNK_SIZE - position, end - start)
        # A chunk that is shorter than its slot may be shared only as the last one of the target.
        is_whole = (
            position == 0
            and delta % CHUNK_SIZE == 0
            and isinstance(source, ReadFile)
            and (count == CHUNK_SIZE or (start + count == source.size and start + count + delta >= target.size))
        )
        if is_whole and isinstance(source, ReadFile):
            await target.share((start + delta) // CHUNK_SIZE, await source.content.id_of(slot), count)
            shared += 1
            if shared % SLOTS_A_TURN == 0:
                await asyncio.sleep(0)
        else:
            count = min(count, MOVED_AT_ONCE)
            await target.write(start + delta, await _bytes(source, start, count))
        start += count


async def _bytes(source: ReadFile | WriteHandle, start: int, count: int) -> memoryview:
    if isinstance(source, WriteHandle):
        return memoryview(await source.upload.read(start, count))
    slot, position = divmod(start, CHUNK_SIZE)
    return memoryview(await source.content.chunk(slot))[position : position + count]
