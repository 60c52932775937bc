"""Declares the import of files."""

from __future__ import annotations

from raftmft.features.base import Feature
from raftmft.features.imports.api import ImportsApi
from raftmft.features.imports.writer import ImportWriter
from raftmft.node.api.operations import ApiOperation


class ImportsFeature(Feature):
    """A node keeps nothing between the requests of an import, so any node can continue one."""

    def operations(self) -> list[ApiOperation]:
        node = self._node
        writer = ImportWriter(self._machine, node.epoch, node.contents, node.inspector)
        return ImportsApi(self._machine, node.epoch, writer).operations()
