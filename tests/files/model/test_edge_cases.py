"""What random operations found, each one small; and copy-on-write views at the edges of chunks."""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from raftmft.core.manifest import CHUNK_SIZE as C
from raftmft.core.manifest import INLINE_IDS
from raftmft.errors import RaftmftError
from raftmft.files.attrs import FileAttrs
from raftmft.files.write.upload import Upload
from raftmft.protocols.ssh.sftp import packets as p
from raftmft.protocols.ssh.sftp.attrs import encode_attrs
from tests.support.session_model.expecting import FAILURE, NO_SUCH_FILE, fails, until
from tests.support.session_model.world import Client, TwoNodes
from tests.support.worker.raw_client import PUT, s

pytestmark = pytest.mark.slow

R_PLUS = p.FXF_READ | p.FXF_WRITE


@asynccontextmanager
async def two_nodes(folder: Path) -> AsyncIterator[tuple[TwoNodes, Client, Client]]:
    """A cluster, and two sessions of one user through its two nodes."""
    cluster = TwoNodes(folder, ["ann"])
    try:
        async with asyncio.timeout(120):
            yield cluster, await cluster.login("ann", 0), await cluster.login("ann", 1)
    finally:
        await cluster.close()


def upload_of(client: Client) -> Upload:
    """The only one that the session has."""
    (upload,) = client.server.session.uploads()
    return upload


def begin_checkpoint(upload: Upload) -> None:
    """One that comes by itself begins, as if its time had come. It is never late, so writes go on beside it."""
    upload.checkpoints._written_at = 0.0
    upload.checkpoints.tick()
    upload.checkpoints._late_at = math.inf


def test_a_checkpoint_during_a_truncation_is_consistent(tmp_path: Path) -> None:
    """It sees the file before or after, and never a prefix that has lost its chunks."""

    async def main() -> None:
        async with two_nodes(tmp_path) as (_, w, o):
            handle = await w.open_file("f", PUT)
            data = bytes(range(256)) * (10 * C // 1024)
            await w.write(handle, 0, data)
            await w.checkpoint_of(handle)
            upload = upload_of(w)
            is_loading = asyncio.Event()
            may_go_on = asyncio.Event()
            await upload.truncate(len(data) - 1)  # the slots leave memory as others need it
            for number in list(upload.slots):
                while not upload.let_go(number):
                    await upload.saves.changed.wait()
            await upload.saves.acknowledged()
            load = w.node.reader.content

            async def slow(*args: Any) -> bytes:
                is_loading.set()
                await may_go_on.wait()
                return await load(*args)

            w.node.reader.content = slow  # type: ignore[method-assign]
            number = w.send(p.FSETSTAT, s(handle), b"\0\0\0\1" + (100).to_bytes(8, "big"))
            await is_loading.wait()
            begin_checkpoint(upload)
            for _ in range(50):
                await asyncio.sleep(0)
            may_go_on.set()
            await w.answer(number)
            await w.checkpoint_of(handle)
            assert (await o.stat("f")).size == 100
            await w.close_handle(handle)
            assert await o.read_all("f") == data[:100]

    asyncio.run(main())


def test_a_failed_truncation_fails_later_writes_and_the_close(tmp_path: Path) -> None:
    """Half of it may be done: such a file is never published."""

    async def main() -> None:
        async with two_nodes(tmp_path) as (_, w, o):
            await o.put("f", b"x" * (2 * C))
            handle = await w.open_file("f", R_PLUS)
            load = w.node.reader.content

            async def fail(*args: Any) -> Any:
                raise RaftmftError("no good copy came")

            w.node.reader.content = fail  # type: ignore[method-assign]
            await fails(FAILURE, w.fsetstat(handle, FileAttrs(size=100)))
            w.node.reader.content = load  # type: ignore[method-assign]
            await fails(FAILURE, w.write(handle, 0, b"y"))
            await fails(FAILURE, w.close_handle(handle))
            assert (await o.stat("f")).size == 2 * C

    asyncio.run(main())


def test_a_write_into_the_next_chunk_during_a_checkpoint_is_kept(tmp_path: Path) -> None:
    async def main() -> None:
        async with two_nodes(tmp_path) as (_, w, o):
            handle = await w.open_file("f", PUT)
            await w.write(handle, 0, b"a" * (C - 10))
            w.node.gates["chunk.put"] = asyncio.Event()
            begin_checkpoint(upload_of(w))
            await until(lambda: w.node.held)
            await w.write(handle, C - 10, b"b" * 110)
            w.node.gates.pop("chunk.put").set()
            await upload_of(w).checkpoints._idle()
            await w.checkpoint_of(handle)
            assert (await o.stat("f")).size == C + 100
            await w.close_handle(handle)
            assert await o.read_all("f") == b"a" * (C - 10) + b"b" * 110

    asyncio.run(main())


def test_a_checkpoint_that_is_canceled_before_it_begins_does_not_block_the_next(tmp_path: Path) -> None:
    async def main() -> None:
        async with two_nodes(tmp_path) as (_, w, o):
            handle = await w.open_file("f", PUT)
            await w.write(handle, 0, b"abc")
            checkpoints = upload_of(w).checkpoints
            start = checkpoints._start

            def start_and_cancel_caller(**options: bool) -> asyncio.Task[None]:
                del checkpoints._start
                caller.cancel()
                return start(**options)

            checkpoints._start = start_and_cancel_caller
            caller = asyncio.create_task(checkpoints.now())
            await asyncio.wait([caller])
            assert caller.cancelled() and checkpoints._running is None
            await checkpoints.now()
            assert (await o.stat("f")).size == 3
            await w.close_handle(handle)
            assert await o.read_all("f") == b"abc"

    asyncio.run(main())


def test_an_unexpected_storage_error_fails_the_upload_instead_of_leaving_a_hole(tmp_path: Path) -> None:
    async def main() -> None:
        async with two_nodes(tmp_path) as (_, w, o):
            handle = await w.open_file("f", PUT)
            append = w.node.writer.append

            async def fail_once(*args: Any) -> Any:
                w.node.writer.append = append  # type: ignore[method-assign]
                raise MemoryError

            w.node.writer.append = fail_once  # type: ignore[method-assign]
            await w.write(handle, 0, b"bytes")
            await fails(FAILURE, w.close_handle(handle))
            await fails(NO_SUCH_FILE, o.stat("f"))

    asyncio.run(main())


def test_a_requested_checkpoint_commits_a_prefix_that_has_not_grown(tmp_path: Path) -> None:
    """Another session's file may have come and gone at its place, and the partial with it."""

    async def main() -> None:
        async with two_nodes(tmp_path) as (_, w, o):
            handle = await w.open_file("f", PUT)
            await w.write(handle, 0, b"data")
            await w.checkpoint_of(handle)
            await o.put("f", b"theirs")
            await o.remove("f")
            await fails(NO_SUCH_FILE, o.stat("f"))
            await w.checkpoint_of(handle)
            assert (await o.stat("f")).size == 4

    asyncio.run(main())


def test_fsetstat_works_on_an_open_file_that_its_session_has_removed(tmp_path: Path) -> None:
    async def main() -> None:
        async with two_nodes(tmp_path) as (_, w, _o):
            await w.put("f", b"data")
            handle = await w.open_file("f", R_PLUS)
            await w.remove("f")
            await w.fsetstat(handle, FileAttrs(mode=0o600, atime=5, mtime=6))
            assert (await w.call(p.FSTAT, s(handle))).mode == 0o100600
            assert await w.read(handle, 0, 99) == b"data"
            await w.close_handle(handle)

    asyncio.run(main())


@pytest.mark.parametrize("chunks", [INLINE_IDS - 1, INLINE_IDS, INLINE_IDS + 1])
def test_small_edits_are_correct_around_the_size_that_needs_index_chunks(tmp_path: Path, chunks: int) -> None:
    """64 ids stand in the manifest itself; with one chunk more it holds the ids of index chunks."""

    async def main() -> None:
        async with two_nodes(tmp_path) as (cluster, w, o):

            def depth() -> int:
                return cluster.world.machine.browser.contents.manifests_since(0, 99)[-1][1].depth  # after the trash

            last = (chunks - 1) * C
            handle = await w.open_file("f", PUT)
            await w.write(handle, last, b"end")  # a hole of zeros, and a byte or two at its end
            await w.close_handle(handle)
            want = bytearray(last) + b"end"
            for place, piece in (
                (5, b"five"),
                (last - 2, b"edge"),
                (C - 1, b"ab"),
                (last + 3, b"longer"),
                (last + C - 1, b"more"),
                (40 * C, b"x" * 4096),
            ):
                handle = await w.open_file("f", R_PLUS)
                await w.write(handle, place, piece)
                want.extend(bytes(max(0, place - len(want))))
                want[place : place + len(piece)] = piece
                await w.close_handle(handle)
                await same(o, want)
                assert depth() == (len(want) > INLINE_IDS * C)
            for size in (last + 1, last, last - 1, last + 2 * C, 3):
                await w.setstat("f", FileAttrs(size=size))
                del want[size:]
                want.extend(bytes(size - len(want)))
                await same(o, want)
            assert depth() == 0

    async def same(o: Client, want: bytearray) -> None:
        """The size, and what lies around every edge."""
        assert (await o.stat("f")).size == len(want)
        handle = await o.open_file("f", p.FXF_READ)
        for edge in range(0, len(want) + 1, C):
            start = max(0, edge - 5)
            piece = bytes(want[start : start + 4200])
            if piece:
                assert await o.read(handle, start, 4200) == piece
        await o.close_handle(handle)

    asyncio.run(main())


def test_new_entries_lose_group_and_world_write_permission_until_a_setstat(tmp_path: Path) -> None:
    async def main() -> None:
        async with two_nodes(tmp_path) as (_, ann, there):
            await ann.call(p.MKDIR, s("dir"), encode_attrs(FileAttrs(mode=0o777)))
            await ann.close_handle(await ann.open_file("file", PUT, FileAttrs(mode=0o666)))
            assert [(await there.stat(name)).mode for name in ("dir", "file")] == [0o040755, 0o100644]
            await ann.setstat("file", FileAttrs(mode=0o666))
            assert (await there.stat("file")).mode == 0o100666

    asyncio.run(main())
