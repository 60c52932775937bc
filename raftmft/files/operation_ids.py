"""Operation ids, which trace a client's request from the worker to a Raft index in the node's log.

Each request that waits for the node gets an id that is practically unique in this node's logs: a random tag for the
channel, and a counter. The id is current while the request is served, including in the tasks that it starts.
"""

from __future__ import annotations

import secrets
from contextvars import ContextVar

_PRESENT: ContextVar[str] = ContextVar("raftmft_operation", default="")


def present() -> str:
    """Returns the id of the operation that is being served, or "" if there is none."""
    return _PRESENT.get()


class OperationIds:
    """The ids of one channel's operations, such as "7f3a91.12"."""

    def __init__(self) -> None:
        self._tag = secrets.token_hex(3)
        self._count = 0

    def begin(self) -> None:
        """Makes a new id the current one for this task."""
        self._count += 1
        _PRESENT.set(f"{self._tag}.{self._count}")

    def end(self) -> None:
        """Clears the current id, because the task's further work belongs to no client operation."""
        _PRESENT.set("")
