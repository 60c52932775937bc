"""An upload whose connection is cut after each of its packets, answered or not: whole, or as if it had never been.

Other sessions see the old version or none; the user's next session goes on from a prefix of what was sent.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from raftmft.files.attrs import FileAttrs
from raftmft.protocols.ssh.sftp import packets as p
from raftmft.protocols.ssh.sftp.attrs import encode_attrs
from tests.support.session_model.world import Client, TwoNodes
from tests.support.worker.raw_client import PUT, RESUME, Status, s

pytestmark = pytest.mark.slow

PIECE = 200_000
PIECES = 7
OLD = b"the old version"
NEW = b"".join(bytes([number]) * PIECE for number in range(1, PIECES + 1))
PACKETS = PIECES + 3
"""OPEN, WRITEs, FSETSTAT, CLOSE."""


@pytest.mark.parametrize("is_answered", [True, False])
@pytest.mark.parametrize("old", [OLD, None])
def test_an_interruption_after_any_packet_never_publishes_an_incomplete_file(
    tmp_path: Path, old: bytes | None, is_answered: bool
) -> None:
    async def main() -> None:
        cluster = TwoNodes(tmp_path, ["anna"])
        other = await cluster.login("anna", 1)
        for packets in range(1, PACKETS + 1):
            name = f"file{packets}"
            if old is not None:
                await other.put(name, old)
            await upload(await cluster.login("anna", 0), name, packets, is_answered=is_answered)
            seen = await content(other, name)
            if packets == PACKETS and (is_answered or seen == NEW):
                assert seen == NEW and name.encode() in await other.names("/")
                continue
            assert seen == old, f"after {packets} packets"
            assert (name.encode() in await other.names("/")) == (old is not None)
            if old is None:
                await resume(other, name, PIECE * min(packets - 1, PIECES) if is_answered else 0)
        await cluster.close()

    asyncio.run(main())


async def upload(sftp: Client, path: str, packets: int, *, is_answered: bool) -> None:
    """The first `packets` of an upload; then the connection is lost."""
    handle = await sftp.open_file(path, PUT)
    requests = [
        (p.WRITE, s(handle), at.to_bytes(8, "big"), s(NEW[at : at + PIECE])) for at in range(0, len(NEW), PIECE)
    ]
    requests += [(p.FSETSTAT, s(handle), encode_attrs(FileAttrs(mode=0o600))), (p.CLOSE, s(handle))]
    numbers = [sftp.send(*request) for request in requests[: packets - 1]]
    for number in numbers if is_answered else ():
        await sftp.answer(number)
    await sftp.lose()


async def content(sftp: Client, path: str) -> bytes | None:
    """What is published; None if nothing is."""
    try:
        return await sftp.read_all(path)
    except Status as status:
        assert status.code == 2, status
        return None


async def resume(sftp: Client, path: str, least: int) -> None:
    """As OpenSSH's reput: on from the size that is told, which is a prefix of at least so many bytes."""
    try:
        size = (await sftp.stat(path)).size or 0
    except Status:
        size = 0
    assert size >= least
    handle = await sftp.open_file(path, RESUME)
    await sftp.write(handle, size, NEW[size:])
    await sftp.close_handle(handle)
    assert await sftp.read_all(path) == NEW
