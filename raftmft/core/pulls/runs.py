"""A run of a pull job as the replicated state describes it."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field, fields
from typing import Any, NamedTuple

from raftmft.immutable import immutable
from raftmft.text.display import clipped

RUNNING, DONE, FAILED, CANCELLED = STATES = ("running", "done", "failed", "cancelled")
MAX_PROBLEMS = 20
MAX_WARNINGS = 5
MAX_LINE_CHARS = 400
LEVEL_13_COUNTS = ("ignored", "unchanged", "lost")
"""These are 0 below feature level 13, and are then not stored, so that older members read the report."""


@dataclass(slots=True)
class PullRunReport:
    """What the last attempt of a run has found on the server, as numbers of files.

    `listed` counts the files that match the job. `waiting` are still changing, lack their marker, or await inspection.
    `skipped` exist in the target directory. `failed` were not taken, or could not be deleted or moved, in this run or
    an earlier one. `problems` has the remote path and the reason for the first MAX_PROBLEMS of the failed files.

    `ignored` are the entries that do not match the job. `unchanged` had a new time or path, but known content. `lost`
    are those whose loss the run has found. `warnings` are about subdirectories, and require feature level 14.
    """

    listed: int = 0
    waiting: int = 0
    skipped: int = 0
    failed: int = 0
    problems: list[tuple[str, str]] = field(default_factory=list)
    ignored: int = 0
    unchanged: int = 0
    lost: int = 0
    warnings: list[str] = field(default_factory=list)

    def add_problem(self, path: str, reason: str) -> None:
        """Counts a failed file."""
        self.failed += 1
        if len(self.problems) < MAX_PROBLEMS:
            self.problems.append((clipped(path, MAX_LINE_CHARS), clipped(reason, MAX_LINE_CHARS)))

    def encode(self) -> str:
        """Returns the JSON form."""
        return json.dumps(
            {
                name: value
                for name, value in asdict(self).items()
                if value or name not in (*LEVEL_13_COUNTS, "warnings")
            },
            sort_keys=True,
        )

    @classmethod
    def decode(cls, text: str) -> PullRunReport:
        """Reverses `encode`. Raises ValueError or TypeError."""
        report = cls(**json.loads(text))
        if any(
            type(count) is not int for name, count in asdict(report).items() if name not in ("problems", "warnings")
        ):
            raise ValueError("a count is not an integer")
        report.problems = [
            (clipped(str(path), MAX_LINE_CHARS), clipped(str(reason), MAX_LINE_CHARS))
            for path, reason in report.problems[:MAX_PROBLEMS]
        ]
        report.warnings = [clipped(str(line), MAX_LINE_CHARS) for line in report.warnings[:MAX_WARNINGS]]
        return report


class Assignment(NamedTuple):
    """The current attempt of an unfinished run. Reading it is much cheaper than reading the Run."""

    run: int
    attempt: int
    member: str
    epoch: int


@immutable
class Run:
    """One run. `id` is the Raft index at which it began, and `job` is the job's id.

    `member` performs the current attempt for as long as its boot epoch is `epoch`. Attempts are numbered from 1.
    `taken`, `taken_bytes` and `removed` (deleted or moved on the server) cover all attempts, and grow during the run.
    A file that awaits inspection counts as taken until it is refused.
    `error` is why the run as a whole has failed; a run that is DONE may still have failed files in its `report`.

    A scheduled run that changes nothing replaces the previous run if that had the same result. `repeats` counts the
    runs that it has replaced.
    """

    id: int
    job: int
    actor: str
    is_manual: int
    member: str
    epoch: int
    attempt: int
    state: str
    began_ms: int
    ended_ms: int
    error: str
    taken: int
    taken_bytes: int
    removed: int
    repeats: int
    report: PullRunReport

    @classmethod
    def of(cls, row: Sequence[Any]) -> Run:
        """Builds a run from the values of COLUMNS."""
        values = dict(zip(_NAMES, row, strict=True))
        values["report"] = PullRunReport.decode(values["report"])
        return cls(**values)

    @property
    def is_over(self) -> bool:
        """Whether the run has ended, in any way."""
        return self.state != RUNNING

    @property
    def is_idle(self) -> bool:
        """Whether it is a scheduled run that has neither taken nor removed a file."""
        return not (self.is_manual or self.taken or self.removed)


_NAMES = [one.name for one in fields(Run)]
COLUMNS = ", ".join(_NAMES)
