"""Decides how many waiting connections may begin their handshakes, and which to drop for them. It performs no I/O.

`login.max_startups` is start:rate:full. At most `start` connections are *active*: just admitted, or being checked by
the node. Others, whose clients are slow or silent, only count toward `full`. At `full`, a stalled connection makes way
for a waiting one. Its age alone cannot show that it is stalled, because all are slow on a busy host. It is stalled if:

- a connection that began OVERTAKEN_S later has already completed its handshake, or
- no connection has completed its handshake for FRESH_S, and it is DISTANT_FACTOR times as old as that. This may be a
  pause of the host, so the number of drops begins at one, and doubles in each ROUND_S up to `rate` percent of the
  connections. An age of FRESH_S suffices if none has completed at all and at most 1% of `full` wait, which suggests
  idle connections rather than a rush.

sshd drops new connections instead, so that idle connections can lock everyone out.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Container, Mapping
from typing import NamedTuple

from raftmft.core.options import Startups
from raftmft.wire.fair_queue import key_of

ROUND_S = 0.25
"""Also the time for which a new connection counts as active."""
FRESH_S = 1.0
DISTANT_FACTOR = 5
"""A handshake takes up to seven round trips, which is over 4 s by satellite."""
OVERTAKEN_S = 5.0


class HandshakeDecision(NamedTuple):
    """The number of connections to admit, and the clients to drop first."""

    admit: int
    drop: list[str]


class Handshakes:
    """Observes one port for as long as connections wait. Clients are identified by address and port."""

    def __init__(self, fresh_s: float = FRESH_S) -> None:
        self._fresh_s = fresh_s
        self._since_s: dict[str, float] = {}  # when each was admitted, or last checked by the node
        self._completed: set[str] = set()
        self._progress_s = self._newest_completed_s = self._dropped_s = -math.inf
        self._batch = 1

    def admitted(self, client: str, now_s: float) -> None:
        """Records a connection, which may complete its login before the next call of `decide`."""
        self._since_s[client] = now_s

    def decide(
        self, admitted_s: Mapping[str, float], checked: Container[str], waiting: int, limits: Startups, now_s: float
    ) -> HandshakeDecision:
        """`admitted_s` has the connections that count toward `full`. The node is working for those in `checked`."""
        self._observe(admitted_s, checked, now_s)
        if len(admitted_s) < limits.full:
            active = sum(
                client in checked or (now_s - since_s < ROUND_S and client not in self._completed)
                for client, since_s in self._since_s.items()
            )
            return HandshakeDecision(max(0, min(waiting, limits.start - active, limits.full - len(admitted_s))), [])
        if now_s - self._dropped_s < ROUND_S:
            return HandshakeDecision(0, [])
        most = min(waiting, math.ceil(len(admitted_s) * limits.rate / 100))
        drop = self._older_than(self._newest_completed_s - OVERTAKEN_S)[:most]
        if not drop and now_s - self._progress_s >= self._fresh_s:
            is_rush = waiting * 100 > limits.full or self._newest_completed_s > -math.inf
            drop = self._older_than(now_s - self._fresh_s * (DISTANT_FACTOR if is_rush else 1))[
                : min(most, self._batch)
            ]
            self._batch += len(drop)
        for client in drop:
            del self._since_s[client]
            self._dropped_s = now_s
        return HandshakeDecision(len(drop), drop)

    def _observe(self, admitted_s: Mapping[str, float], checked: Container[str], now_s: float) -> None:
        if self._progress_s == -math.inf:
            self._progress_s = min(now_s, max(admitted_s.values(), default=now_s))
        for client, since_s in self._since_s.items():
            if client not in self._completed and (client in checked or client not in admitted_s):
                self._completed.add(client)
                self._progress_s = now_s
                self._batch = 1
                self._newest_completed_s = max(self._newest_completed_s, since_s)
        self._completed.intersection_update(admitted_s)
        is_first = not self._since_s  # later, an unknown client has just returned from a slow stage
        self._since_s = {
            client: now_s if client in checked else self._since_s.get(client, min(at_s, now_s) if is_first else now_s)
            for client, at_s in admitted_s.items()
        }

    def _older_than(self, time_s: float) -> list[str]:
        """Returns those of the address that has the most first, and then the oldest."""
        keys = {client: key_of(client) for client, since_s in self._since_s.items() if since_s < time_s}
        counts = Counter(keys.values())
        return sorted(keys, key=lambda client: (-counts[keys[client]], self._since_s[client]))
