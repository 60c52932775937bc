"""Chunks from a backup reach a write quorum, survive the sweep until they are referenced, and are always readable."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
import trio.testing
from blake3 import blake3

from raftmft.core.fs.namespace import FILE
from raftmft.core.manifest import CHUNK_SIZE, MAX_STORED, Manifest, pack_ids
from raftmft.core.retention.restore.entries import Wanted
from raftmft.core.retention.restore.plan import CREATE, Places, RestoreStep
from raftmft.features.backup.sources.chunks import FOREIGN_KEY, ChunkImport, Chunks
from raftmft.features.retention.file_restore.execution import Executor
from raftmft.node.chunks.locator import ChunkLocator
from raftmft.store.contentkeys import ContentKeys
from tests.support.node.chunk_cluster import Cluster
from tests.support.node.sweeping import SETTLED_S, contents_of, without_threads

pytestmark = pytest.mark.slow

__all__ = ["without_threads"]
SECRET = bytes(32)


class Backup:
    is_foreign = False

    def __init__(self) -> None:
        self.chunks: dict[bytes, bytes] = {}
        self.requests: list[list[bytes]] = []

    def add(self, data: bytes, secret: bytes = SECRET) -> Manifest:
        keys = ContentKeys()
        room = memoryview(bytearray(MAX_STORED))
        keys.go_by([secret], encrypts=True)
        manifest, indexes = pack_ids(
            len(data),
            [
                self._put(bytes(keys.encrypt(data[at : at + CHUNK_SIZE], room)))
                for at in range(0, len(data), CHUNK_SIZE)
            ],
        )
        return replace(manifest, ids=b"".join(map(self._put, indexes))) if indexes else manifest

    def _put(self, chunk: bytes) -> bytes:
        self.chunks[blake3(chunk).digest()] = chunk
        return blake3(chunk).digest()

    async def absent(self, ids: Sequence[bytes]) -> dict[bytes, str]:
        return {chunk_id: "gone" for chunk_id in ids if chunk_id not in self.chunks}

    async def download(self, ids: Sequence[bytes], take: Callable[[Chunks], Awaitable[None]]) -> dict[bytes, str]:
        self.requests.append(list(ids))
        await take([(chunk_id, self.chunks[chunk_id]) for chunk_id in ids if chunk_id in self.chunks])
        return await self.absent(ids)


def run(folder: Path, test: Callable[[Cluster, ChunkImport], Awaitable[None]]) -> None:
    cluster = Cluster(folder, 1, 2)
    cluster.random.random = lambda: 0.5  # nothing fails

    async def main() -> None:
        async with trio.open_nursery() as background:
            await cluster.start(background)
            for member in cluster.members:
                await member.barrier()
            me = cluster.members[0]
            me.number = me.machine.members.epoch(me.name)
            await test(
                cluster,
                ChunkImport(
                    me.name,
                    me.machine,
                    me,
                    me.fetcher,
                    me.chunks._coverage,
                    me.chunks.in_use,
                    ChunkLocator(me.name, me, me.local_chunks.find_many),
                    lambda: [one.name for one in cluster.members],
                    lambda: [SECRET],
                ),
            )
            background.cancel_scope.cancel()

    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))


async def sweep(cluster: Cluster) -> None:
    for member in cluster.members:
        member.sweeper._changed.set()
    await trio.sleep(SETTLED_S)


@pytest.mark.parametrize("inline", [1, 64])
def test_chunks_are_kept_until_the_block_ends_and_downloaded_once(tmp_path, monkeypatch, inline):
    monkeypatch.setattr("raftmft.core.manifest.INLINE_IDS", inline)
    backup = Backup()
    contents = {(b"large",): b"abc" * 800_000, (b"empty",): b""}
    contents |= {(b"small", b"%d" % number): b"%d" % number for number in range(20)}
    files = {path: backup.add(data) for path, data in contents.items()}

    async def test(cluster: Cluster, chunks: ChunkImport) -> None:
        async with chunks.imported(backup, files):
            assert len(backup.requests) == (2 if inline == 1 else 1)
            assert sorted(sum(backup.requests, [])) == sorted(backup.chunks)
        backup.requests.clear()
        async with chunks.imported(backup, files) as (_, failed, _):  # they are garbage now
            await sweep(cluster)
            assert not failed and not backup.requests
            assert all(
                sum(member.disk.find(chunk_id) is not None for member in cluster.members) >= cluster.quorum
                for chunk_id in backup.chunks
            )
            reader = contents_of(cluster.members[1])
            for path, data in contents.items():
                assert b"".join([piece async for piece in reader.read(files[path])]) == data
        await sweep(cluster)
        assert not any(len(member.disk) for member in cluster.members)

    run(tmp_path, test)


def test_a_missing_chunk_or_an_unknown_key_fails_only_its_files(tmp_path):
    backup = Backup()
    files = {
        (b"good",): backup.add(b"good"),
        (b"gone",): backup.add(b"gone"),
        (b"copy",): backup.add(b"gone"),
        (b"foreign",): backup.add(b"foreign", b"x" * 32),
    }
    del backup.chunks[files[b"gone",].ids]

    async def test(cluster: Cluster, chunks: ChunkImport) -> None:
        gone = {(b"gone",): "gone", (b"copy",): "gone"}
        assert await chunks.missing(backup, files) == gone
        assert [await chunks.has_key(backup, files[name,]) for name in (b"good", b"foreign")] == [True, False]
        assert not any(len(member.disk) for member in cluster.members)
        async with chunks.imported(backup, files) as (_, failed, _):
            assert failed == gone | {(b"foreign",): FOREIGN_KEY}
            assert {data for member in cluster.members for data in member.disk.data.values()} == {
                backup.chunks[files[b"good",].ids]
            }

    run(tmp_path, test)


def test_a_chunk_whose_only_copy_is_damaged_is_downloaded(tmp_path):
    backup = Backup()
    content = backup.add(b"file")

    async def test(cluster: Cluster, chunks: ChunkImport) -> None:
        cluster.members[0].disk.append(content.ids, b"damaged")
        async with chunks.imported(backup, {(): content}) as (_, failed, _):
            assert not failed
            assert [piece async for piece in contents_of(cluster.members[1]).read(content)] == [b"file"]

    run(tmp_path, test)


def test_a_member_that_was_declared_dead_imports_the_chunks_again_before_it_publishes(tmp_path):
    backup = Backup()
    published = []
    wanted = Wanted((b"a",), FILE, 0o644, 0, 0, 4, content=backup.add(b"file"))

    async def test(cluster: Cluster, chunks: ChunkImport) -> None:
        me = cluster.members[0]
        download = backup.download

        async def download_and_lose(*arguments):
            backup.download = download
            errors = await download(*arguments)
            me.number += 1
            for member in cluster.members:
                for place in member.disk.index.all(wanted.content.ids):
                    member.disk.drop(wanted.content.ids, place)
            return errors

        async def execute(command, **_):
            published.append(sum(member.disk.find(command.content.ids) is not None for member in cluster.members))
            return SimpleNamespace(rejection=None, value={})

        backup.download = download_and_lose
        me.execute = execute
        source = SimpleNamespace(supplied=lambda _: chunks.imported(backup, {wanted.path: wanted.content}))
        executor = Executor(me.machine, me, None, source, Places("/ann", "/ann", 1, "a backup", "root"))
        await executor.run([(RestoreStep(wanted.path, CREATE, FILE, 4), wanted)], [])
        assert published == [cluster.quorum]

    run(tmp_path, test)
