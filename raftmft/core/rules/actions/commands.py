"""Commands for the actions of rules on files, and for the tombstones that these actions leave."""

from __future__ import annotations

from dataclasses import field

from raftmft.core.command import FIFTH, SIXTH, Command, Path, Verdict, command
from raftmft.core.manifest import Manifest


@command(133, FIFTH)
class EventFile(Command):
    """An action on the event's file and its EventStep in one: copy, move, rename, delete; or write, of `content`.
    Value: {"again": True} if only a directory on the way to `target` was made.
    """

    event: int
    turn: int
    verb: str
    target: str = ""
    overwrite: bool = False
    content: Manifest | None = None
    digest: str = ""
    placement: int = 0


@command(173, SIXTH)
class EventAction(Command):
    """An action on a file, and its EventStep, in one entry. It replaces EventFile.

    `verb` is copy, move, rename or delete, of the result of step `result` (counted from 1), or of the event's file if
    that is 0. "write" publishes `content` as this step's result. "restore" only records `content` as the result of the
    earlier step `result`, and does not end the turn. `exists` is as in actions/targets.py. Rejected(UNINSPECTED)
    without the target's verdicts. Value: {"again": True} if only a directory on the way to `target` was made.
    """

    event: int
    turn: int
    verb: str
    target: str = ""
    exists: str = "wait"
    result: int = 0
    content: Manifest | None = None
    digest: str = ""
    placement: int = 0
    verdict: Verdict = field(default_factory=Verdict)


@command(170, SIXTH)
class OpenChecksum(Command):
    """Opens a sender's fresh upload or tombstone without the right to read. Value: OpenRead's, "checksum_only"."""

    session: int
    path: Path


@command(171, SIXTH)
class TombstonesExpire(Command):
    """Deletes the tombstones that have expired at `now_ms`, so that their content can be deleted. Value: {}."""

    now_ms: int
