"""Decides how many pods the StatefulSet should have. Pure: all inputs are arguments.

The wanted number follows from the total of the sessions alone. Pods that stay Pending therefore do not attract more.

The time for which the load has been high or low is kept only in the leader's memory. It starts again with each leader
and each change of the number of pods, so these can delay a decision, but never bring it forward.
"""

from __future__ import annotations

import math
from typing import NamedTuple

from raftmft.core.members.registry import MemberRow
from raftmft.immutable import immutable
from raftmft.node.chunks.space import FILLING_SHARE
from raftmft.node.members.facts import StatusFacts
from raftmft.node.members.status import describe, hindrance
from raftmft.server.auto.environment import LEAST_REPLICAS, numbered
from raftmft.server.impact.verdicts import of_removal
from raftmft.text.display import counted

UNEVEN_SHARE = 1.25
"""Allows for a member that inherits more than its average share of a leaving member's content."""


@immutable
class ScalingPolicy:
    """The chart's values."""

    min_replicas: int
    max_replicas: int
    sessions_per_member: float
    up_after_s: int
    down_after_s: int


@immutable
class Pods:
    """A StatefulSet. `is_changing` is true while its pods are being updated, or one too many still exists."""

    name: str
    replicas: int
    is_changing: bool = False


class Trend(NamedTuple):
    """Since `since_s`, the load has called for more (1), fewer (-1) or exactly (0) `replicas` pods."""

    replicas: int
    direction: int
    since_s: float


class ScalingDecision(NamedTuple):
    """The number of pods to set. `reason` explains a change, or why one that is due must wait."""

    replicas: int
    reason: str
    trend: Trend | None


def decide(
    policy: ScalingPolicy, pods: Pods, facts: StatusFacts, is_paused: bool, trend: Trend | None, now_s: float
) -> ScalingDecision:
    """Returns the next decision. `trend` is that of the previous one, or None if the load has not been watched."""
    if pods.replicas < LEAST_REPLICAS:
        return ScalingDecision(pods.replicas, "the StatefulSet was scaled down by an operator", None)
    if pods.replicas < policy.min_replicas:
        return ScalingDecision(policy.min_replicas, "this is the minimum", None)
    sessions = sum(
        facts.load_of(member).sessions
        for member in facts.members
        if numbered(member.name)[0] == pods.name and facts.is_reporting(member)
    )
    needed = math.ceil(sessions / policy.sessions_per_member)
    wanted = max(policy.min_replicas, min(policy.max_replicas, needed))
    direction = (wanted > pods.replicas) - (wanted < pods.replicas)
    if trend is None or (trend.replicas, trend.direction) != (pods.replicas, direction):
        trend = Trend(pods.replicas, direction, now_s)
    if not direction:
        return ScalingDecision(
            pods.replicas, "the load is high, but this is maxReplicas" if needed > wanted else "", trend
        )
    if now_s - trend.since_s < (policy.up_after_s if direction > 0 else policy.down_after_s):
        return ScalingDecision(pods.replicas, "", trend)
    load = f"{counted(sessions, 'session')}, with a target of {policy.sessions_per_member:g} per member"
    if direction > 0:
        return ScalingDecision(wanted, load, trend)
    if obstacle := "the cluster is paused" if is_paused else why_not_fewer(pods, facts):
        return ScalingDecision(pods.replicas, f"the load is low, but {obstacle}", trend)
    return ScalingDecision(pods.replicas - 1, load, trend)


def why_not_fewer(pods: Pods, facts: StatusFacts) -> str:
    """Returns why the highest pod must not be removed now, or "" if it may."""
    last = next((member for member in facts.members if member.name == f"{pods.name}-{pods.replicas - 1}"), None)
    for member in facts.members:
        stem, number = numbered(member.name)
        if stem == pods.name and (number or 0) >= pods.replicas:
            return f"{member.name} has not left yet"
    if last is None:
        return ""  # A pod that is not a member, such as a Pending one, stores nothing and may be blocking an update.
    if pods.is_changing:
        return "the pods are being updated"
    if (status := describe(facts))["verdict"] != "ok":
        return "content is being copied" if status["to_copy"]["chunks"] else status["reasons"][0]
    for member in facts.members:
        if (why := hindrance(facts, member)) and why != "witness":
            return f"{member.name} is {why}"
        if member.stores and not facts.has_share(member):
            return f"{member.name} is still checking its content"
    names = {member.name for member in facts.members}
    if absent := [name for number in range(pods.replicas) if (name := f"{pods.name}-{number}") not in names]:
        return f"{absent[0]} is not a member"
    if last.stores and (why := _why_content_needs(last, facts)):
        return why
    return of_removal(facts, last, is_copied=True).refusal


def _why_content_needs(last: MemberRow, facts: StatusFacts) -> str:
    others = [member for member in facts.members if member.stores and member is not last]
    if len(others) < facts.replicas:
        return f"each file needs {counted(facts.replicas, 'copy', 'copies')}"
    same_zone = [member for member in others if last.zone and member.zone == last.zone]
    if not same_zone and len({member.zone or member.id for member in others}) < facts.replicas:
        return f"without {last.name}, the copies of a file would be in fewer zones"
    # With no more zones than copies, a zone keeps its copies. With more, they are spread over all members.
    zones = {member.zone or member.id for member in (*others, last)}
    heirs = same_zone if len(zones) <= facts.replicas else others
    weights = sum(max(1, member.weight) for member in heirs)
    for member in heirs:
        load = facts.load_of(member)
        share_mib = facts.load_of(last).live_mib * max(1, member.weight) / weights
        if load.room_mib - UNEVEN_SHARE * share_mib < load.disk_mib / FILLING_SHARE:
            return f"{member.name} has too little disk space for its share of {last.name}'s content"
    return ""
