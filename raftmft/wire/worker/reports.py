"""The messages about *local opens*, which a worker answers without its node (worker/local_reads.py).

The worker writes `OpenedLocally` and the open's `ReadEnded` into its *report pipe*, as notification frames of the link.
The node reads the pipe in batches (node/services/local_opens.py). All other messages use the link.
"""

from typing import cast, get_args

import msgpack

from raftmft.core.command import Path
from raftmft.core.fs.commands import DeferredOpen
from raftmft.core.manifest import Manifest
from raftmft.wire.frames import FrameError, unpack
from raftmft.wire.worker.lanes import CONTROL
from raftmft.wire.worker.message import Notification, WorkerRequest, message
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
    label: str = ""
    time_ms: int = 0
    """See DeferredOpen."""
    position: int = 0
    """Where the open's record ends in the worker's journal, or 0 if it is not journaled."""


@message("report.collect")
class CollectReports(Notification):
    """Makes the node read the pipe before it handles later messages. `end` is a report that did not fit in the pipe."""

    end: ReadEnded | None = None


@message("report.id")
class RecordedId(WorkerRequest[int]):
    """Returns the ID by which the state machine knows a local open, once the open is recorded."""

    session: int
    open: int


@message("report.confirm", CONTROL)
class ConfirmReports(WorkerRequest[None]):
    """Allows or forbids local opens. The reply confirms that all opens that have read the state are in the pipe."""

    may_open: bool
    recorded: int = 0
    """The position up to which the worker's journal is committed."""


def encode_open(opened: DeferredOpen) -> bytes:
    """Returns the payload of an open's record in a journal."""
    return bytes(msgpack.packb(opened))


def decode_open(payload: bytes) -> DeferredOpen | None:
    """Returns the open in a journal's record, or None if the payload is malformed."""
    try:
        values = unpack(payload)
    except FrameError:
        return None
    if type(values) is not list or tuple(map(type, values)) != get_args(DeferredOpen):
        return None
    is_in_range = all(0 <= value < 1 << 63 for value in values if type(value) is int)
    return cast(DeferredOpen, tuple(values)) if is_in_range else None
