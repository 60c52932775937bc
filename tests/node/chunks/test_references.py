"""Chunks lead back to the files that they belong to, also those that only index chunks name."""

from __future__ import annotations

from pathlib import Path

from raftmft.core import commands as c
from raftmft.core.manifest import CHUNK_SIZE, Manifest
from raftmft.errors import RaftmftError
from raftmft.node.chunks.references import files_of
from tests.support.node.api_world import World

IDS = [bytes([n]) * 32 for n in range(200)]


async def test_chunk_ids_are_mapped_to_the_paths_of_their_files(tmp_path: Path) -> None:
    world = World(tmp_path)
    world.ok(c.UserAdd("ann"))
    session = world.login("ann")
    index = {IDS[190]: b"".join(IDS[100:170])}
    for name, content in (
        ("small", Manifest(2 * CHUNK_SIZE, 0, IDS[1] + IDS[2])),
        ("large", Manifest(70 * CHUNK_SIZE, 1, IDS[190])),
        ("odd", Manifest(70 * CHUNK_SIZE, 1, IDS[191])),
    ):
        upload = world.ok(c.BeginUpload(session, (name.encode(),)))["upload"]
        world.ok(c.Publish(session, upload, content, world.machine.settings.placement, "d"))

    async def read(chunk_id: bytes) -> bytes:
        if chunk_id not in index:
            raise RaftmftError("nobody has it")
        return index[chunk_id]

    found = await files_of([IDS[2], IDS[3], IDS[160], IDS[191]], world.state, read)
    assert found == {IDS[2]: "/ann/small", IDS[160]: "/ann/large", IDS[191]: "/ann/odd"}
