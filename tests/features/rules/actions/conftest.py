from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest


@pytest.fixture
def listen() -> Iterator[Callable[[Any], str]]:
    """Starts a server for asyncio in a thread, and gives its address."""
    loop = asyncio.SelectorEventLoop()
    servers = []

    async def start(make: Any) -> str:
        servers.append(await make(loop))
        return f"127.0.0.1:{servers[-1].sockets[0].getsockname()[1]}"

    async def stop() -> None:
        for server in servers:
            server.close()
        if tasks := [task for task in asyncio.all_tasks() if task is not asyncio.current_task() and task.cancel()]:
            await asyncio.wait(tasks, timeout=10)
        loop.stop()

    (thread := threading.Thread(target=loop.run_forever, daemon=True)).start()
    yield lambda make: asyncio.run_coroutine_threadsafe(start(make), loop).result()
    asyncio.run_coroutine_threadsafe(stop(), loop)
    thread.join()
    loop.close()
