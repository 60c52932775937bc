"""Holds back the replies to WRITEs until their upload's checkpoint is recent enough (files/write/checkpoint.py).

The engine continues to serve WRITEs meanwhile, so the requests that a client has sent ahead keep the disks and the
network busy. Replies keep their order. Any other request waits until no reply is held.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable

from raftmft.files.errors import FILE_ERRORS
from raftmft.protocols.ssh.sftp import packets as p
from raftmft.protocols.ssh.sftp import status
from raftmft.protocols.ssh.sftp.operations import Buffers, StoredWrite

MAX_HELD = 1024


class HeldReplies:
    """The held replies of one channel. Each is passed to `send` in its turn."""

    def __init__(self, send: Callable[[Buffers], None]) -> None:
        self._send = send
        self._replies: deque[Buffers | StoredWrite] = deque()
        self.task: asyncio.Task[None] | None = None
        """Sends the replies. It is None while none is held."""

    def allows(self, request: p.Request) -> bool:
        """Returns whether this request may be served although replies are held."""
        return type(request) is p.Write and len(self._replies) < MAX_HELD

    def add(self, reply: Buffers | StoredWrite) -> None:
        """Holds a reply behind the others."""
        self._replies.append(reply)
        if self.task is None:
            self.task = asyncio.get_running_loop().create_task(self._release())

    async def wait(self) -> None:
        """Waits until no reply is held. That happens promptly if the upload fails or the channel is lost."""
        if self.task is not None:
            await self.task

    async def _release(self) -> None:
        while self._replies:
            reply = self._replies.popleft()
            self._send(await outcome_of(reply) if isinstance(reply, StoredWrite) else reply)
        self.task = None


async def outcome_of(write: StoredWrite) -> Buffers:
    """Returns the reply to a WRITE once it may be sent."""
    try:
        await write.until_acknowledgeable()
    except FILE_ERRORS as error:
        return [p.status_reply(write.id, *status.status_of(error))]
    return [p.ok_reply(write.id)]
