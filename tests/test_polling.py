"""The poller: callbacks for readable descriptors, hooks after each batch, and how a watch ends."""

from __future__ import annotations

import os
import socket
from collections.abc import Callable, Iterator

import pytest
import trio
import trio.testing

from raftmft.polling import Poller

Pair = Callable[[], tuple[socket.socket, socket.socket]]


@pytest.fixture
def readable() -> Iterator[Pair]:
    """Makes socket pairs whose first socket has one byte to read."""
    made: list[socket.socket] = []

    def make() -> tuple[socket.socket, socket.socket]:
        here, there = socket.socketpair()
        here.setblocking(False)
        there.send(b"x")
        made.extend((here, there))
        return here, there

    yield make
    for sock in made:
        sock.close()


async def test_a_batch_is_followed_by_its_hooks_and_then_by_deferred_steps(readable: Pair) -> None:
    poller = Poller()
    seen = []
    (one, _), (two, _) = readable(), readable()

    def read(sock: socket.socket) -> None:
        seen.append((sock.recv(1), poller.in_batch))

    def hook() -> None:
        seen.append(("hook", poller.in_batch))
        assert second.defer(lambda: seen.append(("deferred", second.defer(print))))

    first = poller.watch(one.fileno(), lambda: read(one), after_batch=hook)
    second = poller.watch(two.fileno(), lambda: read(two))
    assert not second.defer(print)
    await trio.testing.wait_all_tasks_blocked()
    assert seen == [(b"x", True), (b"x", True), ("hook", False), ("deferred", False)]
    for watch in (first, second):
        watch.stop()
        await watch.wait()


@pytest.mark.parametrize("in_hook", [False, True])
async def test_an_error_ends_only_its_own_watch(readable: Pair, in_hook: bool) -> None:
    poller = Poller()
    (one, _), (two, there) = readable(), readable()
    received: list[bytes] = []
    steps = [lambda: 1 / 0, lambda: None]
    failing = poller.watch(one.fileno(), steps[in_hook], after_batch=steps[not in_hook])
    other = poller.watch(two.fileno(), lambda: received.append(two.recv(1)))
    with pytest.raises(ZeroDivisionError):
        await failing.wait()
    there.send(b"y")
    await trio.testing.wait_all_tasks_blocked()
    assert received == [b"x", b"y"]
    other.stop()


async def test_a_descriptor_reused_within_a_batch_gets_no_event_of_its_predecessor(readable: Pair) -> None:
    poller = Poller()
    calls = []
    socks = [readable()[0], readable()[0]]
    silent, _ = readable()
    silent.recv(1)

    def replace_other(mine: int) -> None:
        calls.append("original")
        socks[mine].recv(1)
        other = socks[1 - mine].fileno()
        watches[1 - mine].stop()
        os.dup2(silent.fileno(), other)
        watches.append(poller.watch(other, lambda: calls.append("successor")))

    watches = [
        poller.watch(socks[0].fileno(), lambda: replace_other(0)),
        poller.watch(socks[1].fileno(), lambda: replace_other(1)),
    ]
    await trio.testing.wait_all_tasks_blocked()
    assert calls == ["original"]
    for watch in watches:
        watch.stop()


async def test_a_descriptor_that_stays_readable_starves_no_timer_and_leaves_nothing_open(readable: Pair) -> None:
    poller = Poller()
    calls = []
    sock, _ = readable()
    before = set(os.listdir("/proc/self/fd"))
    for _ in range(2):
        calls.clear()
        watch = poller.watch(sock.fileno(), lambda: calls.append(1))
        while not calls:
            await trio.lowlevel.checkpoint()
        with trio.move_on_after(0.01):
            await watch.wait()
        await trio.testing.wait_all_tasks_blocked()
        assert set(os.listdir("/proc/self/fd")) <= before


async def test_a_paused_watch_is_silent_even_at_the_end_of_the_stream(
    readable: Pair, autojump_clock: trio.testing.MockClock
) -> None:
    sock, there = readable()
    received: list[bytes] = []

    def read() -> None:
        received.append(sock.recv(1))
        watch.pause()

    watch = Poller().watch(sock.fileno(), read)
    there.close()
    await trio.sleep(60)
    assert received == [b"x"]
    watch.resume()
    with trio.move_on_after(60):
        await watch.wait()
    assert received == [b"x", b""] and watch.is_stopped
