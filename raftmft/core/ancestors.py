"""The clusters from which this one descends, through restores and recoveries. They are recorded from feature level 13.

A restore or recovery continues an earlier state under a new cluster id. What the earlier cluster did after that state
is not part of this cluster's history, and a backup may have the only copy of it (repository/history.py).
"""

from __future__ import annotations

import json

from raftmft.core.settings import ClusterSettings

MAX_ANCESTORS = 256
_KEY = "ancestors"


def ancestors_of(settings: ClusterSettings) -> dict[str, int]:
    """Maps the id of each earlier cluster, oldest first, to the last Raft index that this cluster shares with it."""
    return dict(json.loads(settings.get(_KEY, "") or "[]"))


def add_ancestor(settings: ClusterSettings, cluster_id: str, last_index: int) -> None:
    """Records the cluster that this one continues. Beyond MAX_ANCESTORS, the oldest is forgotten."""
    settings.put(_KEY, json.dumps([*ancestors_of(settings).items(), (cluster_id, last_index)][-MAX_ANCESTORS:]))
