"""Stores the parts of a list of changes that is too long for one command. They take effect only with the final one."""

from __future__ import annotations

import json
from typing import Any

from raftmft.core.command import RELEASE_0_4, Handlers
from raftmft.core.identity.access.fields import Change
from raftmft.core.identity.commands import Arrange, Stage
from raftmft.core.outcome import Code
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State

PART_BYTES = 256 << 10
MAX_PARTS = 256
MAX_PARTS_BELOW_13 = 128
MAX_CHANGES = 15_000
"""The maximum number of changes in one Arrange command, and below feature level 13 in one plan (plans.py)."""
MAX_PLANNED_CHANGES = 150_000
TOO_MANY = f"one step makes at most {MAX_CHANGES} changes; apply the file in parts"
KEPT_MS = 600_000


class Staging:
    """Applies Stage."""

    def __init__(self, state: State, settings: ClusterSettings) -> None:
        self._state = state
        self._settings = settings
        self.handlers: Handlers = {Stage: self.stage}

    def stage(self, command: Stage) -> dict[str, Any]:
        """Stores one part or, if `data` is empty, drops all parts of the plan."""
        db = self._state.db
        limit = MAX_PARTS if self._settings.level >= RELEASE_0_4 else MAX_PARTS_BELOW_13
        if not command.data:
            self._drop("plan = ?", command.plan)
        elif db.execute("SELECT count(*) FROM staged").fetchone()[0] >= limit:
            raise Refuse(Code.LIMIT, "too many changes are under way; try again in ten minutes, or with fewer")
        else:
            db.execute(
                "INSERT OR REPLACE INTO staged VALUES (?,?,?,?)",
                (command.plan, command.part, self._state.now_ms, command.data),
            )
        return {}

    def require(self, plan: str, count: int) -> None:
        """Raises Refuse unless a plan has `count` parts."""
        if self._state.db.execute("SELECT count(*) FROM staged WHERE plan = ?", (plan,)).fetchone()[0] != count:
            raise Refuse(Code.CONFLICT, "the changes took too long to arrive, and none was made; try again")

    def take_lines(self, plan: str) -> list[bytes]:
        """Removes and returns the first lines of a plan: at least one, and about as many as one part contains."""
        db = self._state.db
        data = b""
        while row := db.execute(
            "SELECT part, data FROM staged WHERE plan = ? ORDER BY part LIMIT 1", (plan,)
        ).fetchone():
            *lines, data = (data + bytes(row[1])).split(b"\n")
            if lines and data:
                db.execute("UPDATE staged SET data = ? WHERE plan = ? AND part = ?", (data, plan, row[0]))
            else:
                db.execute("DELETE FROM staged WHERE plan = ? AND part = ?", (plan, row[0]))
            if lines:
                return lines
        raise Refuse(Code.INVALID, "the plan has fewer steps than it has announced")

    def join(self, plan: str, count: int, rest: bytes) -> bytes:
        """Returns the `count` parts of a plan followed by `rest`, and drops the parts. Raises Refuse."""
        parts = [
            data for (data,) in self._state.db.execute("SELECT data FROM staged WHERE plan = ? ORDER BY part", (plan,))
        ]
        self.require(plan, count)
        self.stage(Stage(plan))
        return b"".join([*parts, rest])

    def take(self, command: Arrange) -> list[Change]:
        """Returns the command's changes, and drops its staged parts. Raises Refuse."""
        data = self.join(command.plan, command.parts, command.rest)
        try:
            changes = [Change(*change) for change in json.loads(data)]
            if any(tuple(map(type, change)) != (str, str, str, dict) for change in changes):
                raise TypeError
        except ValueError, TypeError:
            raise Refuse(Code.INVALID, "this is no list of changes") from None
        if len(changes) > MAX_CHANGES:
            raise Refuse(Code.LIMIT, TOO_MANY)
        return changes

    def sweep(self) -> bool:
        """Drops parts that are older than KEPT_MS, such as those left by a member that failed."""
        self._drop("since_ms < ?", self._state.now_ms - KEPT_MS)
        return False

    def _drop(self, condition: str, value: object) -> None:
        if self._settings.level >= RELEASE_0_4:  # a plan in progress still needs its parts
            condition += " AND plan NOT IN (SELECT plan FROM plans WHERE done < steps AND code = '')"
        self._state.db.execute(f"DELETE FROM staged WHERE {condition}", (value,))
