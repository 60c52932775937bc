"""FileSession as a protocol uses it, over the real state machine and chunk store."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmft.files.errors import FileError, Reason
from raftmft.files.handles import WriteMode
from raftmft.files.session import FileSession
from raftmft.wire.leases import DOWN, UP
from tests.support.files.file_sessions import run, written
from tests.support.session_model.world import Node

pytestmark = pytest.mark.slow


async def content(files: FileSession, path: bytes) -> bytes:
    handle = await files.open_read(path)
    data = b"".join([piece async for piece in await files.read(handle, 0, 1000)])
    await files.commit(handle)
    return data


def test_commit_publishes_suspend_keeps_a_partial_upload_and_abort_keeps_nothing(tmp_path: Path) -> None:
    async def test(files: FileSession, node: Node) -> None:
        await files.commit(await written(files, b"committed", b"one"))
        await files.suspend(await written(files, b"suspended", b"two"))
        await files.abort(await written(files, b"aborted", b"three"))
        assert [(name, attrs.size) async for name, attrs in files.entries(b"/")] == [(b"committed", 3)]
        with pytest.raises(FileError) as missing:
            await files.stat(b"aborted")
        assert missing.value.reason is Reason.NOT_FOUND

        resumed = await files.open_write(b"suspended", WriteMode())
        await files.write(resumed, files.attrs_of(resumed).size, memoryview(b" more"))
        await files.commit(resumed)
        assert await content(files, b"suspended") == b"two more"
        results = [result for _, result, _ in node.connections.traffic._untold]
        assert results == ["ok", "interrupted", "interrupted", "ok", "ok"]

    run(tmp_path, test)


def test_entries_yields_every_name_of_a_directory_with_several_batches(tmp_path: Path) -> None:
    async def test(files: FileSession, _: Node) -> None:
        names = [b"%03d" % number for number in range(205)]
        for name in names:
            await files.mkdir(name)
        assert [name async for name, _ in files.entries(b"")] == names

    run(tmp_path, test)


def test_the_fast_and_the_waiting_paths_count_each_byte_once(tmp_path: Path) -> None:
    async def test(files: FileSession, node: Node) -> None:
        upload = await written(files, b"file", b"12345")
        assert files.try_write(upload, 5, memoryview(b"678"))
        await files.commit(upload)
        download = await files.open_read(b"file")
        assert [bytes(piece) async for piece in await files.read(download, 0, 2)] == [b"12"]
        assert files.try_read(download, 2, 100) == [b"345678"]
        assert files.try_read(download, 8, 100) == []
        assert (node.connections.traffic.bytes_in, node.connections.traffic.bytes_out) == (8, 8)

    run(tmp_path, test)


def test_the_fast_paths_move_nothing_under_a_bandwidth_limit(tmp_path: Path) -> None:
    async def test(files: FileSession, node: Node) -> None:
        await files.commit(await written(files, b"old", b"data"))
        download = await files.open_read(b"old")
        upload = await written(files, b"new", b"data")
        await files.read(download, 0, 4)
        assert files.try_read(download, 0, 4) and files.try_write(upload, 4, memoryview(b"x"))
        node.connections.pacer.limited = {(files.user.id, direction): "anna" for direction in (UP, DOWN)}
        assert files.try_read(download, 0, 4) is None and not files.try_write(upload, 5, memoryview(b"y"))
        assert files.attrs_of(upload).size == 5

    run(tmp_path, test)
