"""The messages with which a worker reports failed client operations, for the audit log (files/failures.py)."""

from raftmft.core.command import Path
from raftmft.wire.worker.lanes import CONTROL
from raftmft.wire.worker.message import Notification, WorkerRequest, message

UPLOAD = "upload"
DOWNLOAD = "download"
MKDIR = "mkdir"


@message("failure.report")
class OperationFailed(Notification):
    """Reports one failure. `operation` is UPLOAD, DOWNLOAD or the name of another operation, such as "rename"."""

    session: int
    operation: str
    path: Path
    reason: str
    """One of `REASONS` in core/audit/kinds.py."""
    detail: str
    size: int | None = None
    """For an upload, the size that the client had sent."""
    upload: int = 0


@message("failure.confirm", CONTROL)
class ConfirmFailures(WorkerRequest[None]):
    """The reply confirms that the node has read all earlier reports."""
