"""Runs a test with a FileSession over the real state machine and chunk store."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

from raftmft.files.handles import WriteHandle
from raftmft.files.session import FileSession
from tests.support.session_model.world import Node, TwoNodes


def run(folder: Path, test: Callable[[FileSession, Node], Awaitable[None]]) -> None:
    async def main() -> None:
        nodes = TwoNodes(folder, ["anna"])
        try:
            client = await nodes.login("anna", 0)
            files = client.node.connections.file_session(client.server.session)
            await test(files, client.node)
            await files.close()
            assert files.user.handle_count == 0 and not files.user.uploads()
        finally:
            await nodes.close()

    asyncio.run(main())


async def written(files: FileSession, path: bytes, data: bytes) -> WriteHandle:
    handle = await files.open_write(path)
    await files.write(handle, 0, memoryview(data))
    return handle
