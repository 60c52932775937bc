"""Runs the push process's code in this process, with a node that keeps its progress and can kill it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any

from raftmft.outbound.push import main
from raftmft.outbound.push_link import PushError, Task
from raftmft.outbound.remote.endpoint import Endpoint

PIECE_BYTES = 1 << 20


class Killed(BaseException):
    """The member has died, so only the progress that was committed remains."""


@dataclass
class Event:
    """The attempts at one push. `before_request` is called with each request of the process, and may raise Killed."""

    endpoint: Endpoint
    content: bytes = b"content"
    target: bytes = b"in/a.csv"
    overwrite: bool = False
    is_temporary: bool = True
    committed: str = ""
    before_request: Callable[[str], object] = lambda request: None
    position: int = 0
    _attempts: int = field(default=0, init=False)

    def push(self) -> None:
        """Each attempt is made by another member."""
        self._attempts += 1
        self.position = 0
        latest = self.committed
        replies = []

        def send(request: str, progress: str = "") -> None:
            nonlocal latest
            self.before_request(request)
            latest = progress or latest
            if request in ("save", "checkpoint"):
                self.committed = progress
            if request == "save":
                replies.append(b"")
            elif request == "rewind":
                self.position = 0
            elif request == "read":
                replies.append(self.content[self.position : self.position + PIECE_BYTES])
                self.position += len(replies[-1])

        task = Task(
            self.target.hex(),
            f".{self._attempts}.part" * self.is_temporary,
            ".old.part",
            self.overwrite,
            "scope",
            self.committed,
            600,
            rename_pauses_s=(0,),
        )
        node: Any = SimpleNamespace(send=send, receive=lambda: [replies.pop()])

        async def deliver() -> None:
            async with main.PushSession(node) as session:
                await session.deliver(self.endpoint, task, len(self.content))

        try:
            asyncio.run(deliver())
        except Exception as error:
            self.committed = "" if isinstance(error, PushError) and error.final else latest
            raise

    def kill_at(self, position: int) -> None:
        """Makes one attempt that dies when it asks for the content at this position."""

        def die(request: str) -> None:
            if request == "read" and self.position >= position:
                raise Killed

        self.before_request = die
        try:
            self.push()
        except Killed:
            self.before_request = lambda request: None
        else:
            raise AssertionError("the attempt was not killed")
