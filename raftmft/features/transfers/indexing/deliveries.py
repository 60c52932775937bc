"""Derives the `deliveries` and the `delivery` of a transfer from its rows in the table `events`.

A rule can have several events for one transfer. Those at different locations are about different files, such as the
entries of an archive, and the worst of them counts. Those at one location are about the same file. The latest counts,
unless an earlier one has delivered the file: the latest is then a resend, and cannot undo that delivery.
"""

from __future__ import annotations

import json
import sqlite3
from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from raftmft.features.transfers.indexing.batches import EVENT_OF_ROW
from raftmft.features.transfers.indexing.values import DONE, UNDELIVERED, WORST_FIRST


class Delivery(NamedTuple):
    """What one rule has done with a transfer. `state` is one of WORST_FIRST.

    If a delivered file was sent again, `resend` is the state of the latest resend, and `event` and `cause` describe
    that. `pending` has those of the `connections` that have not received the file.
    """

    rule: str
    event: int
    state: str
    cause: str = ""
    connections: tuple[str, ...] = ()
    resend: str = ""
    pending: tuple[str, ...] = ()


def derive(db: sqlite3.Connection, transfer: int) -> list[Delivery]:
    """Returns the deliveries of a transfer, ordered by rule."""
    files: dict[str, dict[str, Delivery]] = defaultdict(dict)
    for rule, event, state, reason, location, reached, remaining in db.execute(
        f"SELECT rule, {EVENT_OF_ROW}, state, reason, location, reached, remaining FROM events "
        "WHERE transfer = ? AND rule != '' ORDER BY 2",
        (transfer,),
    ):
        pending = tuple(names_in(remaining)) if state in UNDELIVERED else ()
        latest = Delivery(rule, event, state, reason, (*names_in(reached), *pending), "", pending)
        earlier = files[rule].get(location)
        files[rule][location] = _followed(earlier, latest) if earlier else latest
    return [_combined(list(files[rule].values())) for rule in sorted(files)]


def names_in(text: str) -> list[str]:
    """Returns the connections in `remaining` or `reached`. No name contains a colon."""
    return text.split(":") if text else []


def worst_state(deliveries: Iterable[Delivery]) -> str:
    """Returns the worst of the states, or "" if there is none."""
    return min((one.state for one in deliveries), key=WORST_FIRST.index, default="")


def decode(text: str | None) -> tuple[Delivery, ...]:
    """Returns the deliveries in the column `deliveries`, which has them as JSON."""
    return tuple(
        Delivery(rule, event, state, cause, tuple(connections), resend, tuple(pending))
        for rule, event, state, cause, connections, resend, pending in (json.loads(text) if text else ())
    )


def _followed(earlier: Delivery, latest: Delivery) -> Delivery:
    connections = earlier.connections + latest.connections
    if earlier.state == DONE:
        return latest._replace(state=DONE, resend=latest.state, connections=connections, pending=())
    left_out = tuple(name for name in earlier.pending if name not in latest.connections)
    if left_out and latest.connections and set(latest.connections) <= set(earlier.connections):
        return earlier._replace(pending=left_out + latest.pending)  # a resend to only some of the connections
    return latest._replace(connections=connections)


def _combined(files: list[Delivery]) -> Delivery:
    ranks = (*WORST_FIRST, "")
    worst = min(files, key=lambda one: (ranks.index(one.state), ranks.index(one.resend)))
    return worst._replace(
        connections=tuple(sorted({name for one in files for name in one.connections})),
        pending=tuple(sorted({name for one in files for name in one.pending})),
    )
