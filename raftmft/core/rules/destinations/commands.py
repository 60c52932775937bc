"""Commands for the destinations of actions."""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_5, Command, Frees, command


@command(925, RELEASE_0_5, Frees.NEVER)
class DestinationReport(Command):
    """Reports the `result` (health.py) of an attempt that `began` at this Raft index. `error` has no secrets, and
    `file` and `subject` identify what was sent. After a failure, `heir` makes the next probe. After a success,
    `needs_member` says that one member must continue to serve it. Value: {}.
    """

    name: str
    result: str
    began: int
    error: str = ""
    heir: str = ""
    file: int = 0
    subject: int = 0
    needs_member: bool = False


@command(926, RELEASE_0_5, Frees.NEVER)
class EventsRoute(Command):
    """Puts events that `member` owns, and is not running, into the queues of their destinations, on the members that
    serve those. With an `heir`, that member takes over the destinations from `member`. Value: {}.
    """

    member: str
    events: tuple[int, ...]
    heir: str = ""


@command(927, RELEASE_0_5)
class EventsExpire(Command):
    """Fails some of a member's events of a rule that have waited too long for a destination. Value: {"events": int}."""

    member: str
    rule: str
    destination: str


@command(928, RELEASE_0_5, Frees.NEVER)
class ConnectionPause(Command):
    """Pauses a connection, indefinitely if `duration_ms` is 0, or resumes it. Value: {}."""

    name: str
    is_paused: bool
    duration_ms: int = 0
    actor: str = ""
