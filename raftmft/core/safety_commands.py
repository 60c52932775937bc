"""The commands and tables of feature level 7: limits on the work of one entry, and protection from accidental loss."""

from __future__ import annotations

from dataclasses import dataclass

from raftmft.core.command import Command


@dataclass(frozen=True, slots=True)
class PlanStart(Command):
    """Commits to a plan (plans.py): its steps are the `parts` that were staged as `plan`, and then `rest`.

    Rejected(BUSY) while another plan is in progress. Value: {}.
    """

    plan: str
    parts: int
    rest: bytes
    actor: str = ""


@dataclass(frozen=True, slots=True)
class PlanStep(Command):
    """Applies the next step of a plan, or with `give_up` stops the plan. Any member may propose it at any time.

    Value: {"finished": bool, "sessions": [those that ended]}. Rejected if the plan has stopped.
    """

    plan: str
    give_up: bool = False


@dataclass(frozen=True, slots=True)
class TrashEvict(Command):
    """Purges these versions from a tree's trash early, as long as it exceeds its size limit. Value: {}."""

    tree: int
    versions: tuple[int, ...]


SAFETY_COMMANDS: dict[int, type[Command]] = {180: PlanStart, 181: PlanStep, 182: TrashEvict}

FIRST_SYNTHETIC_VERSION = 1 << 52
SYNTHETIC_VERSION = f"(version < 0 OR version >= {FIRST_SYNTHETIC_VERSION})"
"""SQL: the `version` of a row in `kept` is not a Raft index."""
RESULT_POSITION = "max(file_version, 1)"
"""SQL: a result that was never published has no version, and is visited at the start of a walk (contents.py)."""


def _count(row: str, sign: str) -> str:
    """SQL for a trigger: adds or subtracts all names of a directory or link, or all but one of a file."""
    return (f"INSERT INTO directory_counts SELECT {row}.uid, {sign}({row}.nlink - ({row}.kind = 1)) "
            f"WHERE {row}.nlink > ({row}.kind = 1) AND {row}.id <= (SELECT inode FROM directory_scan) "
            "ON CONFLICT (tree) DO UPDATE SET names = names + excluded.names;")


LAYOUT: tuple[str, ...] = (
    # For the walks of contents.py.
    "CREATE INDEX events_by_content ON events (file_version) WHERE size > 0",
    f"CREATE INDEX event_results_by_content ON event_results ({RESULT_POSITION})",
    "CREATE INDEX tombstones_by_content ON tombstones (version)",
    f"CREATE INDEX kept_synthetic ON kept (at) WHERE {SYNTHETIC_VERSION}",
    # `done` of `steps` are applied, by so many `entries`. `code` and `error` say why the plan stopped.
    """CREATE TABLE plans (
        plan TEXT PRIMARY KEY, actor TEXT NOT NULL, steps INTEGER NOT NULL, done INTEGER NOT NULL,
        entries INTEGER NOT NULL, code TEXT NOT NULL, error TEXT NOT NULL, touched_ms INTEGER NOT NULL)
        WITHOUT ROWID""",
    "CREATE TABLE plan_steps (step INTEGER PRIMARY KEY, data BLOB NOT NULL)",
    "ALTER TABLE grants ADD COLUMN subdirectory TEXT NOT NULL DEFAULT ''",
    "CREATE INDEX grants_with_subdirectory ON grants (folder) WHERE subdirectory != ''",
    # Who supplied a content, if that is not the user who created the file: see enforcement/gate.py.
    "ALTER TABLE ages ADD COLUMN author INTEGER",
    "ALTER TABLE kept ADD COLUMN author INTEGER",
    # Content from before the Raft index `changed_at` stays restorable if it is due by `until_ms`: retention/expiry.py.
    "CREATE TABLE expiry_grace (tree INTEGER PRIMARY KEY, changed_at INTEGER NOT NULL, until_ms INTEGER NOT NULL)",
    "ALTER TABLE held ADD COLUMN uploader TEXT NOT NULL DEFAULT ''",  # JSON: inspection/uploaders.py
    "CREATE INDEX held_without_uploader ON held (id) WHERE uploader = ''",
    # See directory_limits.py.
    "CREATE TABLE directory_counts (tree INTEGER PRIMARY KEY, names INTEGER NOT NULL)",
    "CREATE TABLE directory_scan (inode INTEGER NOT NULL)",
    f"INSERT INTO directory_scan VALUES ({-1 << 62})",
    f"CREATE TRIGGER count_inserted AFTER INSERT ON inodes WHEN new.kind != 1 BEGIN {_count('new', '+')} END",
    "CREATE TRIGGER count_deleted AFTER DELETE ON inodes WHEN old.nlink > (old.kind = 1) "
    f"BEGIN {_count('old', '-')} END",
    "CREATE TRIGGER count_updated AFTER UPDATE OF uid, nlink ON inodes WHEN max(old.nlink, new.nlink) > (old.kind = 1) "
    f"BEGIN {_count('old', '-')} {_count('new', '+')} END",
    # An upgrade must not stop partners who have more than the default already.
    "INSERT INTO settings SELECT 'default.quota.max_directories', '0' WHERE EXISTS (SELECT 1 FROM users)",
)
TABLES: dict[str, str] = {"plans": "plan", "plan_steps": "step", "expiry_grace": "tree", "directory_counts": "tree",
                          "directory_scan": "inode"}
