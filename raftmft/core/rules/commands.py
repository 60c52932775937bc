"""Commands for rules and their events."""

from __future__ import annotations

from raftmft.core.command import FIFTH, SIXTH, Command, command


@command(130, FIFTH)
class RuleSet(Command):
    """The rule is `spec` (JSON; "" removes it), if it still has `version`: 0 for a new one. Value: {}."""

    name: str
    spec: str
    version: int = 0
    actor: str = ""


@command(131, FIFTH)
class Happened(Command):
    """What only a clock or gossip can tell. It is an event once for each `mark` of a `subject`. Value: {}."""

    rule: str
    trigger: str
    subject: str
    mark: int
    detail: str
    user: str = ""


@command(132, FIFTH)
class EventStep(Command):
    """How the action ended that was begun in the event's `turn`. After an `error` it is due again in `delay_ms`, or
    given up if that is 0. Rejected(STALE_COMMAND) if the turn is over. Value: {}.
    """

    event: int
    turn: int
    error: str = ""
    delay_ms: int = 0


@command(174, SIXTH)
class EventProgress(Command):
    """Saves what the action of this turn has achieved, for its later attempts. The turn continues. Value: {}."""

    event: int
    turn: int
    progress: str


@command(134, FIFTH)
class EventsTake(Command):
    """Some of the waiting events of a member that is gone are shared out. Value: {}."""

    member: str
    heirs: tuple[str, ...]


@command(135, FIFTH)
class EventRetry(Command):
    """Events that are not done are due now, by their rules as those are now; or are dropped. Value: {"events": int}."""

    events: tuple[int, ...]
    drop: bool = False
    actor: str = ""
