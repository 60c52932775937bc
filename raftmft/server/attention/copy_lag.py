"""The entry of `attention` for members whose copies fall further and further behind."""

from __future__ import annotations

from raftmft.node.api.attention import AttentionEntry, named, only
from raftmft.node.members.facts import StatusFacts


def copy_lag_attention(facts: StatusFacts) -> list[AttentionEntry]:
    """Returns the entry, if any lag keeps growing."""
    names = sorted(member.name for member in facts.members if (lag := facts.copy_lag_of(member)) and lag.is_growing)
    if not names:
        return []
    return [
        AttentionEntry(
            "growing-copy-lag",
            len(names),
            f"The lag of the copies on {named('member', names)} keeps growing. "
            "Provide a faster line, limit the upload rate, or check repair.rate.",
            "raftmft status",
            only(names),
        )
    ]
