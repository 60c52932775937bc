"""When the engine writes its replies, and how much it serves before other connections get a turn."""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from raftmft.protocols.ssh.sftp import packets as p
from raftmft.protocols.ssh.sftp.engine import MAX_UNSENT_BYTES, TURNS, SftpEngine
from raftmft.protocols.ssh.sftp.fields import pack, packet
from raftmft.protocols.ssh.sftp.operations import Buffers

DEFECTIVE = b"defective"
QUEUED = b"queued"


class RecordingChannel:
    """Records each write."""

    has_more_input = False

    def __init__(self) -> None:
        self.writes: list[bytes] = []

    def write(self, data: bytes) -> None:
        self.writes.append(data)

    def is_closing(self) -> bool:
        return False

    def pause_reading(self) -> None: ...

    def resume_reading(self) -> None: ...


class ZeroReads:
    """Answers each READ with zeros, without waiting. One of the handle QUEUED is left to the engine's task."""

    about: dict[str, Any] = {}

    def __init__(self) -> None:
        self.served: list[int] = []

    def try_serve(self, request: p.Read) -> Buffers | None:
        if request.handle == QUEUED:
            return None
        if request.handle == DEFECTIVE:
            raise KeyError
        self.served.append(request.id)
        return p.data_reply(request.id, [bytes(request.length)])

    def background_work(self, request: p.Read) -> None: ...

    async def serve(self, request: p.Read) -> Buffers:
        return [reply(request.id)]

    def over(self) -> None: ...

    async def end(self) -> None: ...


def read(number: int, length: int = 1, handle: bytes = b"h") -> bytes:
    return packet(struct.pack(">BI", p.READ, number) + pack(handle) + struct.pack(">QI", 0, length))


def reply(number: int, length: int = 1) -> bytes:
    return p.data_header(number, length) + bytes(length)


def run(test: Callable[[SftpEngine, RecordingChannel, ZeroReads], Awaitable[None]]) -> None:
    async def main() -> None:
        channel: Any = RecordingChannel()
        operations: Any = ZeroReads()
        is_clear = asyncio.Event()
        is_clear.set()
        engine = SftpEngine(channel, operations, is_clear)
        engine.feed(packet(struct.pack(">BI", p.INIT, p.VERSION)))
        channel.writes.clear()
        await test(engine, channel, operations)
        engine.lost()
        await engine.task

    asyncio.run(main())


def test_a_lone_request_is_answered_immediately() -> None:
    async def test(engine: SftpEngine, channel: RecordingChannel, _: ZeroReads) -> None:
        engine.feed(read(1))
        assert channel.writes == [reply(1)]

    run(test)


def test_replies_share_a_write_while_more_input_has_arrived() -> None:
    """The further input may belong to another channel, so the replies must not wait for it."""

    async def test(engine: SftpEngine, channel: RecordingChannel, _: ZeroReads) -> None:
        channel.has_more_input = True
        engine.feed(read(1))
        engine.feed(read(2))
        await asyncio.sleep(0)
        assert channel.writes == [reply(1) + reply(2)]

    run(test)


def test_a_reply_shares_a_write_with_that_of_a_queued_request() -> None:
    """lftp sends the WRITE and the FSETSTAT of a small file together."""

    async def test(engine: SftpEngine, channel: RecordingChannel, _: ZeroReads) -> None:
        engine.feed(read(1) + read(2, handle=QUEUED))
        await asyncio.sleep(0)
        assert channel.writes == [reply(1) + reply(2)]

    run(test)


@pytest.mark.parametrize(("length", "count", "served_at_once"), [(1, 3 * TURNS, TURNS), (MAX_UNSENT_BYTES, 3, 1)])
def test_one_packet_full_of_requests_does_not_block_the_loop(length: int, count: int, served_at_once: int) -> None:
    async def test(engine: SftpEngine, channel: RecordingChannel, operations: ZeroReads) -> None:
        engine.feed(b"".join(read(number, length) for number in range(count)))
        assert len(operations.served) == served_at_once
        for _ in range(count):
            await asyncio.sleep(0)
        assert b"".join(channel.writes) == b"".join(reply(number, length) for number in range(count))

    run(test)


def test_a_bug_in_an_attempt_fails_only_that_request(caplog: pytest.LogCaptureFixture) -> None:
    async def test(engine: SftpEngine, channel: RecordingChannel, _: ZeroReads) -> None:
        engine.feed(read(1, handle=DEFECTIVE) + read(2))
        assert channel.writes == [p.status_reply(1, 4, "internal error; see the server's log") + reply(2)]

    run(test)
    assert "an SFTP request Read failed" in caplog.text
