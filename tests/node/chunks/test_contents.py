"""What a node stores itself reads back on another, and is not swept before it is committed."""

from __future__ import annotations

import pytest
import trio
import trio.testing
from blake3 import blake3

from raftmft.core.manifest import CHUNK_SIZE
from tests.support.node.chunk_cluster import Cluster
from tests.support.node.sweeping import SETTLED_S, contents_of, without_threads

pytestmark = pytest.mark.slow

__all__ = ["without_threads"]


@pytest.mark.parametrize("size", [0, 7, 2 * CHUNK_SIZE + 1])
@pytest.mark.parametrize("inline", [1, 64])
def test_content_without_a_session_is_encrypted_and_kept_until_its_commit(tmp_path, monkeypatch, size, inline):
    monkeypatch.setattr("raftmft.core.manifest.INLINE_IDS", inline)
    cluster = Cluster(tmp_path, 1, 2)
    data = (b"secrets" * size)[:size]
    cluster.random.random = lambda: 0.5  # nothing fails

    async def pieces():
        yield data[:3]
        yield data[3:]

    async def commit(manifest, digest, _):
        await trio.sleep(SETTLED_S)
        assert digest == blake3(data).hexdigest()
        assert not any(b"secrets" in chunk for member in cluster.members for chunk in member.disk.data.values())
        return b"".join([piece async for piece in contents_of(cluster.members[1]).read(manifest)])

    async def main() -> None:
        async with trio.open_nursery() as background:
            await cluster.start(background)
            for member in cluster.members:
                await member.barrier()
            assert await contents_of(cluster.members[0]).store(pieces(), commit) == data
            for member in cluster.members:
                member.sweeper._changed.set()
            await trio.sleep(SETTLED_S)
            assert not any(len(member.disk) for member in cluster.members)
            background.cancel_scope.cancel()

    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))
