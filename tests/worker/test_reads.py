"""Reads return only verified bytes, whatever the disk holds. Missing chunks are fetched, and errors are reported."""

from __future__ import annotations

import asyncio
import os
from contextlib import closing
from dataclasses import replace
from typing import Any

import pytest

from raftmft.files.read.content import ChunkCache
from raftmft.protocols.ssh.sftp import packets as p
from raftmft.store.segments import Location, SegmentReader, SegmentWriter
from tests.support.worker.channels import expect, run
from tests.support.worker.fake_node import FakeNode, wait_for
from tests.support.worker.raw_client import PUT, RawSftp

pytestmark = pytest.mark.slow

MIB = 1 << 20


async def put(sftp: RawSftp, name: str, data: bytes) -> None:
    handle = await sftp.open_file(name, PUT)
    await sftp.write(handle, 0, data)
    await sftp.close_handle(handle)


def damage(node: FakeNode, place: Location) -> None:
    with open(node.store / place.segment, "r+b") as file:
        file.seek(place.offset + 100)
        byte = file.read(1)
        file.seek(place.offset + 100)
        file.write(bytes([byte[0] ^ 1]))


def chunk_ids(node: FakeNode, name: str) -> list[bytes]:
    manifest = node.files["anna"][(name.encode(),)].manifest
    assert manifest is not None
    return manifest.id_list()


def test_a_damaged_chunk_is_never_served(own_node: FakeNode) -> None:
    data = os.urandom(2 * MIB + 77)

    async def test(sftp: RawSftp) -> None:
        await put(sftp, "bad", data)
        place = own_node.places[chunk_ids(own_node, "bad")[1]]
        damage(own_node, place)
        handle = await sftp.open_file("bad", p.FXF_READ)
        assert await sftp.read(handle, 0, 1000) == data[:1000]
        await expect(4, "damaged", sftp.read(handle, MIB, 1000))
        await sftp.close_handle(handle)
        bad = [args for op, args in own_node.notes if op == "chunk.bad"]
        assert bad[0].segment == place.segment and bad[0].offset == place.offset
        (end,) = wait_for("the end of the read", lambda: [a for op, a in own_node.notes if op == "read.end"])
        assert end.ending == "failed" and end.sent == 1000

    run(own_node, test)


def test_a_damaged_or_missing_chunk_is_fetched_from_elsewhere(own_node: FakeNode) -> None:
    data = os.urandom(3 * MIB + 77)
    copies = SegmentWriter(own_node.store, "peer", 64 << 20)

    async def test(sftp: RawSftp) -> None:
        await put(sftp, "repaired", data)
        ids = chunk_ids(own_node, "repaired")
        with closing(SegmentReader(own_node.store)) as reader:
            moved = {i: copies.append(i, reader.read(own_node.places[i], i)) for i in ids}
        damage(own_node, own_node.places[ids[1]])
        del own_node.places[ids[2]]
        own_node._chunk_fetch = lambda id: moved[id]  # type: ignore[method-assign]
        own_node._chunk_locate = lambda ids: [None] * len(ids)  # type: ignore[method-assign]
        assert await sftp.read_all("repaired") == data
        assert {args.id for args in own_node.ops("chunk.fetch")} == {ids[1], ids[2]}

    run(own_node, test)
    copies.close()


def test_a_read_waits_for_a_content_key_that_the_worker_has_not_received_yet(own_node: FakeNode) -> None:
    data = os.urandom(3000)
    settings = own_node.ssh_settings()
    without = replace(settings, content_keys=[b"o" * 32])

    async def test(sftp: RawSftp) -> None:
        await put(sftp, "new", data)
        await asyncio.to_thread(own_node.ask, without)
        with pytest.raises(AssertionError, match="encrypted with a key that this cluster does not have"):
            await sftp.read_all("new")
        own_node.gate("worker.settle")
        reading = asyncio.create_task(sftp.read_all("new"))
        await asyncio.to_thread(wait_for, "its question", lambda: len(own_node.ops("worker.settle")) == 2)
        await asyncio.to_thread(own_node.ask, settings)
        own_node.open_gate("worker.settle")
        assert await reading == data

    run(own_node, test)


def test_reads_span_chunks_and_stop_at_end_of_file(node: FakeNode) -> None:
    data = os.urandom(MIB + 500)

    async def test(sftp: RawSftp) -> None:
        await put(sftp, "edges", data)
        handle = await sftp.open_file("edges", p.FXF_READ)
        assert await sftp.read(handle, MIB - 10, 20) == data[MIB - 10 : MIB + 10], "a read over two chunks is not cut"
        assert await sftp.read(handle, MIB + 490, 4000) == data[-10:]
        for offset, length in ((len(data), 1), (1 << 63, 5)):
            await expect(1, "End of file", sftp.read(handle, offset, length))
        assert await sftp.read(handle, 0, 0) == b""
        await expect(2, "No such file", sftp.write(handle, 0, b"x"))
        await sftp.close_handle(handle)

    run(node, test)


def test_a_read_that_was_not_closed_is_reported_too(own_node: FakeNode) -> None:
    async def test(sftp: RawSftp) -> None:
        await put(sftp, "f", b"content")
        handle = await sftp.open_file("f", p.FXF_READ)
        await sftp.read(handle, 0, 4)

    run(own_node, test)
    wait_for("the end", lambda: own_node.ended)
    (end,) = [args for op, args in own_node.notes if op == "read.end"]
    assert end.sent == 4 and end.ending == "lost"


def test_the_cache_is_bounded_over_all_files() -> None:
    class Owner:
        def __init__(self) -> None:
            self.forgotten: list[int] = []

        def forget(self, slot: int) -> None:
            self.forgotten.append(slot)

    cache = ChunkCache(most_bytes=3 * MIB)
    one: Any = Owner()
    two: Any = Owner()
    for slot in range(3):
        cache.add(one, slot, MIB)
    cache.drop(one, 1)
    cache.add(two, 0, MIB)
    assert one.forgotten == []
    cache.add(two, 1, MIB)
    assert one.forgotten == [0] and two.forgotten == []
