"""What the file layer needs from the connection to its node. worker/link.py implements it."""

from __future__ import annotations

from typing import Any, Protocol


class NodeLink(Protocol):
    """Sends messages to the node that started this worker."""

    async def request(self, op: str, args: dict[str, Any]) -> Any:
        """Returns the node's reply. Raises Refused, NoQuorum, OutcomeUnknown or RaftmftError."""

    def notify(self, op: str, args: dict[str, Any]) -> None:
        """Sends a message that has no reply. It is lost if the node is gone."""
