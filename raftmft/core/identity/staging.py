"""Stores the parts of a list of changes that is too long for one command. They take effect only with the final one."""

from __future__ import annotations

import json
from typing import Any

from raftmft.core.command import Handlers
from raftmft.core.identity.access.fields import Change
from raftmft.core.identity.commands import Arrange, Stage
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse, State

PART_BYTES, MAX_PARTS = 256 << 10, 128
MAX_CHANGES = 15_000
"""The maximum number of changes in one Arrange command or one plan (plans.py)."""
TOO_MANY = f"one step makes at most {MAX_CHANGES} changes; apply the file in parts"
KEPT_MS = 600_000


class Staging:
    """Applies Stage."""

    def __init__(self, state: State) -> None:
        self._state = state
        self.handlers: Handlers = {Stage: self.stage}

    def stage(self, command: Stage) -> dict[str, Any]:
        """Stores one part or, if `data` is empty, drops all parts of the plan."""
        db = self._state.db
        if not command.data:
            db.execute("DELETE FROM staged WHERE plan = ?", (command.plan,))
        elif db.execute("SELECT count(*) FROM staged").fetchone()[0] >= MAX_PARTS:
            raise Refuse(Code.LIMIT, "too many changes are under way; try again in ten minutes, or with fewer")
        else:
            db.execute("INSERT OR REPLACE INTO staged VALUES (?,?,?,?)",
                       (command.plan, command.part, self._state.now_ms, command.data))
        return {}

    def join(self, plan: str, count: int, rest: bytes) -> bytes:
        """Returns the `count` parts of a plan followed by `rest`, and drops the parts. Raises Refuse."""
        parts = [data for data, in self._state.db.execute(
            "SELECT data FROM staged WHERE plan = ? ORDER BY part", (plan,))]
        if len(parts) != count:
            raise Refuse(Code.CONFLICT, "the changes took too long to arrive, and none was made; try again")
        self.stage(Stage(plan))
        return b"".join([*parts, rest])

    def take(self, command: Arrange) -> list[Change]:
        """Returns the command's changes, and drops its staged parts. Raises Refuse."""
        data = self.join(command.plan, command.parts, command.rest)
        try:
            changes = [Change(*change) for change in json.loads(data)]
            if any(tuple(map(type, change)) != (str, str, str, dict) for change in changes):
                raise TypeError
        except (ValueError, TypeError):
            raise Refuse(Code.INVALID, "this is no list of changes") from None
        if len(changes) > MAX_CHANGES:
            raise Refuse(Code.LIMIT, TOO_MANY)
        return changes

    def sweep(self) -> bool:
        """Drops parts that are older than KEPT_MS, such as those left by a member that failed."""
        self._state.db.execute("DELETE FROM staged WHERE since_ms < ?", (self._state.now_ms - KEPT_MS,))
        return False
