"""Finds the attempts of an event in the audit log."""

from __future__ import annotations

from itertools import islice
from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.core.audit.kinds import ACTION, ActionResult, ActionStep
from raftmft.core.audit.log import AuditLog
from raftmft.core.audit.query import END, AuditQuery
from raftmft.core.rules.events import Event

ATTEMPT = {"time": str, "step": int, "attempt": int, "action": str, "state": str, "answer": str}
MAX_ATTEMPTS = 200
MAX_SEARCHED_ENTRIES = 100_000
"""This many Raft entries are searched at the end of the log, and as many after the cause of the event."""


def attempts_of(audit: AuditLog, event: Event) -> list[dict[str, Any]]:
    """Returns the event's latest attempts, oldest first. This blocks. Raises PackUnreadable."""
    cause = event.facts["index"]
    recent = max(cause - 1, audit.last_index - MAX_SEARCHED_ENTRIES)
    ranges = [(recent, END), (cause - 1, min(cause + MAX_SEARCHED_ENTRIES, recent + 1))]
    records = (
        record
        for after, before in ranges
        for record in audit.records(
            AuditQuery(
                f"rule:{event.rule}", ACTION, contains=f"event {event.id} of index ", after=after, before=before
            ),
            backward=True,
        )
    )
    attempts = []
    for record in islice(records, MAX_ATTEMPTS):
        if (step := ActionStep.parse(record["target"])) is not None and step.event == event.id:
            name = f" ({record['path'].rpartition('/')[2]})" if "batch" in event.facts and step.cause != cause else ""
            attempts.append(
                {
                    "time": iso(record["time"]),
                    "step": step.step,
                    "attempt": step.attempt,
                    "action": step.action + name,
                    **ActionResult.parse(record["outcome"])._asdict(),
                }
            )
    return attempts[::-1]
