"""A stand-in for a node, because declaring operations and metrics needs no running one."""

from __future__ import annotations

from unittest.mock import MagicMock

from raftmft.features.base import FeatureSet
from raftmft.server.features import FEATURES


def stand_in_node() -> MagicMock:
    """Returns a node whose features are real, and whose other parts are not."""
    node = MagicMock()
    node.features = FeatureSet(node, FEATURES)
    return node
