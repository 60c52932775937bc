"""A thread that runs blocking calls for the event loop, one after the other, and returns their results in batches.

A process that is woken for one chunk spends more time on refilling the CPU's caches than on its work. While further
calls are queued, the thread therefore collects their results. The chunks of a fast upload are then reported to the
node, ordered and sent in batches too. The result of a call that nothing follows is returned immediately.
"""

from __future__ import annotations

import asyncio
import threading
import weakref
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from queue import SimpleQueue
from typing import Any

MAX_BATCH_CALLS = 4
"""Half of the chunks that an upload may have in progress, so that one batch travels while the next is appended."""


@dataclass(slots=True)
class _Call:
    future: asyncio.Future[Any]
    function: Callable[..., object]
    args: tuple[object, ...]
    value: object = None
    error: Exception | None = None


class DiskThread:
    """Runs calls in the order of their arrival. The callers limit their number. The thread ends with this object."""

    def __init__(self, name: str) -> None:
        self._calls: SimpleQueue[_Call | None] = SimpleQueue()
        threading.Thread(target=_serve, args=(self._calls,), name=name, daemon=True).start()
        weakref.finalize(self, self._calls.put, None)

    def run[T](self, function: Callable[..., T], *args: object) -> asyncio.Future[T]:
        """Returns the future result of the call. Cancelling the future drops the call only if it has not begun."""
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._calls.put(_Call(future, function, args))
        return future


def _serve(calls: SimpleQueue[_Call | None]) -> None:
    while _serve_batch(calls):  # an idle thread must not refer to the chunks of the last batch
        pass


def _serve_batch(calls: SimpleQueue[_Call | None]) -> bool:
    """Waits for a call, and runs it and those that follow directly. Returns False if the thread is to end."""
    batch = []
    while (call := calls.get()) is not None:
        try:
            if not call.future.cancelled():
                call.value = call.function(*call.args)
        except Exception as error:
            call.error = error
        batch.append(call)
        if calls.empty() or len(batch) == MAX_BATCH_CALLS:
            break
    if batch:
        with suppress(RuntimeError):  # the event loop has been closed
            batch[0].future.get_loop().call_soon_threadsafe(_deliver, batch)
    return call is not None


def _deliver(batch: list[_Call]) -> None:
    for call in batch:
        if call.future.cancelled():
            continue
        if call.error is None:
            call.future.set_result(call.value)
        else:
            call.future.set_exception(call.error)
