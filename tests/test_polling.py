"""The poller: callbacks for readable descriptors, hooks after each batch, and how a watch ends."""

from __future__ import annotations

import os
import socket
import threading
from collections.abc import Callable, Iterator

import pytest
import trio
import trio.testing

from raftmft.polling import Poller
from raftmft.wakeups import repeat
from tests.support.cluster.harness import wait_for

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


class Iterations(trio.abc.Instrument):
    """Counts the iterations of trio's loop."""

    count = 0

    def before_io_wait(self, timeout: float) -> None:
        self.count += 1


def test_messages_cost_no_iterations_of_a_loop_that_has_nothing_else_to_do(readable: Pair) -> None:
    here, there = readable()
    iterations = Iterations()
    seen_at: list[int] = []

    def echo() -> None:
        seen_at.append(iterations.count)
        here.send(here.recv(1))

    def converse() -> None:
        for _ in range(200):
            assert there.recv(1) == b"x"
            wait_for("the loop's thread to sleep", is_main_thread_asleep)
            there.send(b"x")

    async def main() -> None:
        watch = Poller().watch(here.fileno(), echo)
        await trio.to_thread.run_sync(converse)  # the result of a thread ends the poller's sleep
        watch.stop()

    trio.run(main, instruments=[iterations])
    assert len(seen_at) >= 200 and len(set(seen_at)) <= 5


def test_periodic_steps_cost_no_iterations_of_a_loop_that_has_nothing_else_to_do(readable: Pair) -> None:
    here, there = readable()
    iterations = Iterations()
    seen_at: list[int] = []

    def step() -> bool:
        seen_at.append(iterations.count)
        there.send(b"x")  # after a late beat, the next message puts the poller to sleep again
        return len(seen_at) == 40

    async def main() -> None:
        watch = Poller().watch(here.fileno(), lambda: here.recv(1))
        await repeat(0.01, step)
        watch.stop()

    trio.run(main, instruments=[iterations])
    assert len(set(seen_at)) <= 20


def test_a_periodic_step_may_stop_the_last_watch(readable: Pair) -> None:
    here, _ = readable()

    async def main() -> None:
        watch = Poller().watch(here.fileno(), lambda: here.recv(1))
        with trio.move_on_after(0.05):
            await repeat(0.01, watch.stop)
        assert watch.is_stopped

    trio.run(main)


def is_main_thread_asleep() -> bool:
    with open(f"/proc/self/task/{threading.main_thread().native_id}/stat") as stat:
        return stat.read().rpartition(")")[2].split()[0] == "S"


@pytest.mark.parametrize("cause", ["timer", "earlier timer", "event", "socket", "same iteration"])
def test_a_sleeping_poller_delays_no_task(readable: Pair, cause: str) -> None:
    here, there = readable()
    other, other_there = readable()
    other.recv(1)

    async def once() -> None:
        scope = trio.CancelScope()
        event = trio.Event()

        def read() -> None:
            here.recv(1)
            if cause == "earlier timer":
                scope.deadline = trio.current_time() + 0.002
            elif cause == "event":
                event.set()
            elif cause == "socket":
                other_there.send(b"x")

        watch = Poller().watch(here.fileno(), read)
        with scope:
            if cause == "timer":
                await trio.sleep(0.005)
            elif cause == "socket":
                await trio.lowlevel.wait_readable(other)
                other.recv(1)
            elif cause == "same iteration":
                for _ in range(5):
                    await trio.lowlevel.checkpoint()
            else:
                await event.wait()
        watch.stop()

    async def main() -> None:
        for _ in range(20):  # trio shuffles the tasks of an iteration
            await once()
            there.send(b"x")

    trio.run(main)
