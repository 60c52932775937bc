"""The sync thread: the loop goes on beside a step, errors come back, nothing is left behind."""

from __future__ import annotations

import gc
import os
import signal
import threading
from collections.abc import Callable

import pytest
import trio

from raftmft.errors import RaftmftError
from raftmft.raft.syncing import SyncThread


async def wait(thread: SyncThread) -> None:
    await trio.lowlevel.wait_readable(thread.fileno())
    thread.finish()


async def run(thread: SyncThread, step: Callable[[], object]) -> None:
    thread.begin(step)
    await wait(thread)


async def test_the_event_loop_runs_while_a_step_blocks() -> None:
    thread = SyncThread()
    gate = threading.Event()
    turns = 0
    done = trio.Event()

    async def wait_for_it() -> None:
        await run(thread, lambda: gate.wait(60))
        done.set()

    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(wait_for_it)
            while turns < 100:
                await trio.lowlevel.checkpoint()
                turns += 1
            assert not done.is_set()
            gate.set()
            with trio.fail_after(60):
                await done.wait()
    finally:
        gate.set()
        thread.close()


async def test_a_cancelled_wait_can_be_resumed() -> None:
    thread = SyncThread()
    gate = threading.Event()
    try:
        with trio.move_on_after(0.001) as first:
            await run(thread, lambda: gate.wait(60))
        assert first.cancelled_caught
        gate.set()
        with trio.fail_after(60):
            await wait(thread)
    finally:
        gate.set()
        thread.close()


async def test_steps_run_in_one_separate_thread_and_their_errors_propagate() -> None:
    thread = SyncThread()
    ran = list[int]()

    def fails() -> None:
        ran.append(threading.get_ident())
        raise OSError(5, "the disk is gone")

    try:
        for _ in range(2):
            with pytest.raises(OSError, match="the disk is gone"):
                await run(thread, fails)
        await run(thread, lambda: ran.append(threading.get_ident()))
        assert len(ran) == 3 and set(ran) == {ran[0]} and ran[0] != threading.get_ident()
    finally:
        thread.close()


async def test_closing_ends_the_thread_and_frees_its_descriptors() -> None:
    gc.collect()  # else what earlier tests left open may be closed meanwhile
    files = set(os.listdir("/proc/self/fd"))
    threads = set(threading.enumerate())
    thread = SyncThread()
    assert len(os.listdir("/proc/self/fd")) == len(files) + 2
    await run(thread, lambda: None)
    thread.close()
    thread.close()
    assert set(os.listdir("/proc/self/fd")) == files
    assert set(threading.enumerate()) <= threads  # trio's idle threads end when they like


async def test_a_stuck_cancelled_step_does_not_block_close() -> None:
    thread = SyncThread()
    gate = threading.Event()
    with trio.move_on_after(0.01):
        await run(thread, lambda: gate.wait(60))
    thread.close()  # returns though the step is stuck
    assert thread._thread.is_alive()
    gate.set()


async def test_a_signal_in_the_thread_changes_nothing() -> None:
    before = signal.signal(signal.SIGUSR1, lambda *_: None)
    thread = SyncThread()
    try:
        for _ in range(20):
            assert thread._thread.ident is not None
            signal.pthread_kill(thread._thread.ident, signal.SIGUSR1)  # while it waits for a step
            with trio.fail_after(60):
                await run(thread, lambda: None)
    finally:
        thread.close()
        signal.signal(signal.SIGUSR1, before)


@pytest.mark.filterwarnings("ignore::pytest.PytestUnhandledThreadExceptionWarning")
async def test_a_dead_sync_thread_is_reported_as_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    thread = SyncThread()
    monkeypatch.setattr(os, "write", broken_for(thread._done, os.write))  # the thread cannot say that it is done
    thread.begin(lambda: None)
    thread._thread.join(60)
    with pytest.raises(RaftmftError, match="sync thread has died"):
        thread.check()
    thread.close()


def broken_for(bad: int, write: Callable[[int, bytes], int]) -> Callable[[int, bytes], int]:
    """os.write that fails for one descriptor."""

    def writes(fd: int, data: bytes) -> int:
        if fd == bad:
            raise OSError(5, "as if broken")
        return write(fd, data)

    return writes
