"""Counts the work that trio's event loop does without yielding, which does not depend on the machine's speed."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Any

import trio


class StepMeter(trio.abc.Instrument):
    """`total` is all counted work, and `most` the largest part of it in one step of a task. Create it in a test."""

    def __init__(self) -> None:
        self.total = self.most = self._in_step = 0
        self._loop_thread = threading.get_ident()
        trio.lowlevel.add_instrument(self)

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self._in_step = 0

    def add(self, work: int = 1) -> None:
        """Counts work. That of other threads is added only to `total`."""
        self.total += work
        if threading.get_ident() == self._loop_thread:
            self._in_step += work
            self.most = max(self.most, self._in_step)

    def counting(self, function: Callable[..., Any], work: Callable[[Any], int] = lambda _: 1) -> Callable[..., Any]:
        """Wraps a function so that each call counts as `work(result)`."""

        def counted(*args: Any) -> Any:
            result = function(*args)
            self.add(work(result))
            return result

        return counted
