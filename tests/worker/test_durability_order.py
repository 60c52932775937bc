"""What is on disk, and on how many members, when a checkpoint or publish is asked for (docs/contract.md, promise 1).

The upload runs in this process against a link and a store that keep account: a chunk counts as durable once a sync that
began after its append has returned, and as held once its chunk.put was answered. Both take their time, at random.
"""

from __future__ import annotations

import asyncio
import random
import threading
from pathlib import Path
from typing import Any

import pytest

from raftmft.core.manifest import CHUNK_SIZE, Manifest
from raftmft.errors import RaftmftError
from raftmft.files.write.chunk_writer import ChunkWriter
from tests.support.tiers import scaled
from tests.support.worker.chunk_writer import Account, make

pytestmark = [pytest.mark.slow, pytest.mark.contract(1)]

MIB = CHUNK_SIZE


@pytest.mark.parametrize("seed", range(scaled(6, 10)))
def test_nothing_is_committed_before_it_is_durable_and_replicated(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)

    async def main() -> None:
        account = Account(tmp_path, rng)
        broken = []
        upload = make(account, tmp_path, broken, window=rng.choice([1, 2, 8]))
        model = bytearray()
        written = bytearray()
        for _ in range(120):
            kind = rng.random()
            if kind < 0.85:
                at = rng.choice([len(model)] * 3 + [rng.randrange(len(model) + 1), len(model) + rng.randrange(90_000)])
                data = rng.randbytes(rng.choice([1000, 100_000, 261_120]))
                await upload.write(at, memoryview(data))
                for grown, filler in ((model, b"\0"), (written, b"\0")):
                    grown += filler * max(0, at - len(grown))
                model[at : at + len(data)] = data
                written[at : at + len(data)] = b"\1" * len(data)
            elif kind < 0.95:
                await upload.checkpoints.now()
                prefix = written.find(0) if 0 in written else len(written)
                manifest = account.committed[-1][1] if account.committed else Manifest(0)
                assert 0 <= prefix - manifest.size < MIB, "a slot with a gap is left out, but not more"
                assert account.content(manifest) == model[: manifest.size], "not what was acknowledged"
            else:
                size = rng.randrange(len(model) + 1)
                await upload.truncate(size)
                del model[size:], written[size:]
        await upload.publish()
        assert not broken
        op, manifest = account.committed[-1]
        assert op == "fs.publish" and account.content(manifest) == model

    asyncio.run(main())


def test_index_chunks_are_also_durable_before_the_commit(tmp_path: Path) -> None:
    async def main() -> None:
        account = Account(tmp_path, random.Random(1))
        upload = make(account, tmp_path, [], window=8)
        piece = bytes(261_120)
        while upload.size < 70 * MIB:
            await upload.write(upload.size, memoryview(piece))
        await upload.checkpoints.now()
        await upload.publish()
        manifest = account.committed[-1][1]
        assert manifest.depth == 1 and account.content(manifest) == bytes(upload.size)
        assert max(m.size for op, m in account.committed if op == "fs.checkpoint") > 64 * MIB

    asyncio.run(main())


def test_other_members_store_the_chunks_when_the_local_disk_is_full(tmp_path: Path) -> None:
    async def main() -> None:
        account = Account(tmp_path, random.Random(1))
        model = bytearray()
        account.full_after = 3
        upload = make(account, tmp_path, [])
        while upload.size < 70 * MIB:  # with an index chunk
            piece = random.Random(upload.size).randbytes(261_120)
            await upload.write(upload.size, memoryview(piece))
            model += piece
        await upload.write(5, memoryview(b"changed"))  # in a slot that has to come back
        model[5:12] = b"changed"
        assert await upload.read(0, 100) == model[:100]
        await upload.publish()
        op, manifest = account.committed[-1]
        assert op == "fs.publish" and manifest.depth and account.content(manifest) == model
        assert len(account.appended) == 3 and len(account.elsewhere) > 60

    asyncio.run(main())


def test_when_all_disks_are_full_writes_and_close_fail(tmp_path: Path) -> None:
    async def main() -> None:
        account = Account(tmp_path, random.Random(1))
        account.full_after = 3
        account.others_are_full = True
        upload = make(account, tmp_path, [])
        with pytest.raises(RaftmftError, match="No space left"):
            while upload.size < 10 * MIB:
                await upload.write(upload.size, memoryview(random.Random(upload.size).randbytes(261_120)))
        with pytest.raises(RaftmftError, match="No space left"):
            await upload.publish()
        assert all(op != "fs.publish" for op, _ in account.committed)

    asyncio.run(main())


def test_after_a_failed_sync_nothing_is_acknowledged_and_the_process_is_notified(tmp_path: Path) -> None:
    async def main() -> None:
        account = Account(tmp_path, random.Random(1))
        broken = []
        account.breaks = True
        upload = make(account, tmp_path, broken)
        await upload.write(0, memoryview(b"data"))
        with pytest.raises(RaftmftError, match="fdatasync failed"):
            await upload.checkpoints.now()
        assert broken and not account.committed
        with pytest.raises(RaftmftError, match="fdatasync failed"):
            await upload.publish()
        assert not account.committed

    asyncio.run(main())


def test_waiting_syncs_are_coalesced(tmp_path: Path) -> None:
    async def main() -> None:
        link: Any = None
        writer = ChunkWriter(link, str(tmp_path), "w", 64 << 20, lambda text: None)
        count = 0
        gate = threading.Event()

        class Segments:
            def sync(self) -> None:
                nonlocal count
                count += 1
                gate.wait(60)

        writer._segments = Segments()  # type: ignore[assignment]
        first = asyncio.create_task(writer.sync())
        while not count:
            await asyncio.sleep(0)
        more = [asyncio.create_task(writer.sync()) for _ in range(20)]
        await asyncio.sleep(0)
        gate.set()
        await asyncio.gather(first, *more)
        assert count == 2, "one that ran, and one for all that came meanwhile"

    asyncio.run(main())


def test_a_sequential_upload_that_lacks_memory_stores_each_chunk_once(tmp_path: Path) -> None:
    async def main() -> None:
        account = Account(tmp_path, random.Random(0))
        upload = make(account, tmp_path, [])
        upload._budget._most = 2
        while upload.size < 4 * MIB:
            await upload.write(upload.size, memoryview(account.rng.randbytes(250_000)))
        await upload.publish()
        assert len(account.appended) == 5

    asyncio.run(main())
