"""A partial is at most 16 MiB or 2 s behind what was acknowledged (docs/contract.md, promise 3), in simulated time."""

from __future__ import annotations

import asyncio
import random
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest

from raftmft.files.limits import MAX_DATA
from raftmft.files.write import checkpoint
from raftmft.wire.worker.message import WorkerRequest
from raftmft.wire.worker.uploads import Checkpoint
from tests.support.worker.chunk_writer import Account, make

pytestmark = [pytest.mark.slow, pytest.mark.contract(3)]

MIB = 1 << 20
PROMISED_BYTES = 16 * MIB
PROMISED_MS = 2000
STEP_MS = 50


class SlowCommits(Account):
    """Each checkpoint takes `commit_ms` to commit, on a clock that only `step` advances."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch, commit_ms: int) -> None:
        super().__init__(folder, random.Random(0))
        self.now_ms = 0
        self._commit_ms = commit_ms
        self._done_ms = 0
        monkeypatch.setattr(checkpoint, "time", SimpleNamespace(monotonic=lambda: self.now_ms / 1000))
        self.upload = make(self, folder, [])

    @property
    def kept_bytes(self) -> int:
        return self.committed[-1][1].size if self.committed else 0

    async def request(self, message: WorkerRequest[Any], operation_id: str = "") -> Any:
        if isinstance(message, Checkpoint):
            self._done_ms = self.now_ms + self._commit_ms
            while self.now_ms < self._done_ms:
                await asyncio.sleep(0.001)
        return await super().request(message)

    async def step(self) -> None:
        """Advances the clock, ticks as a worker does, and waits until only the clock could change anything."""
        self.now_ms += STEP_MS
        if self.now_ms % round(checkpoint.TICK_S * 1000) == 0:
            self.upload.checkpoints.tick()
        while self.upload.checkpoints._running is not None and self.now_ms >= self._done_ms:
            await asyncio.sleep(0.001)


@pytest.mark.parametrize("commit_ms", [0, 500, 900, 1500, 5000])
def test_a_partial_is_at_most_two_seconds_behind(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, commit_ms: int
) -> None:
    """A client writes a byte at each step. Where commits are fast, it never waits, and each byte is kept in time."""

    async def main() -> None:
        node = SlowCommits(tmp_path, monkeypatch, commit_ms)
        acknowledged_ms: list[int] = []
        while node.now_ms < 14_000:
            is_acknowledged = node.upload.try_write(len(acknowledged_ms), memoryview(b"x"))
            if is_acknowledged:
                acknowledged_ms.append(node.now_ms)
            if not_kept_ms := acknowledged_ms[node.kept_bytes :]:
                assert not_kept_ms[-1] - not_kept_ms[0] < PROMISED_MS
            assert is_acknowledged or commit_ms > 500
            await node.step()
        assert len(node.committed) >= 2 and node.content(node.committed[-1][1]) == b"x" * node.kept_bytes

    asyncio.run(asyncio.wait_for(main(), 120))


def test_the_last_write_before_a_pause_is_kept_within_two_seconds(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        node = SlowCommits(tmp_path, monkeypatch, 500)
        await node.step()  # just after a tick, so that it waits longest
        await node.upload.write(0, memoryview(b"only a little"))
        written_ms = node.now_ms
        while not node.committed:
            await node.step()
            assert node.now_ms - written_ms < PROMISED_MS
        assert node.content(node.committed[0][1]) == b"only a little"

    asyncio.run(asyncio.wait_for(main(), 120))


def test_a_partial_is_at_most_16_mib_behind(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The clock advances only while writes are held back, so no checkpoint is committed before that."""

    async def main() -> None:
        node = SlowCommits(tmp_path, monkeypatch, STEP_MS)
        upload = node.upload
        piece = memoryview(node.rng.randbytes(MAX_DATA))
        while upload.size < 2 * PROMISED_BYTES:
            while upload.checkpoints.is_behind():
                assert upload.size - node.kept_bytes > PROMISED_BYTES // 2 and not upload.try_write(upload.size, piece)
                await node.step()
            await upload.write(upload.size, piece)
            assert upload.size - node.kept_bytes <= PROMISED_BYTES

    asyncio.run(asyncio.wait_for(main(), 120))


def test_a_worker_that_missed_its_ticks_holds_writes_back(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """After a stall, the writes that have queued up are handled before the next tick."""

    async def main() -> None:
        node = SlowCommits(tmp_path, monkeypatch, 0)
        await node.upload.write(0, memoryview(b"before"))
        node.now_ms += PROMISED_MS
        await node.upload.write(6, memoryview(b"after"))
        assert node.kept_bytes == 6

    asyncio.run(asyncio.wait_for(main(), 120))


def test_a_timed_checkpoint_waits_for_no_later_save_and_leaves_a_new_tail_to_the_next(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        node = SlowCommits(tmp_path, monkeypatch, 0)
        upload = node.upload
        await upload.write(0, memoryview(b"old"))
        node.now_ms = 1000
        await upload.write(3, memoryview(node.rng.randbytes(MIB)))
        await upload.saves.acknowledged()
        with mock.patch.object(type(upload.saves), "numbers", [5]):  # a later save that does not end
            upload.checkpoints.tick()
            await upload.checkpoints._idle()
        assert node.kept_bytes == MIB
        while node.kept_bytes < upload.size:
            await node.step()
            assert node.now_ms < 1000 + PROMISED_MS

    asyncio.run(asyncio.wait_for(main(), 120))


def test_the_checkpoint_interval_grows_when_commits_are_fast(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        node = SlowCommits(tmp_path, monkeypatch, 0)
        while len(node.committed) < 2:
            assert node.upload.try_write(node.upload.size, memoryview(bytes(MIB)))
            await node.upload.saves.acknowledged()
            await node.upload.checkpoints._idle()
        assert [manifest.size // MIB for _, manifest in node.committed] == [8, 22]

    asyncio.run(asyncio.wait_for(main(), 120))
