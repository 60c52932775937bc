"""The file layer stores only what a quota has space for, and asks only where it must."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmft.core.commands import UserSet
from raftmft.files.errors import Refused
from raftmft.files.handles import WriteMode
from raftmft.files.session import FileSession
from raftmft.files.whole_upload import announce_size
from tests.support.files.file_sessions import run, written
from tests.support.session_model.world import Node

BLOCK = bytes(100_000)


def test_parallel_uploads_stay_within_the_quota(tmp_path: Path) -> None:
    async def test(files: FileSession, node: Node) -> None:
        def held() -> list[int]:
            return [item.size for item in node.cluster.world.machine.unfinished.of_session(files.user.id, 0, 10)]

        unlimited = await written(files, b"old", BLOCK)
        assert held() == []
        await files.commit(unlimited)
        node.cluster.apply(UserSet("anna", quota_bytes=400_000))
        small = await files.open_write(b"small")
        small.upload.reservation.unreserved_s = 0
        await files.write(small, 0, memoryview(b"abc"))
        assert held() == []
        small.upload.tick()
        await small.upload.reservation.settle()

        announced = await files.open_write(b"announced")
        gaps = await files.open_write(b"gaps")
        await announce_size(files, announced, 200_000)
        await files.write(announced, 0, memoryview(b"a"))
        in_place = await files.open_write(b"old", WriteMode())
        await files.write(in_place, 5, memoryview(b"a"))
        assert held() == [3, 200_000, 100_000]
        with pytest.raises(Refused, match="100001 bytes are needed and 99997 are free"):
            await files.write(gaps, 1, memoryview(BLOCK))
        with pytest.raises(Refused, match="quota"):
            await files.commit(gaps)

        await files.sync(announced)
        await files.write(announced, 1, memoryview(BLOCK))
        assert held() == [3, 100_001, 100_000]
        for handle in (small, announced, in_place):
            await files.commit(handle)
        assert held() == []

    run(tmp_path, test)
