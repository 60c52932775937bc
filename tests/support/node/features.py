"""The features of a node whose state is real, and whose other parts are not."""

from __future__ import annotations

from unittest.mock import MagicMock

from raftmft.features.accounts.api.defaults import DefaultsApi
from raftmft.features.accounts.api.previews import AccountPreviews
from raftmft.features.as2.impact import ProfilePreviews
from raftmft.features.base import FeatureSet
from raftmft.features.connections.impact import ConnectionPreviews
from raftmft.features.retention.previews import RetentionPreviews
from raftmft.features.rules.previews import RulePreviews
from raftmft.features.share_links.previews import ShareLinkPreviews
from raftmft.node.host.settings import Settings
from raftmft.server.admin.impact import ClusterPreviews
from raftmft.server.attention.entries import attention
from raftmft.server.features import FEATURES
from tests.support.node.change_guard import guard_of


def features_of(state, **parts) -> FeatureSet:
    """`parts` replace those of the stand-in node. By default, no outage is known."""
    defaults = {"state": state, "settings": Settings("n1", "n1"), "outages": MagicMock(of=lambda _: {})}
    node = MagicMock(**defaults | parts)
    node.features = FeatureSet(node, FEATURES)
    return node.features


def attention_of(features: FeatureSet, now_ms: int) -> list:
    """The entries of `attention` in the status document."""
    node = features._node
    return attention(node.state.machine, node.outages, features.all(), now_ms)


def all_previews(state, epoch, facts) -> list:
    """The groups of operations below /impact."""
    return [
        ClusterPreviews(state, epoch, guard_of(state.machine, facts)),
        AccountPreviews(state, epoch, FEATURES),
        DefaultsApi(state, epoch),
        ProfilePreviews(state, epoch),
        *(kind(state, epoch) for kind in (RulePreviews, RetentionPreviews, ConnectionPreviews, ShareLinkPreviews)),
    ]
