"""Reads a member's health from the status document."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any


def condition(member: Mapping[str, Any]) -> str:
    """Returns "alive" for a member that works, and otherwise what it is instead, such as "slow" or "dead"."""
    health = member["health"]
    return str(health if member["state"] == "alive" and health != "healthy" else member["state"])


def is_working(member: Mapping[str, Any]) -> bool:
    """Returns whether the cluster can rely on the member."""
    return condition(member) == "alive"
