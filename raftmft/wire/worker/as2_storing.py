"""The requests that store a verified AS2 message (core/as2/arrivals.py)."""

from raftmft.core.as2.commands import Arrival
from raftmft.core.command import Proof
from raftmft.core.manifest import Manifest
from raftmft.immutable import unchanging
from raftmft.wire.worker.lanes import UPLOADS
from raftmft.wire.worker.message import WorkerRequest, message


@unchanging
class StoragePlan:
    """Whether the payload may be part of the log entry, and whether the signed body is kept as evidence."""

    is_inline: bool
    keeps_body: bool


@unchanging
class StoredContent:
    """Content whose chunks are durable under the number `staged`, or else whose only chunk is `inline`."""

    manifest: Manifest
    digest: str
    staged: int = 0
    inline: bytes = b""


@message("as2.plan")
class PlanMessage(WorkerRequest[StoragePlan]):
    """Refuses a message that is known or could not be stored. It relies on the read barrier of the session's pool."""

    session: int
    arrival: Arrival
    size_bytes: int


@message("as2.store", UPLOADS)
class StoreMessage(WorkerRequest[None]):
    """Has the payload inspected if necessary, and commits As2Receive."""

    session: int
    arrival: Arrival
    payload: StoredContent
    body: StoredContent | None
    keeps_body: bool
    mdn: Proof | None


@message("as2.repeat")
class RepeatMessage(WorkerRequest[None]):
    """Commits As2Repeat."""

    session: int
    arrival: Arrival
    digest: str
    mdn: Proof | None
