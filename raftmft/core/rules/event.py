"""One row of the event queue (events.py)."""

from __future__ import annotations

import json
from typing import NamedTuple

from raftmft.core.manifest import Manifest
from raftmft.core.rules.registry import Facts

ALL_FILES = 1 << 40
NO_STEP = 1 << 30
HELD, UNKNOWN = HOLDS = ("held", "unknown")
"""Why a failed event awaits a decision (holds.py): it may be unwanted, or it may have delivered its file."""
ASK_RECEIVER = "ask the receiver, and retry the event, with --delivered if it has the file"
"""Ends the error of a held event that `--delivered` can settle. It is stored, and cannot be reworded."""


class StepRecord(NamedTuple):
    """What a step had done when its event was last retried under a changed rule (retries.py).

    `work` identifies the action, `source` the conversion that feeds it, and `choice` is a push's file=. `shape` lists
    the earlier actions that change the number of files. `key` is the step's number in idempotency keys. The step has
    finished its first `files` files, and has saved `progress` for the next.
    """

    work: str
    source: str
    choice: str
    shape: str
    key: int
    files: int = 0
    progress: str = ""


class Wait(NamedTuple):
    """The confirmation that a step awaits (waits.py). `token` identifies it, and `text` names it for administrators.

    `action` and `result` are those of the attempt's EventAttempt.
    """

    token: int
    text: str
    action: str = ""
    result: int = 0
    has_more_files: bool = False


class Event(NamedTuple):
    """An event. `file` is the inode that it concerns, or 0. `step` is the index of its next action."""

    id: int
    rule: str
    version: int
    facts: Facts
    member: str
    file: int
    file_version: int
    tree: int
    size: int
    depth: int
    ids: bytes
    state: str
    step: int
    turn: int
    attempts: int
    due_ms: int
    error: str
    session: int = 0
    sequence: int = 0
    blocked: int = 0
    delay_ms: int = 0
    progress: str = ""
    item: int = 0
    lane: str = ""
    destination: str = ""
    source: str = ""
    role: int = 0
    awaits: str = ""
    files_done: int = 0
    records: str = ""
    hold: str = ""

    @property
    def step_records(self) -> list[StepRecord]:
        """The decoded `records`, or none if the event has not been retried under a changed rule."""
        return [StepRecord(*record) for record in json.loads(self.records or "[]")]

    @property
    def record(self) -> StepRecord:
        """The record of the current step. `files_done` counts the files that the step has passed since the retry."""
        return next(iter(self.step_records[self.step :]), StepRecord("", "", "", "", self.step + 1))

    @property
    def is_repetition(self) -> bool:
        """Whether the current step has finished its current file before."""
        return self.files_done < self.record.files

    @property
    def resumed_progress(self) -> str:
        """The progress that the current step had saved for its current file before the retry."""
        return self.record.progress if self.files_done == self.record.files else ""

    @property
    def routed_step(self) -> int:
        """The step that decides the event's destination. One that has nothing left to send waits for no server."""
        return NO_STEP if self.records and self.record.files == ALL_FILES else self.step

    @property
    def wait(self) -> Wait:
        """The decoded `awaits`, which must not be empty."""
        return Wait(*json.loads(self.awaits))

    @property
    def content(self) -> Manifest:
        """The content of the file at the time of the event."""
        return Manifest(self.size, self.depth, self.ids)

    @property
    def is_set_aside(self) -> bool:
        """Whether it is held because of a change or a restore, and not because of what its last attempt has found."""
        return self.hold == HELD or self.asks_receiver

    @property
    def asks_receiver(self) -> bool:
        """Whether it is held because a receiver may have its file without a record of that, as after `resume`."""
        return bool(self.hold) and self.error.endswith(ASK_RECEIVER)

    @property
    def is_provisional(self) -> bool:
        """Whether the event was delayed or held because its upload may be unfinished, and has not run."""
        return not self.turn and self.due_ms > 0
