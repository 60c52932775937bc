"""Serves a node's busiest descriptors with plain callbacks, under one epoll descriptor.

A task that waits for a socket costs an iteration of trio's loop for each message, which is more than handling a small
message does. Here, one task waits for all watched descriptors. It calls the callbacks of those that are readable, which
is one *batch*, and then the hooks that finish the batch's work, such as one round of Raft for all of its messages.
While descriptors stay readable, it serves further batches for up to SLICE_S before trio's tasks and timers run again.
While trio has nothing else to do, the task does not return to the loop between batches at all. It sleeps in the loop's
place, and gives way as soon as a task, a timer or a descriptor of trio is due (`_IdleLoop`). The periodic steps
of wakeups.py need no task, so it calls them itself.

Every callback belongs to a `Watch`, and the task that waits for that watch receives the callback's exception. The
epoll descriptor and its task exist only while something is watched, so a poller is neither started nor closed, and it
keeps serving a component that finishes its work in a shielded scope.
"""

from __future__ import annotations

import select
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from time import monotonic
from typing import Any

import trio

from raftmft.wakeups import serve_beat

SLICE_S = 0.001
"""After this time, no further batch begins until trio's loop has run."""
MAX_BATCH = 64
"""The maximum number of descriptors in a batch. The kernel reports the others first in the next one."""
MAX_SLEEP_S = 3600.0
"""The longest sleep in the place of trio's loop, for when no timer is set."""

Callback = Callable[[], object]


class Poller:
    """Calls back when descriptors are readable. Callbacks must not block, and should do a bounded amount of work."""

    def __init__(self) -> None:
        self._epoll: select.epoll | None = None
        self._watches: dict[int, Watch] = {}
        self._hooks: dict[Watch, Callback] = {}
        self._deferred: list[tuple[Watch, Callback]] | None = None  # a list during a batch and its hooks
        self.in_batch = False
        """Whether the caller runs in an `on_readable` callback, so that every `after_batch` hook is about to run."""

    def watch(self, fd: int, on_readable: Callback, *, after_batch: Callback | None = None) -> Watch:
        """Calls `on_readable` in each batch in which `fd` has data, has reached its end, or has failed.

        `after_batch` is called after every batch, whichever descriptors were in it. The caller must await the result's
        `wait`, and stop the watch before it closes `fd`. Raises trio.BusyResourceError if `fd` is already watched.
        """
        if fd in self._watches:
            raise trio.BusyResourceError("this descriptor is already watched")
        epoll = self._epoll or select.epoll()
        epoll.register(fd, select.EPOLLIN)
        if self._epoll is None:
            self._epoll = epoll
            trio.lowlevel.spawn_system_task(self._run, epoll)
        watch = self._watches[fd] = Watch(self, epoll, fd, on_readable)
        if after_batch is not None:
            self._hooks = {**self._hooks, watch: after_batch}  # a copy, because a hook may add or stop a watch
        return watch

    def _forget(self, watch: Watch) -> None:
        del self._watches[watch.fd]
        self._hooks = {other: hook for other, hook in self._hooks.items() if other is not watch}
        if not self._watches and self._epoll is not None:
            trio.lowlevel.notify_closing(self._epoll)
            self._epoll.close()
            self._epoll = None

    async def _run(self, epoll: select.epoll) -> None:
        if epoll.closed:
            return
        fd = epoll.fileno()
        idle_loop = _IdleLoop(epoll)
        while self._epoll is epoll:
            try:
                await trio.lowlevel.wait_readable(fd)
            except trio.ClosedResourceError:
                return
            slice_ends_at = monotonic() + SLICE_S
            while self._epoll is epoll and (events := epoll.poll(0, MAX_BATCH)):
                self._serve_batch(events)
                if self._epoll is epoll and idle_loop.wait_readable():
                    slice_ends_at = monotonic() + SLICE_S
                elif monotonic() >= slice_ends_at:
                    break

    def _serve_batch(self, events: list[tuple[int, int]]) -> None:
        # The watches are looked up first, because a callback may close a descriptor and reuse its number.
        ready = [self._watches[fd] for fd, _ in events]
        deferred = self._deferred = []
        self.in_batch = True
        for watch in ready:
            if watch.is_reading:
                try:
                    watch.on_readable()
                except Exception as error:
                    watch.stop(error)
        self.in_batch = False
        for steps in (self._hooks.items(), deferred):
            for watch, step in steps:
                if not watch.is_stopped:
                    try:
                        step()
                    except Exception as error:
                        watch.stop(error)
            self._deferred = None


class _RunQueue(deque[trio.lowlevel.Task]):
    """trio's queue of runnable tasks. The loop empties it before it steps them, which hides those that still wait."""

    has_stepped_one = False
    """Whether the current iteration of the loop consists of a single task."""

    def clear(self) -> None:
        self.has_stepped_one = len(self) == 1
        super().clear()


class _IdleLoop:
    """Lets the task that creates it wait for `epoll` without an iteration of trio's loop, if the loop would only sleep.

    trio has no public interface for this. With a version that lacks the private attributes, the task always waits in
    trio, which only costs more.
    """

    def __init__(self, epoll: select.epoll) -> None:
        self._epoll = epoll
        fd = epoll.fileno()
        self._only_fd = [(fd, select.POLLIN)]
        self._poll = select.poll()
        self._poll.register(fd, select.POLLIN)
        self._queue = _RunQueue()
        with suppress(AttributeError):
            runner: Any = trio.lowlevel.current_task()._runner
            self._poll.register(runner.io_manager._epoll, select.POLLIN)  # also signals and the results of threads
            self._next_deadline = runner.deadlines.next_deadline
            self._sleep_time = runner.clock.deadline_to_sleep_time
            self._idle_waiters = runner.waiting_for_idle
            if not hasattr(runner.clock, "autojump_threshold"):  # a mock clock jumps only while the loop itself sleeps
                if type(runner.runq) is deque:
                    runner.runq = _RunQueue(runner.runq)
                if isinstance(runner.runq, _RunQueue):
                    self._queue = runner.runq

    def wait_readable(self) -> bool:
        """Blocks until `epoll` is readable and returns True, or returns False as soon as trio has anything to do."""
        queue = self._queue
        while not queue and queue.has_stepped_one and not self._idle_waiters and not self._epoll.closed:
            deadline = self._next_deadline()
            timeout_s = self._sleep_time(deadline)
            if timeout_s <= 0:
                return False
            if events := self._poll.poll(1000 * min(timeout_s, MAX_SLEEP_S)):
                return events == self._only_fd
            if not serve_beat(deadline):
                return False
        return False


class Watch:
    """The registration of one descriptor with a Poller."""

    def __init__(self, poller: Poller, epoll: select.epoll, fd: int, on_readable: Callback) -> None:
        self._poller = poller
        self._epoll = epoll
        self.fd = fd
        self.on_readable = on_readable
        self.is_reading = True
        self.is_stopped = False
        self._stopped = trio.Event()
        self._error: Exception | None = None

    async def wait(self) -> None:
        """Waits until the watch is stopped, and raises the error that stopped it, if any. Cancellation stops it."""
        try:
            await self._stopped.wait()
        except trio.Cancelled:
            self.stop()
            if self._error is None:
                raise
        if self._error is not None:
            raise self._error

    def stop(self, error: Exception | None = None) -> None:
        """Ends all callbacks at once, even within a batch. `wait` raises the last `error` that was given."""
        self._error = error or self._error
        if not self.is_stopped:
            self.pause()
            self.is_stopped = True
            self._poller._forget(self)
            self._stopped.set()

    def pause(self) -> None:
        """Suspends `on_readable` until `resume`. The end of the stream is not reported meanwhile either."""
        if self.is_reading:
            self.is_reading = False
            with suppress(OSError):  # closing a descriptor also unregisters it
                self._epoll.unregister(self.fd)

    def resume(self) -> None:
        """Undoes `pause`, unless the watch is stopped."""
        if not self.is_reading and not self.is_stopped:
            self._epoll.register(self.fd, select.EPOLLIN)
            self.is_reading = True

    def defer(self, step: Callback) -> bool:
        """Calls `step` once after the current batch and its hooks. Outside a batch, does nothing and returns False."""
        deferred = self._poller._deferred
        if deferred is None:
            return False
        deferred.append((self, step))
        return True
