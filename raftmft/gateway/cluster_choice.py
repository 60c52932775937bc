"""Decides which cluster a gateway serves.

A restored cluster has the members' key of its original, but another id. It may take the gateway over once the original
is gone. If both run, they must not take turns, because that would split the partners' files between them. A cluster
that was refused or replaced therefore stays refused, also after a restart, until the gateway gets a new token.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence

log = logging.getLogger(__name__)

MAX_REMEMBERED = 32
REFUSAL = (
    "it serves another cluster, which is the original or a restored copy of this one; to move it here, run "
    "raftmft gateway token"
)
POSTPONEMENT = "it is waiting a few seconds for the cluster that it has served, whose members have just disconnected"


class ClusterChoice:
    """`known` has the id of the served cluster, followed by the refused ones. `save` stores that, or raises OSError."""

    def __init__(self, known: Sequence[str], save: Callable[[list[str]], None]) -> None:
        self._known = list(known)
        self._save = save

    def is_new(self, cluster_id: str) -> bool:
        """Returns whether this cluster has been neither served nor refused."""
        return cluster_id not in self._known

    def accepts(self, cluster_id: str, *, is_in_use: bool) -> bool:
        """Returns whether to serve this cluster. `is_in_use` says whether the served one still has members here."""
        if self.is_new(cluster_id):
            if self._known:
                log.warning(
                    "%s the cluster %s, which has the same key as %s",
                    "refusing" if is_in_use else "switching to",
                    cluster_id,
                    self._known[0],
                )
            self._known.insert(int(is_in_use), cluster_id)
            del self._known[MAX_REMEMBERED:]
            try:
                self._save(self._known)
            except OSError as error:
                log.warning(
                    "cannot record which cluster this gateway serves (%s); make its data directory writable",
                    error.strerror,
                )
        return cluster_id == self._known[0]
