"""What all routes of the HTTPS port share."""

from __future__ import annotations

from raftmft.protocols.host import Host
from raftmft.protocols.https.access import Access
from raftmft.wire.worker.message import WorkerRequest


class Site:
    """The worker, and the logins of its HTTPS clients."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.access = Access(host)

    async def ask[Reply](self, message: WorkerRequest[Reply]) -> Reply:
        """Returns the node's reply. Raises Refused or another RaftmftError."""
        return await self.host.ask(message)
