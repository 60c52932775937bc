"""Logs the long steps of the event loop of a node that has this directory on its PYTHONPATH.

Each line of DATA_DIR.steps has the CPU milliseconds of one step and the name of its task. This file imports nothing
from the checkout, because it is also loaded into released versions.
"""

from __future__ import annotations

import sys
import time
from functools import partial

SHORTEST_MS = 2


def _install(path: str) -> None:
    import trio

    class StepLog(trio.abc.Instrument):
        _began_s = 0.0

        def before_run(self) -> None:
            # A poller that sleeps in the loop's place makes one step of many batches, although it keeps nobody waiting.
            if idle_loop := getattr(sys.modules.get("raftmft.polling"), "_IdleLoop", None):
                idle_loop.wait_readable = lambda _: False

        def before_task_step(self, task: trio.lowlevel.Task) -> None:
            self._began_s = time.thread_time()

        def after_task_step(self, task: trio.lowlevel.Task) -> None:
            took_ms = 1000 * (time.thread_time() - self._began_s)
            if took_ms >= SHORTEST_MS:
                with open(path, "a") as log:
                    log.write(f"{took_ms:.1f} {task.name}\n")

    trio.run = partial(trio.run, instruments=[StepLog()])


if sys.orig_argv[-3:-1] == ["node", "--data-dir"]:
    _install(f"{sys.orig_argv[-1]}.steps")
