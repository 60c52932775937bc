"""Commands for rules and their events."""

from __future__ import annotations

from raftmft.core.command import (
    AUTOMATION,
    EVENT_ORDER,
    EXPECTED_FILES,
    RELEASE_0_4,
    RELEASE_0_5,
    RELEASE_0_7,
    Command,
    InPlan,
    command,
)


@command(130, AUTOMATION, in_plan=InPlan.ALONE)
class RuleSet(Command):
    """Sets a rule to `spec`, which is JSON, or removes it if `spec` is "". `version` must be the rule's current
    version, or 0 for a new rule. Value: {}.
    """

    name: str
    spec: str
    version: int = 0
    actor: str = ""


@command(131, AUTOMATION)
class Happened(Command):
    """Reports a trigger that only a clock or gossip can detect. It creates an event only if `mark` differs from the
    last mark for this rule and `subject`, so repeating it is safe. Value: {}.
    """

    rule: str
    trigger: str
    subject: str
    mark: int
    detail: str
    user: str = ""


@command(245, EXPECTED_FILES)
class EventAttempt(Command):
    """Reports the result of the action that was started in the event's `turn`, and audits the attempt. Value: {}.

    After an `error`, the action is retried in `delay_ms`, or the event fails if that is 0. The command is rejected as
    STALE_COMMAND if the turn is over.

    `action` and `answer` are those of ActionStep and ActionResult (audit/kinds.py), and must not contain secrets. The
    action worked on the result of step `result` (counted from 1), or on the event's file if that is 0.
    """

    event: int
    turn: int
    error: str = ""
    delay_ms: int = 0
    action: str = ""
    answer: str = ""
    result: int = 0


@command(174, EVENT_ORDER)
class EventProgress(Command):
    """Saves the progress of the current action for its later attempts. This does not end the turn. Value: {}."""

    event: int
    turn: int
    progress: str


@command(915, RELEASE_0_5)
class BatchesDue(Command):
    """Closes some of a rule's open batches that began before the scheduled time `due_ms`. Those that began far after
    `now_ms`, by a clock that has been set back since, count from `now_ms`. Value: {}.
    """

    rule: str
    due_ms: int
    now_ms: int


@command(916, RELEASE_0_5)
class BatchesStart(Command):
    """Starts or fails those of these closed batches that wait for nothing. Value: {"more": whether to repeat it}."""

    events: tuple[int, ...]


@command(917, RELEASE_0_5)
class BatchClose(Command):
    """Lets a batch start, or a withheld marker go on, with the files that it has. Value: {"events": 1}."""

    event: int
    actor: str = ""


@command(918, RELEASE_0_5)
class BatchesLack(Command):
    """Reports refused uploads, each as its user, its path and the last Raft index before the refusal. Value: {}."""

    uploads: tuple[tuple[str, str, int], ...]


@command(1240, RELEASE_0_7)
class MarkersPark(Command):
    """Takes lone markers out of their queues or, without `parks`, puts them back (marker_check.py). Value: {}."""

    events: tuple[int, ...]
    parks: bool


@command(1241, RELEASE_0_7)
class MessageInTransit(Command):
    """Reports an AS2 message that is being received into a user's directory, or has been stored (missing.py).

    `address` is the host whose markers wait for it, or ANY_ADDRESS, and is empty once the message is stored. `name` is
    known only when the message is complete. Value: {}.
    """

    user: str
    directory: str
    message: str
    address: str
    name: bytes = b""


@command(1095, RELEASE_0_5)
class EventsTimeOut(Command):
    """Fails some of the events that have waited too long for a confirmation (waits.py). Value: {}."""


@command(134, AUTOMATION)
class EventsTake(Command):
    """Distributes a batch of the waiting events of an unavailable member among the members in `heirs`. Value: {}."""

    member: str
    heirs: tuple[str, ...]


@command(135, AUTOMATION)
class EventRetry(Command):
    """Makes unfinished events due immediately, under the current definitions of their rules. With `drop`, it deletes
    them instead. Value: {"events": int}.
    """

    events: tuple[int, ...]
    drop: bool = False
    actor: str = ""


@command(1250, RELEASE_0_7)
class EventsFollow(Command):
    """Moves events that `member` owns, and is not running, to their rule's current version. Value: {"events": int}."""

    member: str
    events: tuple[int, ...]


@command(1251, RELEASE_0_7)
class EventsHold(Command):
    """Holds unfinished events for a decision. `what` says what an administrator has done. Value: {}."""

    events: tuple[int, ...]
    what: str


@command(1252, RELEASE_0_7)
class EventsConfirm(Command):
    """Records an administrator's word that the next delivery of these held events has been made.

    Value: {"events": the number of those that go on, "held": that of those whose next delivery needs a decision too}.
    """

    events: tuple[int, ...]
    actor: str


@command(136, RELEASE_0_4)
class RuleRewind(Command):
    """Follows a clock that was set back: the rule's schedule continues from `due_ms` at the latest. The time of its
    last run is kept as the mark of the subject REWOUND (triggers.py). Value: {}.
    """

    rule: str
    due_ms: int


@command(911, RELEASE_0_5)
class EventFilesSweep(Command):
    """Cleans up more of the files that an event no longer needs (file_lists.py). Value: {}."""

    event: int
