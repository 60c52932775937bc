"""Opens SFTP channels to a worker, and checks the status of replies."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from tests.support.worker.fake_node import FakeNode
from tests.support.worker.raw_client import RawSftp, Status

MIB = 1 << 20


def run(node: FakeNode, test: Callable[[RawSftp], Awaitable[Any]], **options: Any) -> Any:
    """Runs a test on a channel of its own."""

    async def main() -> Any:
        sftp = await RawSftp.open(node, **options)
        try:
            async with asyncio.timeout(120):
                return await test(sftp)
        finally:
            await sftp.close()

    return asyncio.run(main())


async def expect(code: int, text: str, work: Awaitable[Any]) -> None:
    with pytest.raises(Status) as caught:
        await work
    assert caught.value.code == code and text in caught.value.text, caught.value


async def channel(connection: Any, **options: Any) -> RawSftp:
    """A further channel of a connection, with a window and a packet size as given."""
    stdin, stdout, _ = await connection.open_session(subsystem="sftp", encoding=None, **options)
    sftp = RawSftp(connection, stdin, stdout, stdin.channel)
    sftp.raw(b"\x01\x00\x00\x00\x03")
    await sftp._packet()
    return sftp
