"""Chooses the connection to drop while many clients have not logged in (`login.max_startups`).

sshd drops new connections, so an attacker who opens idle connections can lock everyone out. This module drops existing
connections at the same rate instead: the oldest one of the address that has the most. A connection younger than FRESH_S
is never chosen, because a legitimate client is about to log in by then. To lock out a legitimate client, an attacker
needs `full` new connections in every FRESH_S, from as many addresses.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable

from raftmft.node.workers.workers import Worker

FRESH_S = 1.0


def longest(workers: Iterable[Worker], limit_s: float, now_s: float,
            half_open_of: Callable[[Worker], dict[int, tuple[str, float]]], *,
            fresh_s: float = FRESH_S) -> tuple[Worker, int] | None:
    """Returns the worker and number of the connection to drop, or None if all connections are too young.

    `limit_s` is the time that each connection initially had to log in. `half_open_of` returns a worker's connections
    on the port in question.
    """
    waiting = [(address.rpartition(":")[0], deadline, number, worker) for worker in workers
               for number, (address, deadline) in half_open_of(worker).items()]
    counts = Counter(host for host, _, _, _ in waiting)
    late = [(-counts[host], deadline, number, worker) for host, deadline, number, worker in waiting
            if deadline - limit_s <= now_s - fresh_s]
    if not late:
        return None
    _, _, number, worker = min(late, key=lambda each: each[:2])
    return worker, number
