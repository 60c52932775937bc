"""A failed or temporarily impossible accept never ends the listener, and never makes it spin."""

from __future__ import annotations

import errno
import os
import socket
from typing import Any

import pytest
import trio

from raftmft.cluster import accepting
from raftmft.cluster.accepting import accept
from raftmft.cluster.limited_log import TrioLimitedLog

TOLD_FROM_THE_NETWORK = (
    "ENETDOWN",
    "EPROTO",
    "ENOPROTOOPT",
    "EHOSTDOWN",
    "ENONET",
    "EHOSTUNREACH",
    "EOPNOTSUPP",
    "ENETUNREACH",
    "ECONNABORTED",
    "ECONNRESET",
    "ETIMEDOUT",
    "EPERM",
)
EXHAUSTED = ("EMFILE", "ENFILE", "ENOBUFS", "ENOMEM")


class Listening:
    """Fails as it is told, then gives a connection."""

    def __init__(self, *errors: str) -> None:
        self.errors = list(errors)
        self.here, self.there = socket.socketpair()

    async def accept(self) -> Any:
        if self.errors:
            number = getattr(errno, self.errors.pop(0))
            raise OSError(number, os.strerror(number))  # at once, as trio does: without letting others run
        return trio.socket.from_stdlib_socket(self.here), ("192.0.2.1", 22)


class Log:
    def __init__(self) -> None:
        self.lines: list[str] = []

    def log(self, _: int, text: str, *values: object, extra: object) -> None:
        self.lines.append(text % values)


@pytest.mark.parametrize("name", [*TOLD_FROM_THE_NETWORK, *EXHAUSTED])
async def test_accept_is_retried_with_a_pause_after_an_error(name: str, autojump_clock: Any) -> None:
    listening = Listening(*[name] * 50)
    log = Log()
    begun = trio.current_time()
    connection, address = await accept(listening, TrioLimitedLog(log), "the port")  # type: ignore[arg-type]
    took_s = trio.current_time() - begun
    pause_s = accepting.EXHAUSTED_PAUSE_S if name in EXHAUSTED else accepting.PAUSE_S
    assert took_s == pytest.approx(50 * pause_s), "neither a busy loop nor a wait for ever"
    assert address == ("192.0.2.1", 22) and not connection.getblocking()
    assert log.lines == [f"the port: cannot accept a connection: {os.strerror(getattr(errno, name))}"]
    connection.send(b"x")
    assert listening.there.recv(1) == b"x"
    connection.close()
    listening.there.close()


async def test_a_socket_that_does_not_listen_is_reported() -> None:
    with trio.socket.socket() as bare, pytest.raises(OSError, match="Invalid argument"):
        await accept(bare, TrioLimitedLog(Log()), "the port")  # type: ignore[arg-type]


async def test_the_trio_listener_accepts_real_connections() -> None:
    listening = socket.create_server(("127.0.0.1", 0))
    listener = accepting.Listener(listening, TrioLimitedLog(Log()), "the port")  # type: ignore[arg-type]
    with trio.fail_after(60):
        async with listener, await trio.open_tcp_stream(*listening.getsockname()) as client:
            async with await listener.accept() as served:
                await client.send_all(b"hello")
                assert await served.receive_some(10) == b"hello"
    assert listening.fileno() == -1
