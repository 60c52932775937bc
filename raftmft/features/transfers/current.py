"""Completes the deliveries of the listed transfers with what only the state knows.

Pausing a connection or disabling a rule affects any number of events, so it writes no record for each of them.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterator, Sequence
from dataclasses import replace

from raftmft.core.machine.state_machine import Machine
from raftmft.core.names import bytes_of
from raftmft.core.rules.detached import ORIGINAL_TIME
from raftmft.features.transfers.indexing.deliveries import Delivery, worst_state
from raftmft.features.transfers.indexing.values import DONE, HELD, NO_RULE, RETRYING, UNDELIVERED, WAITING
from raftmft.features.transfers.model import OK, UPLOAD, Timeline, TimelineStep, Transfer
from raftmft.node.config.view import ConfigView

MAX_COPIES = 100
"""The number of a file's newest copies whose events are looked up."""
_COPIES = """SELECT idx FROM steps WHERE owner = ? AND what IN ('copied', 'converted', 'unpacked')
    ORDER BY no DESC LIMIT ?"""
_VERSIONS = "IN (SELECT value FROM json_each(?1))"
_UNFINISHED = f"""SELECT id, rule FROM events WHERE id IN (
        SELECT id FROM events WHERE file_version {_VERSIONS} AND size > 0
        UNION SELECT id FROM events WHERE file_version {_VERSIONS} AND size = 0 AND file != 0 AND state != 'done'
        UNION SELECT event FROM event_files WHERE file_version {_VERSIONS})
    AND +state != 'done' AND +version > 0 AND json_extract(facts, '$.event') != 'download'
    AND json_type(facts, '$.{ORIGINAL_TIME}') IS NULL"""


def with_unrecorded(db: sqlite3.Connection, view: ConfigView, transfers: Sequence[Transfer]) -> Iterator[Transfer]:
    """Adds the events that the index does not know, as before feature level 16 until their first attempt. It also
    removes NO_RULE from the uploads that rules do not see, or not yet. This blocks.
    """
    has_events = view.rows("SELECT 1 FROM sqlite_master WHERE name = 'events_of_empty_files'") and view.rows(
        "SELECT 1 FROM rules WHERE waiting + failed > 0 LIMIT 1"
    )
    open_versions = {version for (version,) in view.rows("SELECT base FROM uploads")}
    namespace = view.fs.namespace
    for transfer in transfers:
        deliveries = {one.rule: one for one in transfer.deliveries}
        if has_events and (transfer.kind, transfer.result) == (UPLOAD, OK):
            versions = [transfer.record_index, *(index for (index,) in db.execute(_COPIES, (transfer.key, MAX_COPIES)))]
            for event, rule in view.rows(_UNFINISHED, json.dumps(versions)):
                known = deliveries.get(rule, Delivery(rule, event, DONE))
                is_indexed = db.execute("SELECT 1 FROM events WHERE id = ? AND rule != ''", (event,)).fetchone()
                if known.state not in UNDELIVERED and not is_indexed:
                    deliveries[rule] = Delivery(rule, event, WAITING, connections=known.connections)
        if deliveries:
            yield replace(transfer, deliveries=tuple(sorted(deliveries.values())))
        elif transfer.delivery == NO_RULE and (
            transfer.record_index in open_versions
            or namespace.profiles.is_private(transfer.location)
            or namespace.fresh.is_temporary(bytes_of(transfer.name))
        ):
            yield replace(transfer, delivery="")
        else:
            yield transfer


def with_causes(machine: Machine, transfer: Transfer, now_ms: int, *, is_limited: bool) -> Transfer:
    """Adds why each delivery is unfinished. A manager, who `is_limited`, gets only the worst state."""
    if not transfer.deliveries:
        return transfer
    deliveries = tuple(_with_cause(machine, one, now_ms) for one in transfer.deliveries)
    return replace(transfer, delivery=worst_state(deliveries), deliveries=() if is_limited else deliveries)


def delivery_steps(timeline: Timeline, index: int, now_ms: int) -> Iterator[TimelineStep]:
    """Yields a last step for each unfinished rule whose last attempt does not explain it, or for the lack of a rule."""
    transfer = timeline.transfer
    blank = TimelineStep(now_ms, index, "action", "", "", "", transfer.location, "", "", "", None, None)
    if transfer.delivery == NO_RULE and not timeline.is_limited:
        text = "No rule has matched this upload"
        time_ms, last_index = timeline.steps[-1][:2]  # so that a finished timeline does not change
        yield blank._replace(time_ms=time_ms, raft_index=last_index, step="unmatched", text=text, state=OK)
    last_steps = {step.event: step for step in timeline.steps}
    for one in transfer.deliveries:
        state = one.resend or one.state
        last = last_steps.get(one.event, blank)
        is_blocked = one.cause.startswith("waits for ")
        if state in UNDELIVERED and (is_blocked or last.state != state):
            subject = f"The resend through rule {one.rule}" if one.resend else f"Rule {one.rule}"
            text = one.cause if is_blocked else "has not finished" + (one.cause and f": {one.cause}")
            yield blank._replace(text=f"{subject} {text}", state=state, rule=one.rule, event=one.event)


def _with_cause(machine: Machine, delivery: Delivery, now_ms: int) -> Delivery:
    event = machine.events.get(delivery.event) if (delivery.resend or delivery.state) in UNDELIVERED else None
    if event is None or event.state == DONE:
        return delivery
    state = event.hold or event.state
    if state == WAITING and machine.rules.is_disabled(event.rule):
        state = HELD
    elif state == WAITING and event.attempts:
        state = RETRYING
    delivery = delivery._replace(cause=machine.outages.cause(event, now_ms))
    return delivery._replace(resend=state) if delivery.resend else delivery._replace(state=state)
