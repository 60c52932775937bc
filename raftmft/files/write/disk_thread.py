"""A thread that runs blocking calls for the event loop, one after the other.

`run_in_executor` needs two futures, a lock and several conditions for each call. An upload makes such a call for each
chunk on each member, where they would add about a twentieth to its CPU time.
"""

from __future__ import annotations

import asyncio
import threading
import weakref
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from typing import Any, TypeVar

T = TypeVar("T")


class DiskThread:
    """Runs calls in the order of their arrival. The callers limit their number. The thread ends with this object."""

    def __init__(self, name: str) -> None:
        self._calls: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        threading.Thread(target=_serve, args=(self._calls,), name=name, daemon=True).start()
        weakref.finalize(self, self._calls.put, None)

    def run(self, function: Callable[..., T], *args: object) -> asyncio.Future[T]:
        """Returns the future result of the call. Cancelling the future drops the call only if it has not begun."""
        result: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._calls.put(partial(_call, result, function, args))
        return result


def _serve(calls: SimpleQueue[Callable[[], None] | None]) -> None:
    for call in iter(calls.get, None):
        call()
        del call  # its arguments must not stay in memory while the thread is idle


def _call(result: asyncio.Future[Any], function: Callable[..., object], args: tuple[object, ...]) -> None:
    if result.cancelled():
        return
    try:
        settle = partial(result.set_result, function(*args))
    except Exception as error:
        settle = partial(result.set_exception, error)
    with suppress(RuntimeError):  # the event loop has been closed
        result.get_loop().call_soon_threadsafe(lambda: result.cancelled() or settle())
