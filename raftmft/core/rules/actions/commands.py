"""Commands for the actions of rules on files, and for the tombstones that these actions leave."""

from __future__ import annotations

from raftmft.core.command import (
    EVENT_ORDER,
    EXPECTED_FILES,
    RELEASE_0_4,
    RELEASE_0_5,
    RELEASE_0_7,
    Command,
    Frees,
    Path,
    TypedCommand,
    Verdict,
    command,
)
from raftmft.core.manifest import Manifest
from raftmft.core.values import OpenValue

IF_NEXT = -1
"""As the `turn` of EventFileAttempt: the first one, if the event is not blocked and `FileActions.is_plain` applies."""


@command(173, EVENT_ORDER)
class EventAction(Command):
    """Performs an action on a file, and completes the step, in one log entry.

    The verbs copy, move, rename and delete work on the result of step `result` (counted from 1), or on the event's file
    if that is 0. "write" publishes `content` as this step's result. "restore" only records `content` as the result of
    the earlier step `result`, and does not end the turn. For `exists`, see targets.py and intermediates.py. From
    feature level 14, "pass" makes a batch's marker a result of this step.

    The command is rejected as UNINSPECTED if it lacks a verdict that the target requires. Value: {"again": True} if
    only a missing directory of `target` was created, in which case the command must be proposed again; otherwise {}.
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
    verdict: Verdict = Verdict()


@command(246, EXPECTED_FILES)
class EventFileAttempt(Command):
    """Like EventAction, which it supersedes at level 10, but also writes the attempt to the audit log if it ends the
    turn. `action` and `answer` are as in EventAttempt.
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
    verdict: Verdict = Verdict()
    action: str = ""
    answer: str = ""


@command(650, RELEASE_0_4, Frees.RARELY)
class EventEntry(Command):
    """Publishes one entry of the archive that the event's step unpacks. Without `content`, `target` is a directory.

    The same log entry changes the event's progress from `before` to `after`, and the command is rejected as
    STALE_COMMAND if that is not `before`. Each file is therefore published once, whichever members try. The turn ends
    only if the verdict refuses the file. The other fields are as in EventFileAttempt.

    Value: {"again": True} as for EventAction, {"refused": the event's error}, or {}.
    """

    event: int
    turn: int
    before: str
    after: str
    target: str
    exists: str = "wait"
    result: int = 0
    content: Manifest | None = None
    digest: str = ""
    placement: int = 0
    verdict: Verdict = Verdict()
    action: str = ""

    def as_action(self) -> EventAction:
        """Returns the action that publishes the file."""
        return EventAction(
            self.event,
            self.turn,
            "copy",
            self.target,
            self.exists,
            self.result,
            self.content,
            self.digest,
            self.placement,
            self.verdict,
        )


@command(1384, RELEASE_0_7, Frees.RARELY)
class EventEntryInline(Command):
    """Applies `entry` with the content that is in `stored`, as for PutFile, instead of its own."""

    entry: EventEntry
    manifest: Manifest
    stored: bytes


@command(910, RELEASE_0_5)
class EventResult(Command):
    """Stores a private result of `step` at `position` in that step's list (file_lists.py). The position must be the
    list's end, or have a discarded result. Otherwise the command is rejected as STALE_COMMAND.

    The input was the file at `item` in the result of step `result`. `target` is the path that a visible result would
    have, which decides the inspection. A file of an archive has the facts `entry` and `subdirectory`. Any other result
    of the current step ends the turn, and so does a refusal. The other fields are as in EventFileAttempt.

    Value: {"refused": the event's error} or {}.
    """

    event: int
    turn: int
    step: int
    position: int
    result: int
    item: int
    target: str = ""
    content: Manifest | None = None
    digest: str = ""
    placement: int = 0
    verdict: Verdict = Verdict()
    action: str = ""
    answer: str = ""
    entry: tuple[int, ...] = ()
    subdirectory: str = ""

    def as_action(self) -> EventAction:
        """Returns the action that would publish the result."""
        return EventAction(
            self.event,
            self.turn,
            "write",
            self.target,
            "wait",
            self.result,
            self.content,
            self.digest,
            self.placement,
            self.verdict,
        )


@command(170, EVENT_ORDER)
class OpenChecksum(TypedCommand[OpenValue]):
    """Opens the sender's own fresh upload or tombstone for a checksum, which does not require the read right."""

    session: int
    path: Path


@command(171, EVENT_ORDER)
class TombstonesExpire(Command):
    """Deletes the tombstones that have expired at `now_ms`, so that their content can be deleted. Value: {}."""

    now_ms: int
