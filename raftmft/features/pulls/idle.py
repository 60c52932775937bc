"""Keeps the fetch processes of polls that found nothing to do, for the next poll through the same connection.

A new fork spends more than half of a poll on copying the memory pages that it touches. A process is reused only with
the same server and credentials, so it learns nothing new. It has logged out, and the next poll logs in again.
"""

from __future__ import annotations

import socket
from contextlib import suppress
from dataclasses import dataclass, replace

import trio

from raftmft.node.runtime import children
from raftmft.node.runtime.tasks import note_run
from raftmft.outbound.remote.endpoint import Endpoint
from raftmft.wakeups import beat

MAX_IDLE = 16
"""Each idle process has about 12 MiB of its own."""
MAX_IDLE_S = 6 * 60.0
EXPIRE_EVERY_S = 30.0
MAX_POLLS = 100
"""A process that has made more polls is replaced to return its memory."""
MAX_ENTRIES = 10_000
"""A process that has listed more entries in one call is replaced too."""
MAX_CHECK_S = 2.0


@dataclass(slots=True)
class FetchProcess:
    """`for_worker` is the other end of the process's stream, until a worker has it."""

    child: children.Child
    for_worker: socket.socket | None
    endpoint: Endpoint
    is_reusable: bool = True
    polls: int = 0
    idle_since_s: float = 0.0

    async def aclose(self) -> None:
        """Kills the process, also in a cancelled task."""
        if self.for_worker is not None:
            self.for_worker.close()
        await self.child.aclose()


class IdleProcesses:
    """The idle processes of one node. `run` must be running."""

    def __init__(self) -> None:
        self._idle: list[FetchProcess] = []

    def keep(self, process: FetchProcess) -> bool:
        """Takes a process that has logged out. If it returns False, the caller must close the process."""
        process.polls += 1
        if not process.is_reusable or process.polls >= MAX_POLLS or len(self._idle) >= MAX_IDLE:
            return False
        process.idle_since_s = trio.current_time()
        self._idle.append(process)
        return True

    async def take(self, endpoint: Endpoint) -> FetchProcess | None:
        """Returns a responsive process that has served this connection. The server's addresses may have changed."""
        process = next(
            (one for one in self._idle if replace(one.endpoint, addresses=endpoint.addresses) == endpoint), None
        )
        if process is None:
            return None
        self._idle.remove(process)
        is_responsive = False
        try:
            with trio.move_on_after(MAX_CHECK_S), suppress(children.ChildFailed):
                is_responsive = await process.child.ask("check") == ["return", None]
        finally:
            if not is_responsive:
                await process.aclose()
        process.endpoint = endpoint
        return process if is_responsive else None

    async def run(self) -> None:
        """Ends the processes that have been idle for MAX_IDLE_S, and all of them when it is cancelled."""
        try:
            while True:
                await beat(EXPIRE_EVERY_S)
                while self._idle and trio.current_time() - self._idle[0].idle_since_s >= MAX_IDLE_S:
                    await self._idle.pop(0).aclose()
                note_run()
        finally:
            while self._idle:
                await self._idle.pop().aclose()
