"""Waiting until a cluster has settled: the one wait that a test needs between a change and a check at another node."""

from __future__ import annotations

import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from raftmft.cli.common.client import Client
from raftmft.errors import RaftmftError
from tests.support import tiers

LIMIT_S = 120.0


def pause_s(waited_s: float, first_s: float) -> float:
    """The pause before a wait asks again. It grows, because asking takes the processor from what is waited for.

    It grows more slowly in the timing soak, which measures how long the waits take.
    """
    return min(0.25, first_s + waited_s / (20 if tiers.IS_TIMED else 4))


def settle(running: Mapping[str, Path], *, copies: bool = True, limit_s: float = LIMIT_S) -> None:
    """Waits until all of this is true at each running node (name -> data directory):

    - it serves, and has applied everything that was acknowledged before this call, as all the others have;
    - its workers have the current settings;
    - gossip agrees: it knows the same leader, the running members as alive and caught up, and all others as dead;
    - no running member lacks a chunk. Not with `copies=False`, for content that is lost or cannot be copied.

    Copies that are owed to a stopped member are not waited for. AssertionError names what is missing after `limit_s`.
    """
    clients = {name: Client(str(data_dir), None) for name, data_dir in running.items()}
    began = time.monotonic()
    committed = None
    order = list(clients)
    while True:
        try:
            if committed is None:
                for client in clients.values():
                    client.get("/api/v1/config")  # behind a read barrier
                # Not the commit index: it counts the empty entry of a new leader, which no state machine applies.
                committed = max(
                    member["applied_index"]
                    for client in clients.values()
                    for member in client.get("/api/v1/status")["members"]
                )
            pending = _first_pending(clients, order, committed, copies)
        except RaftmftError as error:
            pending = str(error)
        if not pending:
            return
        waited_s = time.monotonic() - began
        assert waited_s < limit_s, f"the cluster has not settled within {limit_s:.0f} s: {pending}"
        time.sleep(pause_s(waited_s, 0.05))


def _first_pending(clients: Mapping[str, Client], order: list[str], committed: int, copies: bool) -> str:
    """What has not settled at some node; "" if everything has at all of them.

    A round ends at the first such node, and the next round begins with it, because answering costs the nodes CPU time.
    """
    statuses = {}
    for name in list(order):
        order.remove(name)
        order.insert(0, name)
        if copies:
            clients[name].call("GET", "/readyz")
        statuses[name] = clients[name].get("/api/v1/status")
        if pending := _pending(name, dict.fromkeys(clients, statuses[name]) | statuses, committed, copies):
            return pending
    return ""


def _pending(name: str, statuses: Mapping[str, Any], committed: int, copies: bool) -> str:
    """What has not settled at this node; "" if everything has."""
    status = statuses[name]
    if status["verdict"] == "no-quorum" or status["leader"] not in statuses:
        return f"{name} knows no running leader"
    if any(other["leader"] != status["leader"] for other in statuses.values()):
        return "the nodes name different leaders"
    if status.get("outdated_workers"):
        return f"workers of {name} have old settings"
    members = {member["name"]: member for member in status["members"]}
    if unknown := statuses.keys() - members.keys():
        return f"{name} does not know {sorted(unknown)} as members"
    all_run = members.keys() == statuses.keys()
    for other, member in members.items():
        if member["state"] != ("alive" if other in statuses else "dead"):
            return f"{name} sees {other} as {member['state']}"
        if other not in statuses:
            continue
        if member["applied_index"] < committed:
            return f"{name} sees {other} at index {member['applied_index']} of {committed}"
        if member["role"] == "learner" or member.get("why", "").startswith(("starting", "joining", "stopping")):
            return f"{name} sees {other} as {member['role']}, {member.get('why')}"
        if copies and member.get("health", "healthy") != "healthy":
            return f"{name} sees {other} as {member['health']}: {member['health_reason']}"
        if copies and all_run and member.get("missing_chunks"):
            return f"{name} sees {member['missing_chunks']} copies owed by or to {other}"
    return ""
