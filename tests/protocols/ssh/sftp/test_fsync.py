"""fsync@openssh.com: what was written so far is published, as by a CLOSE, and the handle goes on."""

from __future__ import annotations

import asyncio
import os

import pytest
from blake3 import blake3

from raftmft.files.attrs import FileAttrs
from raftmft.protocols.ssh.sftp import packets as p
from tests.support.worker.channels import MIB, expect, run
from tests.support.worker.fake_node import FakeNode, key_of, wait_for
from tests.support.worker.raw_client import PUT, RW_CREAT, RawSftp, s

pytestmark = pytest.mark.slow

APPEND = p.FXF_WRITE | p.FXF_APPEND | p.FXF_CREAT
RW = p.FXF_READ | p.FXF_WRITE


def test_each_fsync_publishes_and_the_handle_stays_usable(node: FakeNode) -> None:
    data = os.urandom(3 * MIB + 77)
    cuts = [0, 0, 10, MIB, MIB, 2 * MIB + 5, len(data)]

    async def test(sftp: RawSftp) -> None:
        handle = await sftp.open_file("synced", PUT)
        for start, end in zip(cuts, cuts[1:], strict=False):
            await sftp.write(handle, start, data[start:end])
            await sftp.fsync(handle)
            assert node.content("synced") == data[:end]
            assert node.files["anna"][key_of("synced")].digest == blake3(data[:end]).hexdigest()
        before = len(node.ops("fs.publish"))
        await sftp.fsync(handle)
        await sftp.close_handle(handle)
        assert len(node.ops("fs.publish")) == before == len(set(cuts)), "without new bytes nothing is committed"

    run(node, test)
    assert node.content("synced") == data


def test_what_was_synced_survives_a_lost_connection(node: FakeNode) -> None:
    """And what came later is lost, as that of any interrupted overwrite."""

    async def test(sftp: RawSftp) -> None:
        await sftp.put("ledger", b"old")
        for name in ("ledger", "new ledger"):
            handle = await sftp.open_file(name, RW_CREAT)
            await sftp.write(handle, 0, b"new")
            await sftp.fsync(handle)
            await sftp.write(handle, 3, b"er")
        sftp.connection.abort()
        await asyncio.to_thread(node.wait_last_ended)

    run(node, test)
    assert node.content("ledger") == node.content("new ledger") == b"new"
    assert not node.partials.get(("anna", key_of("new ledger")))


def test_a_small_change_is_not_read_back(node: FakeNode) -> None:
    """A log that is synced line by line keeps its last chunk at hand."""

    async def test(sftp: RawSftp) -> None:
        handle = await sftp.open_file("lines", APPEND)
        for number in range(5):
            await sftp.write(handle, number * 5, b"line\n")
            await sftp.fsync(handle)
        await sftp.close_handle(handle)
        assert not [op for op, _ in node.log if op in ("chunk.locate", "chunk.fetch")]

    node.log.clear()
    run(node, test)
    assert node.content("lines") == b"line\n" * 5


def test_appended_lines_of_two_sessions_are_all_kept(node: FakeNode) -> None:
    """The file may be new to one of them; whoever reads beside the writer sees what he appended to."""

    async def test(sftp: RawSftp) -> None:
        first = await sftp.open_file("log", APPEND)
        await sftp.write(first, 0, b"a1\n")
        await sftp.fsync(first)
        reading = await sftp.open_file("log", p.FXF_READ)
        other = await RawSftp.open(node)
        second = await other.open_file("log", APPEND)
        lines = b"a1\n"
        for number in range(3):
            for client, handle, name in ((other, second, b"b"), (sftp, first, b"a")):
                line = b"%b%d\n" % (name, number)
                await client.write(handle, 0, line)
                await client.fsync(handle)
                lines += line
                assert node.content("log") == lines
        assert await sftp.read(reading, 0, 99) == await sftp.read_all("log") == lines
        assert (await sftp.call(p.FSTAT, s(first))).size == len(lines)
        await other.close_handle(second)
        await sftp.close_handle(first)
        await other.close()

    run(node, test)


def test_a_concurrent_overwrite_fails_the_fsync_later_writes_and_the_close(node: FakeNode) -> None:
    async def test(sftp: RawSftp) -> None:
        await sftp.put("contested", b"base")
        handle = await sftp.open_file("contested", RW)
        await sftp.write(handle, 0, b"B")
        other = await RawSftp.open(node)
        await other.put("contested", b"theirs")
        await other.close()
        await expect(4, "changed by another session", sftp.fsync(handle))
        await expect(4, "changed by another session", sftp.write(handle, 0, b"B"))
        await expect(4, "changed by another session", sftp.close_handle(handle))

    run(node, test)
    assert node.content("contested") == b"theirs"


def test_an_fsync_publishes_the_writes_of_all_handles_of_the_file(node: FakeNode) -> None:
    async def test(sftp: RawSftp) -> None:
        first, second = [await sftp.open_file("both", RW_CREAT) for _ in range(2)]
        await sftp.write(first, 0, b"one ")
        await sftp.write(second, 4, b"two")
        await sftp.fsync(second)
        assert node.content("both") == b"one two"
        await sftp.write(first, 0, b"ONE")
        await sftp.fsync(await sftp.open_file("both", p.FXF_READ))
        assert node.content("both") == b"ONE two"
        await sftp.close_handle(second)
        await sftp.write(first, 7, b"!")
        await sftp.close_handle(first)

    run(node, test)
    assert node.content("both") == b"ONE two!"


def test_times_and_mode_are_those_that_were_published(node: FakeNode) -> None:
    async def test(sftp: RawSftp) -> None:
        handle = await sftp.open_file("dated", PUT)
        await sftp.write(handle, 0, b"x")
        await sftp.fsetstat(handle, FileAttrs(mode=0o600, atime=5, mtime=6))
        await sftp.fsync(handle)
        attrs = await sftp.call(p.FSTAT, s(handle))
        assert (attrs.mode, attrs.mtime) == (0o100600, 6)
        await sftp.close_handle(handle)

    run(node, test)
    file = node.files["anna"][key_of("dated")]
    assert (file.mode, file.times) == (0o600, (5, 6))


def test_an_fsync_of_a_removed_file_succeeds_without_publishing_it(node: FakeNode) -> None:
    """As on any file system: programs use files that nobody else shall find."""

    async def test(sftp: RawSftp) -> None:
        handle = await sftp.open_file("gone", RW_CREAT)
        await sftp.write(handle, 0, b"mine")
        await sftp.remove("gone")
        await sftp.fsync(handle)
        assert await sftp.read(handle, 0, 9) == b"mine" and not node.has("gone")

    run(node, test)


def test_a_failed_fsync_fails_later_writes_fsyncs_and_the_close(own_node: FakeNode) -> None:
    own_node.trouble["fs.publish"] = ("no_quorum", "no majority")

    async def test(sftp: RawSftp) -> None:
        handle = await sftp.open_file("unsure", PUT)
        await sftp.write(handle, 0, b"data")
        await expect(4, "no quorum", sftp.fsync(handle))
        del own_node.trouble["fs.publish"]
        for work in (sftp.fsync(handle), sftp.write(handle, 4, b"more"), sftp.close_handle(handle)):
            await expect(4, "no quorum", work)

    run(own_node, test)
    assert not own_node.has("unsure") and own_node.ops("fs.end")[-1].keep is True


def test_a_close_after_an_fsync_waits_for_nothing_unless_it_would_hide_another_upload(own_node: FakeNode) -> None:
    async def test(sftp: RawSftp) -> None:
        handles = [await sftp.open_file(name, PUT) for name in ("one", "other")]
        for handle in handles:
            await sftp.fsync(handle)
            await sftp.close_handle(handle)
            assert len(own_node.ops("fs.end")) == 1
        await asyncio.to_thread(wait_for, "their ends", lambda: not own_node.uploads)

    run(own_node, test)
