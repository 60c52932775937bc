"""Delivers the results of proposals and read barriers to their callers.

A result becomes known in the middle of a step of the replica. Its callback runs only after that step, so it sees a
consistent replica and may call the driver again, and its exceptions cannot be mistaken for a failure of Raft.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable
from typing import Any

import trio

from raftmft.errors import RaftmftError

logger = logging.getLogger(__name__)


class Callbacks:
    """The callbacks whose results are known, in the order in which they became known."""

    def __init__(self) -> None:
        self.due: deque[tuple[Callable[[Any], None], object]] = deque()
        """(callback, result), whose types differ from item to item. Each accepted proposal or read has at most one."""
        self.is_running = False

    def run(self) -> None:
        """Calls the callbacks that are due, and logs their exceptions. A nested call leaves them to the outer one."""
        if self.is_running:
            return
        self.is_running = True
        try:
            while self.due:
                done, result = self.due.popleft()
                try:
                    done(result)
                except Exception:
                    logger.exception("the callback of a command or a read failed")
        finally:
            self.is_running = False


class AwaitedResult[T]:
    """Lets one task wait for the result that is passed to `set`, which serves as a callback."""

    __slots__ = ("_result", "_task")

    def __init__(self) -> None:
        self._result: T | RaftmftError | None = None
        self._task: trio.lowlevel.Task | None = None

    def set(self, result: T | RaftmftError) -> None:
        """Stores the result and wakes the task, if it is waiting."""
        self._result = result
        if self._task is not None:
            trio.lowlevel.reschedule(self._task)
            self._task = None

    async def wait(self, withdraw: Callable[[], None]) -> T:
        """Returns the result, or raises it if it is an error. Calls `withdraw` if the task is cancelled first."""

        def abort(_: Callable[[], None]) -> trio.lowlevel.Abort:
            self._task = None
            withdraw()
            return trio.lowlevel.Abort.SUCCEEDED

        if self._result is None:
            self._task = trio.lowlevel.current_task()
            await trio.lowlevel.wait_task_rescheduled(abort)
        if isinstance(self._result, RaftmftError):
            raise self._result
        assert self._result is not None
        return self._result
