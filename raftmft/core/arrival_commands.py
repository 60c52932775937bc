"""The commands and tables of feature level 6: when uploads and downloads are complete, and what rules then deliver."""

from __future__ import annotations

from dataclasses import dataclass, field

from raftmft.core.command import Command, Path
from raftmft.core.manifest import Manifest
from raftmft.core.screening_commands import Verdict


@dataclass(frozen=True, slots=True)
class OpenChecksum(Command):
    """Opens a sender's fresh upload or tombstone without the right to read. Value: OpenRead's, "checksum_only"."""

    session: int
    path: Path


@dataclass(frozen=True, slots=True)
class TombstonesExpire(Command):
    """Deletes the tombstones that have expired at `now_ms`, so that their content can be deleted. Value: {}."""

    now_ms: int


@dataclass(frozen=True, slots=True)
class ReadReport(Command):
    """Ends of reads, in a batch: (session, open, bytes sent, file size, ending, byte ranges sent) each. Endings and
    ranges are as in downloads.py. Audited. Value: {}.
    """

    ends: tuple[tuple[int, int, int, int, str, tuple[tuple[int, int], ...]], ...]


@dataclass(frozen=True, slots=True)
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


@dataclass(frozen=True, slots=True)
class EventProgress(Command):
    """Saves what the action of this turn has achieved, for its later attempts. The turn continues. Value: {}."""

    event: int
    turn: int
    progress: str


ARRIVAL_COMMANDS: dict[int, type[Command]] = {
    170: OpenChecksum, 171: TombstonesExpire, 172: ReadReport, 173: EventAction, 174: EventProgress}

LAYOUT = (
    """CREATE TABLE fresh (
        file INTEGER PRIMARY KEY, version INTEGER NOT NULL, uid INTEGER NOT NULL, session INTEGER NOT NULL,
        period_ms INTEGER NOT NULL, until_ms INTEGER NOT NULL)""",
    "CREATE INDEX fresh_by_end ON fresh (until_ms)",
    """CREATE TABLE tombstones (
        uid INTEGER NOT NULL, parent INTEGER NOT NULL, name BLOB NOT NULL, file INTEGER NOT NULL,
        version INTEGER NOT NULL, mode INTEGER NOT NULL, atime INTEGER NOT NULL, mtime INTEGER NOT NULL,
        size INTEGER NOT NULL, depth INTEGER NOT NULL, ids BLOB NOT NULL, digest TEXT NOT NULL, tree INTEGER NOT NULL,
        session INTEGER NOT NULL, since_ms INTEGER NOT NULL, PRIMARY KEY (uid, parent, name)) WITHOUT ROWID""",
    "CREATE INDEX tombstones_by_age ON tombstones (since_ms)",
    """CREATE TABLE downloads (
        version INTEGER NOT NULL, user TEXT NOT NULL, touched_ms INTEGER NOT NULL, progress TEXT NOT NULL,
        PRIMARY KEY (version, user)) WITHOUT ROWID""",
    "CREATE INDEX downloads_by_age ON downloads (touched_ms)",
    # Events that exist when the level rises have no session, and stay unordered.
    "ALTER TABLE events ADD COLUMN session INTEGER NOT NULL DEFAULT 0",
    "ALTER TABLE events ADD COLUMN sequence INTEGER NOT NULL DEFAULT 0",
    "ALTER TABLE events ADD COLUMN blocked INTEGER NOT NULL DEFAULT 0",
    "ALTER TABLE events ADD COLUMN delay_ms INTEGER NOT NULL DEFAULT 0",
    "ALTER TABLE events ADD COLUMN progress TEXT NOT NULL DEFAULT ''",
    "CREATE INDEX events_ready ON events (member, rule, due_ms) WHERE state = 'waiting' AND blocked = 0",
    "CREATE INDEX events_in_order ON events (session, rule, blocked, sequence) WHERE state = 'waiting' AND session > 0",
    "CREATE INDEX events_provisional ON events (file) WHERE turn = 0 AND due_ms > 0",
    "CREATE INDEX held_by_session ON held (session)",
    # Until its event is done, a result keeps its content from being deleted.
    """CREATE TABLE event_results (
        event INTEGER NOT NULL, step INTEGER NOT NULL, facts TEXT NOT NULL, file INTEGER NOT NULL,
        file_version INTEGER NOT NULL, tree INTEGER NOT NULL, size INTEGER NOT NULL, depth INTEGER NOT NULL,
        ids BLOB NOT NULL, PRIMARY KEY (event, step)) WITHOUT ROWID""",
)
TABLES = {"fresh": "file", "tombstones": "uid, parent, name", "downloads": "version, user",
          "event_results": "event, step"}
