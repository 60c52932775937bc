"""Declares the removal, moving and erasure of files by administrators."""

from __future__ import annotations

from raftmft.features.backup.feature import BackupFeature
from raftmft.features.base import Feature
from raftmft.features.recalls.api import RecallsApi
from raftmft.features.transfers.feature import TransfersFeature
from raftmft.node.api.operations import ApiOperation


class RecallsFeature(Feature):
    """Has no configuration and no background work."""

    panel = "recalls"

    def operations(self) -> list[ApiOperation]:
        features = self._node.features
        list_snapshots = features.get(BackupFeature).targets.listing
        return RecallsApi(self._node, features.get(TransfersFeature).index, list_snapshots).operations()
