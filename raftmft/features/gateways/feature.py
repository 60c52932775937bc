"""Declares the gateways."""

from __future__ import annotations

from raftmft.core.command import CONFINED_LINKS
from raftmft.features.base import Feature, Node
from raftmft.features.gateways.api import GatewaysApi
from raftmft.features.gateways.health import GatewayHealth
from raftmft.features.gateways.links import GatewayLinks
from raftmft.node.api.operations import Operation
from raftmft.node.config.sections import Omission
from raftmft.node.runtime.tasks import Task


class GatewaysFeature(Feature):
    """Each member keeps its own links to the gateways, and reports what it sees."""

    omissions = (Omission("gateways", "gateways", "SELECT name FROM gateways",
                          "add them with raftmft gateway add, and enroll their hosts again", CONFINED_LINKS),)

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self.links = GatewayLinks(node)
        self._health = GatewayHealth(self._machine, lambda: self.links.states(), list)

    def tasks(self) -> list[Task]:
        return self.links.tasks()

    def operations(self) -> list[Operation]:
        node = self._node
        return GatewaysApi(node.state, node.epoch, node.vault, self._health).operations()
