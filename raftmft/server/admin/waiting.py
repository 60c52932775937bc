"""The admin port of a node that waits for its feature level (node/members/level_gate.py)."""

from __future__ import annotations

import re
from typing import Any

from raftmft.errors import NotApplied
from raftmft.node.api.guard import App
from raftmft.node.api.openapi import empty_value
from raftmft.node.api.operations import V1, error
from raftmft.node.members.level_gate import LevelGate
from raftmft.node.members.paused import describe_pause
from raftmft.node.members.status import describe
from raftmft.server.components import Components

_AVAILABLE = re.compile(
    rf"/(healthz|readyz|servingz)|{V1}/(status|version|members|members/[^/]+|members/[^/]+/leaving|impact/member-remove)"
)
"""The paths of the probes, and those that `status`, `version`, `member list` and `member remove` use."""


def gated(app: App, gate: LevelGate) -> App:
    """Returns an application in which all other paths wait briefly for the level, and otherwise give the reason."""

    async def answer(scope: dict[str, Any], receive: App, send: App) -> None:
        if not gate.is_open and not _AVAILABLE.fullmatch(scope["path"]):
            try:
                await gate.require()
            except NotApplied as failure:
                await error(503, str(failure), "unavailable")(scope, receive, send)
                return
        await app(scope, receive, send)

    return answer


def waiting_status(node: Components, shape: dict[str, Any]) -> dict[str, Any]:
    """Returns the status of the members. No feature runs yet, so the other keys of the `shape` are empty."""
    status: dict[str, Any] = empty_value(shape) | describe(node.view.facts())
    gate = node.level_gate
    if gate.refused():  # The other reasons would blame the network for the missing links.
        status.update(reasons=[], member_problems=[], under_replicated_note="")
    if gate.awaited() or not status["reasons"]:
        status["reasons"].insert(0, gate.reason())
        status["member_problems"].insert(0, gate.reason())
    return status | {
        "verdict": "no-quorum",  # to scripts and monitors, this means that nothing is served
        "availability": "no-quorum",
        "can_lose": {**status["can_lose"], "members": 0},
        "paused": describe_pause(node.state.machine),
        "upgrade": {"waiting_for": gate.awaited()},
    }
