"""Virtual time for code that runs under trio. A file that imports `virtual_time` has it in all its tests.

The clock jumps whenever all tasks wait. It would also jump while they wait for a thread, so the work of threads is done
in the loop. Tasks are scheduled in the same order in every run.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from random import Random
from typing import Any

import pytest
import trio
import trio.testing

from raftmft.raft import driver, patches


class InlineSyncs:
    """A SyncThread without a thread: a step runs when its end is handled."""

    def __init__(self) -> None:
        self._done = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        self._steps: list[Callable[[], object]] = []

    def begin(self, step: Callable[[], object]) -> None:
        self._steps.append(step)
        os.eventfd_write(self._done, 1)

    def fileno(self) -> int:
        return self._done

    def finish(self) -> None:
        os.eventfd_read(self._done)
        self._steps.pop()()

    def check(self) -> None: ...

    def close(self) -> None:
        os.close(self._done)


async def _run_inline(work: Callable[..., Any], *args: Any, **_: Any) -> Any:
    await trio.lowlevel.checkpoint()
    return work(*args)


@pytest.fixture(autouse=True)
def virtual_time(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Trio and Raft share one clock, which starts at 1000 s since Raft takes 0 for a time long past."""
    clock = trio.testing.MockClock(autojump_threshold=0)
    clock.jump(1000)
    monkeypatch.setattr("trio._core._run.SystemClock", lambda: clock)
    monkeypatch.setattr("trio._core._run._ALLOW_DETERMINISTIC_SCHEDULING", True)
    monkeypatch.setattr("trio._core._run._r", Random(0))
    monkeypatch.setattr(trio.to_thread, "run_sync", _run_inline)
    monkeypatch.setattr(driver, "SyncThread", InlineSyncs)
    with patches.use_clock(clock.current_time):
        yield
