"""Describes the pause of a restored cluster (core/pause.py) for `status`, `doctor` and the panel."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import QUEUE_KEY
from raftmft.core.pause import COMMAND, NOTICE
from raftmft.text.display import counted

SHAPE = {
    "since": str,
    "source": str,
    "snapshot": str,
    "backup_time": str,
    "command": str,
    "text": str,
    "waiting_events": int,
    "filling_rules": [str],
}
FILLING_SHARE = 0.8
"""A rule's queue is reported once it has reached this share of its limit."""


def describe_pause(machine: Machine) -> dict[str, Any] | None:
    """Returns the pause in the form SHAPE, or None if the cluster is not paused."""
    if (pause := machine.pause.current()) is None:
        return None
    limit = machine.options.get(QUEUE_KEY)
    queues = machine.catalog.rows(
        "SELECT name, waiting, failed FROM rules WHERE waiting + failed >= ? ORDER BY waiting + failed DESC, name",
        FILLING_SHARE * limit,
    )
    filling = [name for name, _, _ in queues]
    text = NOTICE
    if filling:
        name, waiting, failed = queues[0]
        text += (
            f" Rule {name} has queued {waiting + failed} of at most {counted(limit, 'event')}, after which its "
            f"uploads are refused: resume the cluster, or raise the option {QUEUE_KEY}."
        )
    return {
        "since": time_text(pause.since_ms),
        "source": pause.source,
        "snapshot": pause.snapshot,
        "backup_time": time_text(pause.backup_ms),
        "command": COMMAND,
        "text": text,
        "waiting_events": machine.rules.counts()["waiting"],
        "filling_rules": filling,
    }


def time_text(moment_ms: int) -> str:
    """Formats a time in UTC, to the second."""
    return f"{datetime.fromtimestamp(moment_ms // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"
