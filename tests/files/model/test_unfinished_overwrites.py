"""Operations other than a plain resume, on a file whose overwrite was interrupted."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from raftmft.core import commands as c
from raftmft.files.attrs import FileAttrs
from raftmft.protocols.ssh.sftp import packets as p
from tests.support.session_model.answers import look
from tests.support.session_model.expecting import FAILURE, fails
from tests.support.session_model.world import Client, TwoNodes
from tests.support.worker.raw_client import PUT, s

pytestmark = pytest.mark.slow

OLD = b"o" * 2000
NEW = b"n" * 3000
APPEND = p.FXF_WRITE | p.FXF_APPEND


async def store(client: Client, path: str, data: bytes, flags: int = PUT, offset: int = 0) -> None:
    handle = await client.open_file(path, flags)
    await client.write(handle, offset, data)
    await client.close_handle(handle)


async def close_fails_after_a_refused_append(client: Client) -> bytes:
    handle = await client.open_file("a", APPEND)
    await fails(FAILURE, client.write(handle, len(OLD), NEW))
    await fails(FAILURE, client.close_handle(handle))
    return OLD


async def fsync_does_not_publish_a_resume_that_only_truncates(client: Client) -> bytes:
    handle = await client.open_file("a", p.FXF_WRITE)
    await client.fsetstat(handle, FileAttrs(size=5))
    await fails(FAILURE, client.fsync(handle))
    return OLD


async def no_size_is_invented_that_a_client_could_send_back(client: Client) -> bytes:
    await fails(FAILURE, client.call(p.STAT, s("a")))
    handle = await client.open_file("a", p.FXF_WRITE)
    await client.fsetstat(handle, await client.call(p.FSTAT, s(handle)))
    await client.fsync(handle)
    return OLD


async def a_copy_counts_as_a_write(client: Client) -> bytes:
    await store(client, "b", NEW)
    handle = await client.open_file("a", p.FXF_WRITE)
    await client.copy(await client.open_file("b", p.FXF_READ), handle, 0, 0, 0)
    await client.close_handle(handle)
    return NEW


async def an_emptied_handle_writes_anywhere(client: Client) -> bytes:
    handle = await client.open_file("a", p.FXF_WRITE)
    await client.fsetstat(handle, FileAttrs(size=0))
    await client.write(handle, 1, NEW)
    await client.close_handle(handle)
    return b"\0" + NEW


async def emptying_the_file_ends_the_overwrite(client: Client) -> bytes:
    await client.setstat("a", FileAttrs(size=0))
    for offset in range(2):
        await store(client, "a", b"x", APPEND, offset)
    return b"xx"


async def a_partial_upload_continues_after_fsync(client: Client) -> bytes:
    size = (await client.call(p.STAT, s("partial"))).size
    handle = await client.open_file("partial", p.FXF_WRITE)
    await client.fsync(handle)
    await client.write(handle, size, NEW[size:])
    await client.close_handle(handle)
    await client.rename("partial", "a", replace=True)
    return NEW


async def a_file_that_takes_the_name_keeps_its_size(client: Client) -> bytes:
    other = await client.node.cluster.login("ann", 0)
    await other.open_file("a", PUT)
    await store(client, "b", NEW)
    await client.rename("b", "a", replace=True)
    await other.lose()
    assert (await client.call(p.STAT, s("a"))).size == len(NEW)
    await fails(FAILURE, store(client, "a", b"rest", APPEND, len(NEW)))
    return NEW


async def the_late_end_of_an_unchanged_upload_leaves_the_next_overwrite(client: Client) -> bytes:
    cluster = client.node.cluster
    session = client.server.session.id
    unchanged = cluster.apply(c.BeginUpload(session, (b"a",)))["upload"]
    await client.open_file("a", PUT)
    cluster.apply(c.EndUpload(session, unchanged, False))
    await store(await cluster.login("ann", 0), "a", b"line", APPEND, len(OLD))
    return OLD + b"line"


@pytest.mark.parametrize(
    "case",
    [
        close_fails_after_a_refused_append,
        fsync_does_not_publish_a_resume_that_only_truncates,
        no_size_is_invented_that_a_client_could_send_back,
        a_copy_counts_as_a_write,
        an_emptied_handle_writes_anywhere,
        emptying_the_file_ends_the_overwrite,
        a_partial_upload_continues_after_fsync,
        a_file_that_takes_the_name_keeps_its_size,
        the_late_end_of_an_unchanged_upload_leaves_the_next_overwrite,
    ],
)
def test_requests_after_an_interrupted_overwrite_leave_the_expected_content(tmp_path: Path, case) -> None:
    async def main() -> None:
        cluster = TwoNodes(tmp_path, ["ann"], is_inline=True)
        try:
            first = await cluster.login("ann", 0)
            await store(first, "a", OLD)
            for path in "a", "partial":
                await first.write(await first.open_file(path, PUT), 0, NEW[:1500])
            await first.lose()
            expected = await case(await cluster.login("ann", 1))
            assert await look(await cluster.login("ann", 0), "a") == expected
        finally:
            await cluster.close()

    asyncio.run(main())
