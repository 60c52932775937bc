"""Determines which zones the cluster could lose without losing its quorum or any content. Pure functions.

Content survives the loss of a zone if every chunk has a copy in another zone. The placement (core/members/placement.py)
limits how many copies of a chunk are in one zone. The remaining copies are in other zones, unless they have not been
created yet or are on a member that does not work.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from raftmft.text.display import counted

if TYPE_CHECKING:  # `raftmft status` imports this module, and the state machine would double its start-up time
    from raftmft.core.members.registry import MemberRow


def zones(
    members: Sequence[MemberRow],
    voters: Sequence[str],
    failed: Collection[str],
    replicas: int,
    to_copy: int,
    incomplete: Collection[str] = (),
) -> list[dict[str, Any]]:
    """Returns each zone, sorted by name, with "members", "can_lose" and "reason" ("" if the zone can be lost).

    The list is empty if no member has a zone. `replicas` is the effective number of copies, and `to_copy` is the number
    of chunks that the live members still lack. The `failed` members do not work, and the `incomplete` ones are not
    known to store their share.
    """
    working = {member.id for member in members}.difference(failed)
    storing = [member for member in members if member.stores]

    def reason(zone: str) -> str:
        left = [voter for voter in voters if voter in working and _zone(members, voter) != zone]
        if len(left) <= len(voters) // 2:
            return "the remaining voters would have no quorum"
        if not any(member.zone == zone for member in storing):
            return ""
        elsewhere = replicas - _most_copies(zone, storing, replicas)
        doubtful = [
            member.name
            for member in storing
            if member.zone != zone and (member.id in failed or member.id in incomplete)
        ]
        if elsewhere <= 0:
            return "it may contain all copies of a chunk"
        if to_copy:
            return f"{counted(to_copy, 'chunk')} still {'needs' if to_copy == 1 else 'need'} to be copied"
        return f"the only other copies may be on {' and '.join(doubtful)}" if len(doubtful) >= elsewhere else ""

    found = []
    for zone in sorted({member.zone for member in members} - {""}):
        why_not = reason(zone)
        found.append(
            {
                "name": zone,
                "members": sorted(member.name for member in members if member.zone == zone),
                "can_lose": not why_not,
                "reason": why_not,
            }
        )
    return found


def describe_zones(found: Sequence[Mapping[str, Any]]) -> list[str]:
    """Returns the result of `zones` as human-readable lines."""

    def name(zone: Mapping[str, Any]) -> str:
        return f"{zone['name']} ({', '.join(zone['members'])})"

    able = [name(zone) for zone in found if zone["can_lose"]]
    lines = [
        f"cannot tolerate the loss of zone {name(zone)}: {zone['reason']}" for zone in found if not zone["can_lose"]
    ]
    if able:
        lines.insert(
            0,
            f"tolerates the loss of any one zone: {', '.join(able)}"
            if len(able) == len(found) > 1
            else f"tolerates the loss of zone {' or '.join(able)}",
        )
    return lines


def _zone(members: Sequence[MemberRow], member_id: str) -> str:
    return next((member.zone for member in members if member.id == member_id), "")


def _most_copies(zone: str, storing: Sequence[MemberRow], replicas: int) -> int:
    """Returns the maximum number of copies of one chunk in the zone."""
    room = Counter(member.zone or f"\0{member.id}" for member in storing if member.weight)
    rounds = 0
    left = replicas
    while left > 0 and (taking := sum(size > rounds for size in room.values())):
        rounds = rounds + 1
        left = left - taking
    spare = sum(member.zone == zone for member in storing if not member.weight)
    return min(room[zone], rounds) + max(0, min(left, spare))
