"""One row of the event queue (events.py)."""

from __future__ import annotations

from typing import NamedTuple

from raftmft.core.manifest import Manifest
from raftmft.core.rules.registry import Facts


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

    @property
    def content(self) -> Manifest:
        """The content of the file at the time of the event."""
        return Manifest(self.size, self.depth, self.ids)

    @property
    def is_provisional(self) -> bool:
        """Whether the event was delayed or held because its upload may be unfinished, and has not run."""
        return not self.turn and self.due_ms > 0
