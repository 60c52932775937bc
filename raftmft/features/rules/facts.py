"""The facts of an event, as actions and administrators get them."""

from __future__ import annotations

from datetime import UTC, datetime

from raftmft.core.machine.state_machine import Machine
from raftmft.core.rules.detached import ORIGINAL_TIME
from raftmft.core.rules.registry import SENT_AS, Facts
from raftmft.features.rules.actions.base import PLACEHOLDERS
from raftmft.node.egress.answers import sanitized


def placeholder_values(machine: Machine, rule: str, facts: Facts) -> Facts:
    """Returns a value for each placeholder, computed from the facts in the replicated state."""
    time_ms = facts.get(ORIGINAL_TIME) or facts["time"]
    time = datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    member = machine.members.get(facts.get("member", ""))
    return {name: facts.get(name, "") for name in PLACEHOLDERS} | {
        **{name: sanitized(facts.get(name, "")) for name in ("error", "detail") if "error" in facts},
        "rule": rule,
        "time": time,
        "date": time[:10],
        "member": member.name if member else "",
        "stem": facts["name"].rpartition(".")[0] or facts["name"],
        "sent_name": min(facts.get(SENT_AS) or [facts["name"]], key=len),
    }
