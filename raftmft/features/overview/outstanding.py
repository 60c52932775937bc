"""The expected files of one day, and the events that wait. These functions return short lists."""

from __future__ import annotations

from collections import Counter
from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.core.rules.backlog import Backlog, by_rule
from raftmft.node.config.view import ConfigView

MAX_ITEMS = 5
STATES = ("missed", "waiting", "late", "dismissed", "arrived")
"""The most urgent comes first."""
DUE = {"counts": dict.fromkeys(STATES, int), "items": [{"name": str, "deadline": str, "state": str}]}
WAITING = {"events": int, "items": [{"rule": str, "events": int, "since": str}]}

_DEADLINES = """
    SELECT name, deadline_ms, CASE WHEN files >= json_extract(spec, '$.min_count') THEN 'arrived' ELSE 'waiting' END
        FROM expectation_progress JOIN expectations USING (name) WHERE deadline_ms BETWEEN 1 AND ?2 - 1
    UNION ALL SELECT name, checked_ms, 'arrived' FROM expectation_progress WHERE checked_ms >= ?1
    UNION ALL SELECT name, min(due_ms), 'waiting' FROM uncollected WHERE miss = 0 AND due_ms < ?2 GROUP BY name
    UNION ALL SELECT name, deadline_ms, CASE state WHEN 'open' THEN 'missed' WHEN 'resolved' THEN 'late' ELSE state END
        FROM misses WHERE deadline_ms >= ?1
    ORDER BY 2"""
"""The next deadline, the last one that was decided, the files to be collected, and the misses, which override a
decided deadline.
"""


def due_between(view: ConfigView, since_ms: int, until_ms: int) -> dict[str, Any]:
    """Returns the expectations with a deadline today, in the form DUE. This blocks.

    Each has its most urgent state, with the last deadline that is in this state.
    """
    urgent: dict[str, tuple[int, int]] = {}
    for name, deadline_ms, state in view.rows(_DEADLINES, since_ms, until_ms):
        rank = STATES.index(state)
        if name not in urgent or rank <= urgent[name][0]:
            urgent[name] = (rank, deadline_ms)
    ordered = sorted((*found, name) for name, found in urgent.items())
    counts = Counter(STATES[rank] for rank, _, _ in ordered)
    return {
        "counts": {state: counts[state] for state in STATES},
        "items": [
            {"name": name, "deadline": iso(deadline_ms), "state": STATES[rank]}
            for rank, deadline_ms, name in ordered[:MAX_ITEMS]
        ],
    }


def waiting_events(backlog: Backlog) -> dict[str, Any]:
    """Returns the rules with waiting events, in the form WAITING. The longest wait comes first."""
    groups = [group for group in backlog.of_rules() if group.state == "waiting"]
    since_ms = {group.rule: group.since_ms for group in reversed(groups)}
    rules = by_rule(groups)
    items = [{"rule": rule, "events": rules[rule], "since": iso(since_ms[rule])} for rule in list(rules)[:MAX_ITEMS]]
    return {"events": rules.total(), "items": items}
