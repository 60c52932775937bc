"""Declares the overview of a user."""

from __future__ import annotations

from raftmft.features.base import Feature
from raftmft.features.user_overview.api import UserOverviewApi
from raftmft.node.api.operations import ApiOperation


class UserOverviewFeature(Feature):
    """It has no state of its own."""

    def operations(self) -> list[ApiOperation]:
        return UserOverviewApi(self._machine, self._node.epoch, self._node.settings).operations()
