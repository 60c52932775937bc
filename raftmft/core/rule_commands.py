"""The commands of rules and their events, and the tables that they write."""

from __future__ import annotations

from dataclasses import dataclass

from raftmft.core.command import Command
from raftmft.core.manifest import Manifest


@dataclass(frozen=True, slots=True)
class RuleSet(Command):
    """The rule is `spec` (JSON; "" removes it), if it still has `version`: 0 for a new one. Value: {}."""

    name: str
    spec: str
    version: int = 0
    actor: str = ""


@dataclass(frozen=True, slots=True)
class Happened(Command):
    """What only a clock or gossip can tell. It is an event once for each `mark` of a `subject`. Value: {}."""

    rule: str
    trigger: str
    subject: str
    mark: int
    detail: str
    user: str = ""


@dataclass(frozen=True, slots=True)
class EventStep(Command):
    """How the action ended that was begun in the event's `turn`. After an `error` it is due again in `delay_ms`, or
    given up if that is 0. Rejected(STALE_COMMAND) if the turn is over. Value: {}.
    """

    event: int
    turn: int
    error: str = ""
    delay_ms: int = 0


@dataclass(frozen=True, slots=True)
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


@dataclass(frozen=True, slots=True)
class EventsTake(Command):
    """Some of the waiting events of a member that is gone are shared out. Value: {}."""

    member: str
    heirs: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class EventRetry(Command):
    """Events that are not done are due now, by their rules as those are now; or are dropped. Value: {"events": int}."""

    events: tuple[int, ...]
    drop: bool = False
    actor: str = ""


RULE_COMMANDS: dict[int, type[Command]] = {
    130: RuleSet, 131: Happened, 132: EventStep, 133: EventFile, 134: EventsTake, 135: EventRetry}

LAYOUT = (
    """CREATE TABLE rules (
        name TEXT PRIMARY KEY, version INTEGER NOT NULL, since_ms INTEGER NOT NULL, waiting INTEGER NOT NULL DEFAULT 0,
        failed INTEGER NOT NULL DEFAULT 0, done INTEGER NOT NULL DEFAULT 0, missed INTEGER NOT NULL DEFAULT 0,
        loops INTEGER NOT NULL DEFAULT 0) WITHOUT ROWID""",
    # A version is kept while an event names it.
    "CREATE TABLE rule_specs (version INTEGER PRIMARY KEY, spec TEXT NOT NULL)",
    "CREATE TABLE rule_marks (rule TEXT NOT NULL, subject TEXT NOT NULL, mark INTEGER NOT NULL, "
    "PRIMARY KEY (rule, subject)) WITHOUT ROWID",
    # Until it is done, an event keeps the content that it tells of from being deleted.
    """CREATE TABLE events (
        id INTEGER PRIMARY KEY, rule TEXT NOT NULL, version INTEGER NOT NULL, facts TEXT NOT NULL, member TEXT NOT NULL,
        file INTEGER NOT NULL, file_version INTEGER NOT NULL, tree INTEGER NOT NULL, size INTEGER NOT NULL,
        depth INTEGER NOT NULL, ids BLOB NOT NULL, state TEXT NOT NULL DEFAULT 'waiting',
        step INTEGER NOT NULL DEFAULT 0, turn INTEGER NOT NULL DEFAULT 0, attempts INTEGER NOT NULL DEFAULT 0,
        due_ms INTEGER NOT NULL DEFAULT 0, error TEXT NOT NULL DEFAULT '')""",
    "CREATE INDEX events_due ON events (member, rule, due_ms) WHERE state = 'waiting'",
    "CREATE INDEX events_by_state ON events (state)",
    "CREATE INDEX events_by_version ON events (version)",
    # Uploads that an fsync has published: their event comes with their CLOSE.
    "CREATE TABLE unclosed (upload INTEGER PRIMARY KEY, facts TEXT NOT NULL)",
)
TABLES = {"rules": "name", "rule_specs": "version", "rule_marks": "rule, subject", "events": "id", "unclosed": "upload"}
