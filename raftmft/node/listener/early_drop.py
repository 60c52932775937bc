"""Which connection is dropped while many clients have not logged in (`login.max_startups`).

sshd drops new connections, so that a stranger who opens connections and says nothing keeps everybody out. Here the same
share is dropped, but of those that are there already: of the address that has the most of them the one that has been at
it longest. A client that came less than FRESH_S ago may be about to log in, as honest ones are, and is left alone. So
it takes `full` new connections each FRESH_S, from as many addresses, to keep an honest client out.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from raftmft.node.workers.workers import Worker

FRESH_S = 1.0


def longest(workers: Iterable[Worker], limit_s: float, now_s: float) -> tuple[Worker, int] | None:
    """The connection that is to make room, by its worker and number, or None if all are fresh. `limit_s` is what each
    had at first to log in.
    """
    waiting = [(address.rpartition(":")[0], deadline, number, worker) for worker in workers
               for number, (address, deadline) in worker.half_open.items()]
    counts = Counter(host for host, _, _, _ in waiting)
    late = [(-counts[host], deadline, number, worker) for host, deadline, number, worker in waiting
            if deadline - limit_s <= now_s - FRESH_S]
    if not late:
        return None
    _, _, number, worker = min(late, key=lambda each: each[:2])
    return worker, number
