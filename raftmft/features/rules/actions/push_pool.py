"""Keeps a push process, and with it its login, for the next file that goes to the same destination.

Only a process that has delivered its file is kept. Its key covers everything that the login depended on, so after any
change it is replaced, or expires. Both time limits exist because some partners process files only at logout.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Any
from weakref import WeakValueDictionary

import trio

from raftmft.errors import RaftmftError
from raftmft.node.runtime import children
from raftmft.outbound.push_link import MAX_CLEANUP_S, PushProgress, parsed_progress, progress_text

MAX_IDLE_PROCESSES = 32
"""The most sessions that a member keeps open for further pushes. Each has its own process."""
MAX_IDLE_S = 2.0
MAX_AGE_S = 15 * 60.0
MAX_FIRST_ANSWER_S = 3.0
"""A kept connection that is silent for this long is replaced. On a slow server, that costs only a login."""
MIN_BYTES_PER_S = 32 << 10
"""The first answer may also have to wait for the files that are written ahead."""
MAX_LOGOUT_S = 2.0
MAX_SESSION_WAIT_S = 30.0
MAX_AHEAD_S = 60.0
"""A file that was written ahead and is not used in this time may never be, so a logout removes it."""
AHEAD_PAUSE_S = 5 * 60.0
"""How long an account gets one file at a time after working ahead has failed, or was in vain twice."""


@dataclass(frozen=True, slots=True)
class QueuedFile:
    """A file for which a process works ahead (push_ahead.py). `target` is in hex, and `size` is what it was sent."""

    target: str
    size: int
    save_progress: Callable[[str], Awaitable[None]]
    since_s: float = field(default_factory=trio.current_time)


@dataclass(frozen=True, slots=True, eq=False)
class Pusher:
    """A push process that logs in to `account` with the settings that `key` identifies."""

    account: str
    key: str
    child: children.Child
    started_s: float = field(default_factory=trio.current_time)
    ahead: dict[str, QueuedFile] = field(default_factory=dict)
    """By scope, in the order of their queue."""

    @property
    def bytes_ahead(self) -> int:
        """The size of the files that it was sent ahead."""
        return sum(file.size for file in self.ahead.values())

    async def log_out(self) -> None:
        """Ends the session properly, and then the process. It works in a cancelled task."""
        limit_s = MAX_LOGOUT_S
        if self.ahead:
            limit_s += MAX_CLEANUP_S
            current().note_unused_files(self.account)
        async with self.child:
            with trio.move_on_after(limit_s, shield=True), suppress(children.ChildFailed):
                await self.child.send()
                while True:  # until it exits
                    await self.receive()
        if self.ahead:
            current().note_extra_sessions(self.account, False)

    async def receive(self) -> list[Any]:
        """Returns the process's next message that is not about the files ahead. Raises ChildFailed."""
        while True:
            match message := await self.child.receive():
                case ["not ahead"]:
                    current().pause_working_ahead(self.account)
                case ["collected", text]:
                    await self._save_collected(parsed_progress(text))
                case _:
                    return message

    async def _save_collected(self, progress: PushProgress) -> None:
        for scope, file in self.ahead.items():
            if scope in progress.temporary:
                with suppress(RaftmftError):
                    await file.save_progress(progress_text(scope, progress))

    async def abort(self) -> None:
        """Ends a process in the middle of an order. It may first remove the files that it has written ahead."""
        await (self.log_out() if self.ahead else self.child.aclose())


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
    running: Counter[str] = field(default_factory=Counter)
    """The number of pushes in progress, by account."""
    _works_ahead_from_s: dict[str, float] = field(default_factory=dict)
    _unused_files_s: dict[str, float] = field(default_factory=dict)
    _extra_sessions_closed: dict[str, trio.Event] = field(default_factory=dict)
    _idle: dict[Pusher, trio.Event] = field(default_factory=dict)
    """Each event is set when its process is taken."""

    def take(self, account: str, scope: str = "") -> Pusher | None:
        """Removes and returns the process that has worked ahead for this push, or else preferably one that has not
        worked for another. Among equals, it is the one that was used last, so that surplus ones expire.
        """
        idle = (one for one in reversed(self._idle) if one.account == account)
        if pusher := max(idle, key=lambda one: (scope in one.ahead, not one.ahead), default=None):
            self._idle.pop(pusher).set()
        return pusher

    async def release(self, pusher: Pusher) -> None:
        """Keeps a process that has delivered its file, or ends it. It raises nothing, even in a cancelled task."""
        now_s = trio.current_time()
        has_unused_file = any(now_s >= file.since_s + MAX_AHEAD_S for file in pusher.ahead.values())
        if len(self._idle) >= self.max_idle or now_s >= pusher.started_s + self.age_s or has_unused_file:
            return await pusher.log_out()
        self._idle[pusher] = trio.Event()
        trio.lowlevel.spawn_system_task(self._expire, pusher, self._idle[pusher])

    def may_work_ahead(self, account: str) -> bool:
        """Whether no pause applies."""
        return trio.current_time() >= self._works_ahead_from_s.get(account, -math.inf)

    def pause_working_ahead(self, account: str) -> None:
        """See AHEAD_PAUSE_S."""
        self._works_ahead_from_s[account] = trio.current_time() + AHEAD_PAUSE_S

    def note_unused_files(self, account: str) -> None:
        """One such logout may be due to a pause. Another suggests a slow rule, or a server that drops the session."""
        now_s = trio.current_time()
        if now_s < self._unused_files_s.get(account, -math.inf) + AHEAD_PAUSE_S:
            self.pause_working_ahead(account)
        self._unused_files_s[account] = now_s

    def note_extra_sessions(self, account: str, are_open: bool) -> None:
        """Records whether a process has logged in more than once to write ahead."""
        if are_open:
            self._extra_sessions_closed.setdefault(account, trio.Event())
        elif account in self._extra_sessions_closed:
            self._extra_sessions_closed.pop(account).set()

    async def wait_for_extra_sessions(self, account: str) -> None:
        """Precedes a login, which they could make exceed the server's limit. They end once a second push is running."""
        if account in self._extra_sessions_closed:
            with trio.move_on_after(MAX_SESSION_WAIT_S):
                await self._extra_sessions_closed[account].wait()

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
