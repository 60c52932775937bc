"""An inline upload whose request is in progress, together with the age limit, another channel or a lost connection."""

import asyncio

import pytest

from raftmft.files.attrs import FileAttrs
from raftmft.wire.worker.uploads import PutFile
from tests.support.session_model.expecting import until
from tests.support.session_model.world import TwoNodes


class Held:
    """A login with two channels. The first has written a file, and its PutFile request waits for `release`."""

    async def begin(self, cluster, ending):
        self.node = cluster.nodes[0]
        self.release = asyncio.Event()
        arrived = asyncio.Event()
        self.user = (await cluster.login("ann", 0)).server.session
        serve = self.node.serve

        async def serve_later(request):
            if isinstance(request, PutFile):
                arrived.set()
                await self.release.wait()
            return await serve(request)

        self.node.serve = serve_later
        self.one, self.other = (self.node.connections.file_session(self.user) for _ in range(2))
        self.handle = await self.one.open_write(b"a")
        await self.one.write(self.handle, 0, memoryview(b"content"))
        self.request = asyncio.create_task(getattr(self.one, ending)(self.handle))
        await arrived.wait()

    async def end(self):
        await self.one.close()
        registry = self.node.connections.inline
        assert (registry.bytes, registry.by_session, self.user.budget.handles) == (0, {}, 0)


def run(folder, ending, scenario):
    async def main():
        cluster = TwoNodes(folder, ["ann"], is_inline=True)
        held = Held()
        try:
            await held.begin(cluster, ending)
            await scenario(held)
            await held.end()
            assert await (await cluster.login("ann", 1)).read_all("a") == b"content"
        finally:
            await cluster.close()

    asyncio.run(main())


@pytest.mark.parametrize("ending", ["commit", "sync"])
def test_attributes_that_another_channel_sets_meanwhile_are_kept(tmp_path, ending):
    async def scenario(held):
        setting = asyncio.create_task(held.other.set_attrs(b"a", FileAttrs(atime=5, mtime=5)))
        await until(lambda: setting.done() or not held.handle.is_inline)
        held.release.set()
        await asyncio.gather(held.request, setting)
        if ending == "sync":
            await held.one.commit(held.handle)
        assert (await held.other.stat(b"a")).mtime == 5

    run(tmp_path, ending, scenario)


@pytest.mark.parametrize("ending", ["commit", "sync"])
def test_reaching_the_age_limit_or_losing_the_connection_meanwhile_leaves_nothing_behind(tmp_path, ending):
    async def scenario(held):
        held.node.connections.inline.max_age_s = 0.0
        held.node.connections.inline.tick()
        held.one.connection_lost()
        held.release.set()
        await asyncio.gather(held.request, held.handle.registration)
        await held.one.close()
        assert not held.node.cluster.world.machine.uploads.count()

    run(tmp_path, ending, scenario)
