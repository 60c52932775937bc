"""Several handles of a channel that write to one file: what sshfs needs, whose CLOSE comes after the next OPEN."""

from __future__ import annotations

import pytest

from raftmft.files.attrs import FileAttrs
from raftmft.protocols.ssh.sftp import packets as p
from tests.support.worker.channels import expect, run
from tests.support.worker.fake_node import FakeNode, key_of
from tests.support.worker.raw_client import PUT, RW_CREAT, RawSftp

pytestmark = pytest.mark.slow

RW = p.FXF_READ | p.FXF_WRITE
OLD = b"old" * 500_000
NEW = b"new" * 600_000


@pytest.mark.parametrize("is_new", [True, False])
def test_a_close_that_comes_after_the_next_open_loses_nothing(node: FakeNode, is_new: bool) -> None:
    name = f"late-{is_new}"

    async def test(sftp: RawSftp) -> None:
        if not is_new:
            await sftp.put(name, OLD)
        first = await sftp.open_file(name, RW_CREAT)
        await sftp.write(first, 0, NEW)
        second = await sftp.open_file(name, RW)
        assert await sftp.read(second, 0, 9) == NEW[:9]
        await sftp.close_handle(first)
        assert node.content(name) == NEW
        await sftp.write(second, len(NEW), b"more")
        third = await sftp.open_file(name, RW)
        await sftp.close_handle(second)
        assert node.content(name) == NEW + b"more"
        await sftp.fsetstat(third, FileAttrs(mode=0o600))
        await sftp.write(third, 1, b"!")
        await sftp.close_handle(third)

    run(node, test)
    assert node.content(name) == NEW[:1] + b"!" + NEW[2:] + b"more"


@pytest.mark.parametrize("is_new", [True, False])
@pytest.mark.parametrize("is_first", [True, False])
def test_nobody_else_sees_what_an_open_handle_has_written(node: FakeNode, is_new: bool, is_first: bool) -> None:
    name = f"half-{is_new}-{is_first}"

    async def test(sftp: RawSftp) -> None:
        if not is_new:
            await sftp.put(name, OLD)
        handles = [await sftp.open_file(name, RW_CREAT) for _ in range(3)]
        for number, handle in enumerate(handles[:2]):
            await sftp.write(handle, number * 4, b"half")
        await sftp.close_handle(handles[2])
        await expect(4, "another handle", sftp.close_handle(handles.pop(0 if is_first else 1)))
        if is_new:
            assert key_of(name) not in node.files["anna"]
        else:
            assert node.content(name) == OLD
        assert await sftp.read(handles[0], 0, 8) == b"halfhalf"
        await sftp.close_handle(handles[0])

    run(node, test)
    assert node.content(name) == b"halfhalf" + (b"" if is_new else OLD[8:])


def test_a_publish_by_another_handle_of_the_session_causes_no_conflict(node: FakeNode) -> None:
    async def test(sftp: RawSftp) -> None:
        first = await sftp.open_file("continued", RW_CREAT)
        await sftp.write(first, 0, b"begun ")
        for number, text in enumerate((b"second", b"third!")):  # the first of them continues what is unpublished
            handle = await sftp.open_file("continued", RW)
            await sftp.write(handle, 6 + 6 * number, text)
            await sftp.close_handle(handle)
        assert node.content("continued") == b"begun secondthird!"
        await sftp.close_handle(first)

    run(node, test)


def test_a_shared_upload_keeps_the_mode_that_another_session_set(node: FakeNode) -> None:
    async def test(sftp: RawSftp) -> None:
        await sftp.put("mode", OLD)
        first, _ = [await sftp.open_file("mode", RW) for _ in range(2)]
        await sftp.write(first, 0, b"x")
        other = await RawSftp.open(node)
        await other.setstat("mode", FileAttrs(mode=0o600))
        await other.close()
        await sftp.close_handle(first)
        assert ((await sftp.stat("mode")).mode or 0) & 0o777 == 0o600

    run(node, test)


def test_a_new_handle_does_not_share_the_upload_of_a_replaced_or_truncated_file(node: FakeNode) -> None:
    async def test(sftp: RawSftp) -> None:
        await sftp.put("moved", OLD)
        unchanged = await sftp.open_file("moved", RW)
        other = await RawSftp.open(node)
        await other.put("moved", NEW)
        await other.close()
        latest = await sftp.open_file("moved", RW)
        assert await sftp.read(latest, 0, 3) == b"new"
        await sftp.write(latest, 0, b"own")
        anew = await sftp.open_file("moved", PUT)
        await sftp.write(anew, 0, b"short")
        for handle in (latest, unchanged, anew):
            await sftp.close_handle(handle)

    run(node, test)
    assert node.content("moved") == b"short"


def test_each_handle_gets_the_error(node: FakeNode) -> None:
    async def test(sftp: RawSftp) -> None:
        await sftp.put("trouble", OLD)
        first, second = [await sftp.open_file("trouble", RW) for _ in range(2)]
        await sftp.write(first, 0, b"mine")
        other = await RawSftp.open(node)
        await other.put("trouble", NEW)
        await other.close()
        await expect(4, "changed by another session", sftp.close_handle(first))
        await expect(4, "changed by another session", sftp.write(second, 0, b"x"))
        await expect(4, "changed by another session", sftp.close_handle(second))

    run(node, test)
    assert node.content("trouble") == NEW
