"""How far a job has come, and what it has produced."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any


@dataclass(slots=True)
class BackupProgress:
    """The current phase of a job. `done` and `total` are in `unit`, which is "bytes" or "items"; 0 is unknown."""

    phase: str = "starting"
    done: int = 0
    total: int = 0
    unit: str = "items"

    def begin(self, phase: str, total: int = 0, unit: str = "items") -> None:
        """Starts the next phase."""
        self.phase = phase
        self.done = 0
        self.total = total
        self.unit = unit

    async def report(self, phase: str, done: int, total: int) -> None:
        """The callback "progress" of a backup process."""
        self.begin(phase, total)
        self.done = done


@dataclass(frozen=True, slots=True)
class JobResult:
    """The end of a job. The fields are those of the command BackupEnd."""

    error: str = ""
    summary: str = ""
    result: Mapping[str, Any] = field(default_factory=dict)
    good_snapshot: str | None = None
    good_ms: int = 0
    damaged: tuple[str, ...] | None = None
