"""Declares the import of files."""

from __future__ import annotations

from raftmft.features.base import Feature
from raftmft.features.imports.api import ImportsApi
from raftmft.features.imports.writer import Writer
from raftmft.node.api.operations import Operation


class ImportsFeature(Feature):
    """A node keeps nothing between the requests of an import, so any node can continue one."""

    def operations(self) -> list[Operation]:
        node = self._node

        def may_log_content(is_encrypted: bool) -> bool:
            return (is_encrypted or not node.view.has_witness()) and node.view.can_store(node.space.takes)

        writer = Writer(self._machine, node.epoch, node.contents, node.inspector, may_log_content)
        return ImportsApi(self._machine, node.epoch, writer).operations()
