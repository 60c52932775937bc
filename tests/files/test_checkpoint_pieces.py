"""Checkpoints store only the new bytes of a growing chunk. Node n1 encrypts its pieces, and n2 does not."""

from __future__ import annotations

import asyncio
import math
import random

import pytest
from blake3 import blake3

from raftmft.core.manifest import CHUNK_SIZE, ID_SIZE, IN_PIECES, MAX_PIECES, SLOW_TAIL_IDS, Manifest
from raftmft.files.attrs import FileAttrs
from raftmft.files.write.checkpoint import CheckpointTimings
from raftmft.files.write.pieces import MAGIC, Pieces, next_start
from raftmft.protocols.ssh.sftp import packets as p
from raftmft.worker.connections import WorkerTimings
from tests.support.session_model.world import TwoNodes
from tests.support.tiers import scaled
from tests.support.worker.raw_client import PUT, RESUME, Status
from tests.support.worker.worker_changes import HANG_LIMIT_S

pytestmark = pytest.mark.slow

AT_EACH_TICK = WorkerTimings(checkpoints=CheckpointTimings(every_s=0, late_s=math.inf, last_s=HANG_LIMIT_S))
DATA = random.Random(1).randbytes(6_000_000)


class Sender:
    """Uploads the file f. `model` is what it has written."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.model = bytearray()
        self.client = None

    async def connect(self, node):
        """Begins the upload, or interrupts and resumes it."""
        flags = RESUME if self.client else PUT
        if self.client:
            await self.client.lose()
        self.client = await self.cluster.login("ann", node)
        self.handle = await self.client.open_file("f", flags | p.FXF_READ)
        (self.upload,) = self.client.server.session.uploads()
        assert self.upload.size == len(self.model)

    async def write(self, offset, data):
        await self.client.write(self.handle, offset, data)
        self.model += bytes(max(0, offset - len(self.model)))
        self.model[offset : offset + len(data)] = data

    async def tick(self):
        self.upload.tick()
        await self.upload.checkpoints._idle()

    async def grow(self, step, times=1):
        for _ in range(times):
            await self.write(size := len(self.model), DATA[size : size + step])
            await self.tick()
            assert self.partial().size == len(self.model)

    def partial(self):
        return Manifest(*self.cluster.world.machine._db.execute("SELECT size, depth, ids FROM partials").fetchone())

    def stored(self):
        """The bytes that n1 has stored, as a multiple of the file's size."""
        return self.cluster.nodes[0].writer._segments._appended / len(self.model)

    async def finish(self):
        await self.client.close_handle(self.handle)
        assert await self.client.read_all("f") == self.model


@pytest.fixture
def play(tmp_path):
    async def main(scenario):
        cluster = TwoNodes(tmp_path, ["ann"], timings=AT_EACH_TICK)
        try:
            await (sender := Sender(cluster)).connect(0)
            await scenario(sender)
        finally:
            await cluster.close()

    return lambda scenario: asyncio.run(main(scenario))


@pytest.mark.parametrize(("step", "times", "limit"), [(5_000, 200, 3), (50_000, 120, 2), (500_000, 12, 2)])
def test_stored_bytes_and_manifests_are_bounded(play, step, times, limit):
    async def scenario(sender):
        for _ in range(times):
            await sender.grow(step)
            assert len(sender.partial().ids) <= (SLOW_TAIL_IDS + MAX_PIECES) * ID_SIZE
        await sender.finish()
        assert sender.stored() <= limit
        file = sender.cluster.world.machine.browser.file("/ann/f")
        assert (file.manifest.depth, file.digest) == (0, blake3(sender.model).hexdigest())

    play(scenario)


def test_resuming_and_writing_out_of_order_store_nothing_again(play):
    async def scenario(sender):
        for _ in range(8):
            await sender.grow(40_000)
            await sender.connect(0)
        for gap in range(320_000, 800_000, 40_000):
            await sender.write(gap + 20_000, DATA[gap : gap + 20_000])
            await sender.tick()
            assert sender.partial().size == gap
            await sender.write(gap, DATA[gap : gap + 20_000])
        await sender.finish()
        assert sender.stored() <= 2

    play(scenario)


def test_a_partial_upload_from_an_earlier_release_becomes_the_first_piece(play, monkeypatch):
    async def scenario(sender):
        with monkeypatch.context() as patch:
            patch.setattr(sender.upload.table, "next_piece_start", lambda *_: 0)  # each checkpoint has the whole slot
            await sender.grow(1000, 3)
        old = sender.partial()
        await sender.connect(1)
        await sender.grow(1000)
        assert (old.depth, sender.partial().depth, sender.partial().id_list()[0]) == (0, IN_PIECES, old.ids)
        await sender.connect(0)
        await sender.finish()

    play(scenario)


def test_a_sync_publishes_one_chunk_and_keeps_the_digest(play):
    async def scenario(sender):
        await sender.grow(1000, 3)
        await sender.client.fsync(sender.handle)
        await sender.write(3000, b"more")
        await sender.finish()
        assert sender.cluster.world.machine.browser.file("/ann/f").digest == blake3(sender.model).hexdigest()

    play(scenario)


def test_pieces_in_the_wrong_order_are_never_published(play):
    async def scenario(sender):
        await sender.grow(1000, 3)
        first, second, third = sender.partial().id_list()
        await sender.client.lose()
        sender.cluster.world.machine._db.execute("UPDATE partials SET ids = ?", (first + third + second,))
        client = await sender.cluster.login("ann", 1)
        with pytest.raises(Status, match="upload the whole file again"):
            await client.close_handle(await client.open_file("f", RESUME))

    play(scenario)


@pytest.mark.parametrize("seed", scaled([0, 1, 5], range(6)))  # each initial size
def test_rewrites_truncations_evictions_and_resumes_keep_the_content(play, seed):
    rng = random.Random(seed)

    async def scenario(sender):
        sender.cluster.delays = rng
        await sender.grow(rng.choice([1, CHUNK_SIZE - 40, SLOW_TAIL_IDS * CHUNK_SIZE - 9000]))
        for kind in rng.choices(["append", "rewrite", "truncate", "evict", "resume"], [20, 1, 1, 3, 3], k=120):
            size = len(sender.model)
            near_end = rng.randint(max(1, size - 20_000), size)
            if kind == "append":
                await sender.write(size, rng.choice([MAGIC, b"x", DATA[size : size + 5000]]))
            elif kind == "rewrite":
                await sender.write(size, b"x")  # a resume must begin at the end
                await sender.write(near_end, rng.randbytes(100))
            elif kind == "truncate":
                await sender.client.fsetstat(sender.handle, FileAttrs(size=near_end))
                del sender.model[near_end:]
            elif kind == "evict":
                for number in list(sender.upload.slots):
                    sender.upload.let_go(number)
            else:
                await sender.connect(rng.randrange(2))
            sender.upload.tick()
            if rng.random() < 0.6:  # otherwise the checkpoint runs beside the next step
                await sender.tick()
            assert await sender.upload.read(near_end - 1, CHUNK_SIZE) == sender.model[near_end - 1 :]
        await sender.finish()

    play(scenario)


@pytest.mark.parametrize(("step", "limit"), [(100, 8), (1000, 4), (5000, 2), (40_000, 1)])
def test_merging_pieces_stores_each_byte_only_a_few_times(step, limit):
    pieces = Pieces([], [])
    length = 0
    stored = 0
    rng = random.Random(1)
    while (grown := length + rng.randint(step // 2, step * 3 // 2)) < CHUNK_SIZE:
        start = next_start(pieces.starts, length, grown)
        pieces = pieces.followed_by(b"", start) if start else Pieces([], [])
        stored = stored + grown - start
        length = grown
        assert len(pieces.ids) < MAX_PIECES
    assert stored / length <= limit
