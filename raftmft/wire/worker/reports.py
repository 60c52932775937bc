"""The messages about *local opens*, which a worker answers without its node (worker/local_reads.py).

The worker writes `OpenedLocally` and the open's `ReadEnded` into its *report pipe*, as notification frames of the link.
The node reads the pipe in batches (node/services/local_opens.py). All other messages use the link.
"""

from __future__ import annotations

from raftmft.core.command import Path
from raftmft.core.manifest import Manifest
from raftmft.wire.worker.message import Notification, Request, message
from raftmft.wire.worker.reads import ReadEnded

FIRST_LOCAL_OPEN = 1 << 62
"""A worker numbers its local opens from here. The IDs of the state machine are smaller."""


@message("report.open")
class OpenedLocally(Notification):
    """Reports an open before the client gets its reply."""

    session: int
    open: int
    path: Path
    """The path as it was requested."""
    resolved: str
    """The path as the audit log records it."""
    file: int
    version: int
    content: Manifest
    digest: str
    at: int
    """The Raft index of the state that was read."""
    operation_id: str
    took_s: float


@message("report.collect")
class CollectReports(Notification):
    """Makes the node read the pipe before it handles later messages. `end` is a report that did not fit in the pipe."""

    end: ReadEnded | None = None


@message("report.id")
class RecordedId(Request[int]):
    """Returns the ID by which the state machine knows a local open, once the open is recorded."""

    session: int
    open: int


@message("report.confirm")
class ConfirmReports(Request[None]):
    """Allows or forbids local opens. The reply confirms that all opens that have read the state are in the pipe."""

    may_open: bool
