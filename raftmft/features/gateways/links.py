"""This member's links to the gateways."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from raftmft.features.base import Node
from raftmft.node.runtime.tasks import Task


@dataclass(frozen=True, slots=True)
class Report:
    """What a gateway says about itself. `members` has the names of its members, and `ports` is by protocol."""

    version: str
    members: tuple[str, ...]
    connections: int
    refused: int
    ports: dict[str, int]


@dataclass(frozen=True, slots=True)
class LinkState:
    """The state of a link. `since_ms` is when `is_connected` last changed."""

    is_connected: bool
    error: str
    since_ms: int
    report: Report | None


class GatewayLinks:
    """Dials the gateways."""

    def __init__(self, node: Node) -> None:
        self._node = node

    def tasks(self) -> list[Task]:
        """Returns the background tasks."""
        return []

    def states(self) -> Mapping[str, LinkState]:
        """Returns the state of each link, by the gateway's name."""
        return {}
