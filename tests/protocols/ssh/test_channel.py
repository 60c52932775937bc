"""A channel's window bounds what waits to be read, however often reading stops and goes on."""

from __future__ import annotations

import asyncio
from typing import Any

import asyncssh
import pytest
from asyncssh.misc import MAX_MERGE_LEN

from raftmft.protocols.ssh.channel import BINARY_CHANNEL, WindowedChannel
from tests.support import tiers

pytestmark = pytest.mark.slow

WINDOW = 256 << 10
SENT = 16 * WINDOW


class SlowReader(asyncssh.SSHServerSession[bytes]):
    """Takes one piece at a time; notes what waits meanwhile, and in how many pieces."""

    def __init__(self) -> None:
        self.channel: Any = None
        self.taken = bytearray()
        self.most_bytes = 0
        self.most_pieces = 0
        self.is_done = asyncio.Event()

    def connection_made(self, chan: Any) -> None:
        self.channel = chan

    def subsystem_requested(self, subsystem: str) -> bool:
        return True

    def data_received(self, data: bytes, datatype: Any) -> None:
        self.taken += data
        waiting = self.channel._recv_buf
        self.most_bytes = max(self.most_bytes, sum(len(piece) for piece, _ in waiting))
        self.most_pieces = max(self.most_pieces, len(waiting))
        self.channel.pause_reading()
        # The client gets as many turns as it can use of what it was granted.
        asyncio.get_running_loop().call_later(0.001, self.channel.resume_reading)

    def eof_received(self) -> bool:
        self.is_done.set()
        return False


async def send(channel: type[Any], piece_bytes: int, total_bytes: int = SENT) -> tuple[SlowReader, bytes]:
    """A client sends without a pause to a channel of this kind; gives who read, and what was sent."""
    reader = SlowReader()

    class Server(asyncssh.SSHServer):
        def connection_made(self, conn: Any) -> None:
            self.connection = conn

        def begin_auth(self, username: str) -> bool:
            return False

        def session_requested(self) -> Any:
            return channel(
                self.connection,
                asyncio.get_running_loop(),
                errors="strict",
                window=WINDOW,
                max_pktsize=32 << 10,
                **BINARY_CHANNEL,
            ), reader

    acceptor = await asyncssh.listen(
        "127.0.0.1",
        0,
        server_factory=Server,
        line_editor=False,
        encoding=None,
        server_host_keys=[asyncssh.generate_private_key("ssh-ed25519")],
    )
    data = (bytes(range(251)) * (total_bytes // 251 + 1))[:total_bytes]
    async with (
        acceptor,
        asyncssh.connect(
            "127.0.0.1", acceptor.get_port(), known_hosts=None, config=None, client_keys=None
        ) as connection,
    ):
        stdin, _, _ = await connection.open_session(subsystem="any", encoding=None)
        for start in range(0, len(data), piece_bytes):
            stdin.write(data[start : start + piece_bytes])
        stdin.write_eof()
        await asyncio.wait_for(reader.is_done.wait(), 300)
    return reader, data


@pytest.mark.parametrize(
    ("piece_bytes", "total_bytes"), [(32 << 10, SENT), (5000, SENT), (100, tiers.scaled(3 * WINDOW, SENT))]
)
def test_buffered_data_never_exceeds_the_window(piece_bytes: int, total_bytes: int) -> None:
    reader, data = asyncio.run(send(WindowedChannel, piece_bytes, total_bytes))
    assert bytes(reader.taken) == data
    assert reader.most_bytes <= WINDOW
    assert reader.most_pieces <= 2 * WINDOW // MAX_MERGE_LEN + 1


def test_asyncssh_itself_buffers_no_more_than_the_window() -> None:
    """WindowedChannel relies on this while reading is paused."""
    reader, _ = asyncio.run(send(asyncssh.SSHServerChannel, 32 << 10))
    assert reader.most_bytes <= WINDOW
