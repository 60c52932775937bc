"""What the file layer needs from the connection to its node. worker/link.py implements it."""

from __future__ import annotations

from typing import Protocol

from raftmft.wire.link import Order
from raftmft.wire.worker.message import Notification, WorkerRequest


class NodeLink(Protocol):
    """Sends messages to the node that started this worker."""

    async def request[Reply](
        self, message: WorkerRequest[Reply], operation_id: str = "", order: Order | None = None
    ) -> Reply:
        """Returns the node's reply. Raises Refused, NoQuorum, OutcomeUnknown or RaftmftError.

        `operation_id` names the client's operation in the node's log (operation_ids.py). For `order`, see overlap.py.
        """

    def notify(self, message: Notification) -> None:
        """Sends a message that has no reply. It is lost if the node is gone."""
