"""Relayed connections: the target learns the true client, gets every byte and no byte more; forgers get nothing."""

from __future__ import annotations

import socket

import pytest
import trio

from raftmft.cluster import relay as relay_module
from raftmft.cluster.relay import PrefaceGuard, RelayServer, reach
from raftmft.core.protocols import SFTP
from raftmft.wire.frames import FrameError
from raftmft.wire.preface import HEAD_SIZE, LIMIT_MOST_MS, MAGIC
from tests.support.peers.peer_nodes import until
from tests.support.steady_clock import GUARD_S, steady_clock  # noqa: F401

pytestmark = pytest.mark.slow

KEY = b"k" * 32


class Clock:
    now = 1_700_000_000_000

    def __call__(self) -> int:
        return self.now


def guards() -> tuple[PrefaceGuard, PrefaceGuard, Clock]:
    clock = Clock()
    return PrefaceGuard(KEY, "n1", clock_ms=clock), PrefaceGuard(KEY, "n2", clock_ms=clock), clock


def test_a_preface_is_accepted_once_and_only_by_its_target():
    n1, n2, _ = guards()
    data = n1.make("n2", "192.0.2.7", 50022, 30)
    taken = n2.check(data)
    assert (taken.address, taken.port, taken.source, taken.target) == ("192.0.2.7", 50022, "n1", "n2")
    with pytest.raises(FrameError, match="replayed"):
        n2.check(data)
    with pytest.raises(FrameError, match="another member"):
        n1.check(n1.make("n2", "192.0.2.7", 50022, 30))


@pytest.mark.parametrize(("left_s", "said_ms"), [(29.5, 29_500), (-1.0, 0), (1e9, LIMIT_MOST_MS)])
def test_a_preface_carries_the_remaining_time_within_bounds(left_s, said_ms):
    n1, n2, _ = guards()
    assert n2.check(n1.make("n2", "192.0.2.7", 50022, left_s)).limit_ms == said_ms


@pytest.mark.parametrize(("shift_ms", "fresh"), [(30_000, True), (30_001, False), (-30_000, True), (-30_001, False)])
def test_a_preface_is_fresh_for_30_seconds(shift_ms, fresh):
    n1, n2, clock = guards()
    data = n1.make("n2", "192.0.2.7", 50022, 30)
    clock.now += shift_ms
    if fresh:
        n2.check(data)
    else:
        with pytest.raises(FrameError, match="stale"):
            n2.check(data)


def test_forged_prefaces_are_refused():
    n1, n2, clock = guards()
    with pytest.raises(FrameError, match="forged"):
        n2.check(PrefaceGuard(b"o" * 32, "n1", clock_ms=clock).make("n2", "192.0.2.7", 50022, 30))
    data = bytearray(n1.make("n2", "192.0.2.7", 50022, 30))
    data[HEAD_SIZE + 3] ^= 1
    with pytest.raises(FrameError):
        n2.check(data)


def test_after_a_rekey_only_the_new_key_counts():
    n1, n2, _ = guards()
    old = n1.make("n2", "192.0.2.7", 50022, 30)
    n2.rekey(b"new" * 11)
    with pytest.raises(FrameError, match="forged"):
        n2.check(old)
    with pytest.raises(FrameError, match="forged"):
        n2.check(n1.make("n2", "192.0.2.7", 50022, 30))
    n1.rekey(b"new" * 11)
    new = n1.make("n2", "192.0.2.7", 50022, 30)
    n2.check(new)
    with pytest.raises(FrameError, match="replayed"):
        n2.check(new)


def test_nonces_are_still_forgotten_after_the_clock_was_set_back(monkeypatch):
    monkeypatch.setattr(relay_module, "MAX_NONCES", 2)
    n1, n2, clock = guards()
    for step_ms in (86_400_000, -86_400_000, 31_000, 31_000):
        clock.now += step_ms
        n2.check(n1.make("n2", "192.0.2.7", 9, 30))


def test_the_memory_of_nonces_is_bounded_and_never_lets_a_replay_in(monkeypatch):
    monkeypatch.setattr(relay_module, "MAX_NONCES", 5)
    n1, n2, clock = guards()
    first = [n1.make("n2", "192.0.2.7", port, 30) for port in range(5)]
    for data in first:
        n2.check(data)
    with pytest.raises(FrameError, match="too many"):
        n2.check(n1.make("n2", "192.0.2.7", 9, 30))
    clock.now += 30_000
    for data in first:
        with pytest.raises(FrameError, match="replayed"):
            n2.check(data)
    clock.now += 1
    n2.check(n1.make("n2", "192.0.2.7", 9, 30))
    assert len(n2._seen) == 1


class Target:
    """A member's relay door behind a listening socket; what it takes is served by `serve`."""

    def __init__(self, serve, banner=b"SSH") -> None:
        self.banner = banner
        self.guard = PrefaceGuard(KEY, "n2")
        self.source = PrefaceGuard(KEY, "n1")
        self.clients: list = []
        self.serve = serve
        self.door = RelayServer(self.guard, self.on_client)

    async def on_client(self, sock, preface) -> None:
        self.clients.append((preface.address, preface.port))
        sock.send(self.banner)
        await self.serve(trio.SocketStream(trio.socket.from_stdlib_socket(sock)))

    async def run(self, task_status=trio.TASK_STATUS_IGNORED):
        async with trio.open_nursery() as nursery:
            with socket.create_server(("127.0.0.1", 0)) as listening:
                listening.setblocking(False)
                task_status.started(listening.getsockname())
                while True:
                    await trio.lowlevel.wait_readable(listening)
                    sock, _ = listening.accept()
                    sock.setblocking(False)
                    nursery.start_soon(self.door.take, sock)


async def echo(stream) -> None:
    async with stream:
        async for data in stream:
            await stream.send_all(data)
        await stream.send_all(b"-end")


async def test_no_byte_of_the_clients_stream_is_swallowed(nursery):
    got = bytearray()

    async def collect(stream):
        async for data in stream:
            got.extend(data)

    target = Target(collect, b"")
    address = await nursery.start(target.run)
    stream = await trio.open_tcp_stream(*address)
    preface = target.source.make("n2", "198.51.100.9", 4711, 30)
    for i in range(len(preface) - 1):  # byte by byte, and the last one together with the client's first
        await stream.send_all(preface[i : i + 1])
    await stream.send_all(preface[-1:] + b"SSH-2.0-client\r\n")
    await until(lambda: got == b"SSH-2.0-client\r\n")
    await stream.aclose()


async def test_forged_stale_and_broken_prefaces_are_closed(nursery):
    target = Target(echo)
    address = await nursery.start(target.run)
    good = target.source.make("n2", "198.51.100.9", 4711, 30)
    other_key = PrefaceGuard(b"o" * 32, "n1").make("n2", "198.51.100.9", 4711, 30)
    for data in (
        other_key,
        target.source.make("n3", "198.51.100.9", 1, 30),
        good[:20],
        good[:-1],
        MAGIC + b"\xff" * 100,
        good[:-1] + bytes([good[-1] ^ 1]),
    ):
        stream = await trio.open_tcp_stream(*address)
        try:
            await stream.send_all(data)
            await stream.send_eof()
            assert await stream.receive_some(10) == b""
        except trio.BrokenResourceError:
            pass
        await stream.aclose()
    assert target.clients == [] and target.door.counts["refused"] == 6


@pytest.mark.parametrize("serve", [lambda stream: trio.sleep_forever(), lambda stream: stream.aclose()])
async def test_a_silent_target_times_out(nursery, serve):
    target = Target(serve, b"")
    address = await nursery.start(target.run)
    with trio.fail_after(GUARD_S), pytest.raises(OSError, match=r"sent nothing|without sending data"):
        await reach(*address, lambda: target.source.make("n2", "198.51.100.9", 4711, 30), SFTP, first_word_s=0.1)


async def test_refused_prefaces_cost_one_log_line_in_ten_seconds(nursery, caplog):
    target = Target(echo)
    address = await nursery.start(target.run)
    for _ in range(20):
        stream = await trio.open_tcp_stream(*address)
        await stream.send_all(MAGIC + bytes(100))
        await stream.aclose()
    await until(lambda: target.door.counts["refused"] == 20)
    (line,) = [r for r in caplog.records if "refused" in r.message]
    assert line.fields["address"].startswith("127.0.0.1:")


async def test_the_banner_of_a_target_stays_unread_for_the_client(nursery):
    target = Target(echo)
    address = await nursery.start(target.run)
    with (await reach(*address, lambda: target.source.make("n2", "198.51.100.9", 4711, 30), SFTP))[0] as sock:
        assert (sock.recv(10), target.clients) == (b"SSH", [("198.51.100.9", 4711)])


async def test_no_preface_is_made_for_an_unreachable_target():
    with socket.socket() as closed, pytest.raises(OSError):
        closed.bind(("127.0.0.1", 0))
        await reach(*closed.getsockname(), lambda: pytest.fail("the client's time counts on here"), SFTP)
