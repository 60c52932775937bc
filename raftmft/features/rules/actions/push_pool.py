"""Keeps a push process, and with it its login, for the next file that goes to the same destination.

Only a process that has delivered its file is kept. Its key covers everything that the login depended on, so after any
change it is replaced, or expires. Both time limits exist because some partners process files only at logout.
"""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field
from weakref import WeakValueDictionary

import trio

from raftmft.node.runtime import children

MAX_IDLE_PROCESSES = 32
"""The most sessions that a member keeps open for further pushes. Each has its own process."""
MAX_IDLE_S = 2.0
MAX_AGE_S = 15 * 60.0
MAX_FIRST_ANSWER_S = 3.0
"""A kept connection that is silent for this long is replaced. On a slow server, that costs only a login."""
MAX_LOGOUT_S = 2.0


@dataclass(frozen=True, slots=True, eq=False)
class Pusher:
    """A push process that logs in to `account` with the settings that `key` identifies."""

    account: str
    key: str
    child: children.Child
    started_s: float = field(default_factory=trio.current_time)

    async def log_out(self) -> None:
        """Ends the session of an idle process properly, and then the process. It works in a cancelled task."""
        async with self.child:
            with trio.move_on_after(MAX_LOGOUT_S, shield=True), suppress(children.ChildFailed):
                await self.child.ask()


@dataclass
class Reconnection:
    """Sessions that break together log in again one at a time, and share the error and Fault of a login that fails."""

    lock: trio.Lock = field(default_factory=trio.Lock)
    failure: tuple[str, str] = ("", "")
    failed_s: float = -math.inf


@dataclass(slots=True)
class PushPool:
    """The idle push processes of a node. They end at the latest with the event loop."""

    max_idle: int
    idle_s: float
    age_s: float
    first_answer_s: float
    reconnections: WeakValueDictionary[str, Reconnection] = field(default_factory=WeakValueDictionary)
    """By key, while a push uses a kept process."""
    _idle: dict[Pusher, trio.Event] = field(default_factory=dict)
    """Each event is set when its process is taken."""

    def take(self, account: str) -> Pusher | None:
        """Removes and returns the process that was used last, so that surplus ones expire."""
        if pusher := next((one for one in reversed(self._idle) if one.account == account), None):
            self._idle.pop(pusher).set()
        return pusher

    async def release(self, pusher: Pusher) -> None:
        """Keeps a process that has delivered its file, or ends it. It raises nothing, even in a cancelled task."""
        if len(self._idle) >= self.max_idle or trio.current_time() >= pusher.started_s + self.age_s:
            return await pusher.log_out()
        self._idle[pusher] = trio.Event()
        trio.lowlevel.spawn_system_task(self._expire, pusher, self._idle[pusher])

    @asynccontextmanager
    async def borrowed(self, account: str, module: str, imports: Sequence[str]) -> AsyncIterator[children.Child]:
        """Provides a kept or a new process that has no lasting login. An exception kills it."""
        pusher = self.take(account) or Pusher(account, "", await children.fork("push", module, imports))
        async with AsyncExitStack() as unless_released:
            unless_released.push_async_exit(pusher.child)
            yield pusher.child
            unless_released.pop_all()
        await self.release(pusher)

    async def _expire(self, pusher: Pusher, taken: trio.Event) -> None:
        try:
            with trio.move_on_after(self.idle_s):
                await taken.wait()
        finally:
            if not taken.is_set():
                del self._idle[pusher]
                await pusher.log_out()


_POOL = trio.lowlevel.RunVar[PushPool | None]("push pool", None)


def current() -> PushPool:
    """Returns this node's pool."""
    if (pool := _POOL.get()) is None:
        _POOL.set(pool := PushPool(MAX_IDLE_PROCESSES, MAX_IDLE_S, MAX_AGE_S, MAX_FIRST_ANSWER_S))
    return pool
