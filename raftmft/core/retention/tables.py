"""The tables of retention policies, previous versions, the trash, legal holds and keepers.

`time_ms` is a date for display, and `stamp_ms` is the leader's timestamp at which the clock last advanced. The other
times in milliseconds are on the retention clock (enforcement/policies.py).
"""

from __future__ import annotations

from raftmft.core.command import AUTOMATION, FULL_BACKUPS, RELEASE_0_4, RELEASE_0_5, RELEASE_0_7, SAFE_TRASH
from raftmft.core.layout import Layout, Table

FIRST_SYNTHETIC_VERSION = 1 << 52
SYNTHETIC_VERSION = f"(version < 0 OR version >= {FIRST_SYNTHETIC_VERSION})"
"""An SQL condition that is true if the `version` of a row in `kept` is not a Raft index."""

IS_HELD = """EXISTS (SELECT 1 FROM holds h CROSS JOIN policies p USING (tree) WHERE h.tree = kept.tree
    AND (instr(p.path || kept.path || '/', h.path || '/') = 1 OR h.inode IN (
        WITH RECURSIVE up(id) AS (SELECT kept.inode UNION SELECT parent FROM up JOIN dentries ON inode = up.id)
        SELECT id FROM up)))"""
"""An SQL condition that is true if a row in `kept`, or its file, is at or below a held path. Requires level 16."""

_LEVEL_5 = (
    "CREATE TABLE retention (clock_ms INTEGER NOT NULL, stamp_ms INTEGER NOT NULL, directories INTEGER NOT NULL)",
    "INSERT INTO retention VALUES (0, 0, 0)",
    """CREATE TABLE policies (
        tree INTEGER PRIMARY KEY, path TEXT NOT NULL, offset_ms INTEGER NOT NULL, expire_s INTEGER NOT NULL,
        archive TEXT NOT NULL, versions INTEGER NOT NULL, trash_s INTEGER NOT NULL, max_kept_bytes INTEGER NOT NULL,
        write_once_s INTEGER NOT NULL, holds INTEGER NOT NULL, kept_files INTEGER NOT NULL, kept_bytes INTEGER NOT NULL,
        scanned INTEGER)""",
    # Expiry counts from `turn_ms`. It normally equals `since_ms`, is later if the expiry was postponed, and is NULL if
    # the file was under a legal hold when it was due.
    "CREATE TABLE ages (file INTEGER PRIMARY KEY, tree INTEGER NOT NULL, since_ms INTEGER NOT NULL, turn_ms INTEGER)",
    "CREATE INDEX ages_by_turn ON ages (tree, turn_ms)",
    "CREATE INDEX ages_put_off ON ages (tree) WHERE turn_ms > since_ms",
    # A previous version of `file`, or trash if that is 0. `at` is the Raft index at which it was replaced or removed.
    """CREATE TABLE kept (
        version INTEGER PRIMARY KEY, tree INTEGER NOT NULL, file INTEGER NOT NULL, path TEXT NOT NULL,
        at INTEGER NOT NULL, time_ms INTEGER NOT NULL, gone_ms INTEGER NOT NULL, maker INTEGER NOT NULL,
        mode INTEGER NOT NULL, mtime INTEGER NOT NULL, digest TEXT NOT NULL, size INTEGER NOT NULL,
        depth INTEGER NOT NULL, ids BLOB NOT NULL)""",
    "CREATE INDEX kept_by_tree ON kept (tree)",
    "CREATE INDEX kept_by_path ON kept (tree, path, at)",
    "CREATE INDEX kept_by_file ON kept (file, at) WHERE file > 0",
    "CREATE INDEX kept_in_trash ON kept (tree, gone_ms) WHERE file = 0",
    """CREATE TABLE holds (
        id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE, tree INTEGER NOT NULL, inode INTEGER NOT NULL,
        path TEXT NOT NULL, reason TEXT NOT NULL, actor TEXT NOT NULL, time_ms INTEGER NOT NULL)""",
    "CREATE INDEX holds_by_inode ON holds (inode)",
    "CREATE TABLE keepers (name TEXT PRIMARY KEY, proof TEXT NOT NULL) WITHOUT ROWID",
    """CREATE TABLE keeper_requests (
        id INTEGER PRIMARY KEY, subject TEXT NOT NULL UNIQUE, what TEXT NOT NULL, proofs TEXT NOT NULL,
        keeper TEXT NOT NULL, time_ms INTEGER NOT NULL, until_ms INTEGER NOT NULL)""",
)

_LEVEL_7 = (
    f"CREATE INDEX kept_synthetic ON kept (at) WHERE {SYNTHETIC_VERSION}",
    # The user who supplied the content, who can differ from the file's creator; see enforcement/gate.py.
    "ALTER TABLE ages ADD COLUMN author INTEGER",
    "ALTER TABLE kept ADD COLUMN author INTEGER",
    # Content from before the Raft index `changed_at` stays restorable if it is due by `until_ms`; see expiry.py.
    "CREATE TABLE expiry_grace (tree INTEGER PRIMARY KEY, changed_at INTEGER NOT NULL, until_ms INTEGER NOT NULL)",
)

_LEVEL_9 = (
    # See enforcement/history.py. A history covers the state's times from `since_ms`, which is NULL while its rows are
    # being deleted. `clock_ms` is when `since_ms` last advanced, and `restores` counts the restores that pin the trash.
    """CREATE TABLE histories (
        tree INTEGER PRIMARY KEY, since_ms INTEGER, clock_ms INTEGER NOT NULL, restores INTEGER NOT NULL,
        pinned_until_ms INTEGER NOT NULL)""",
    """CREATE TABLE past_names (
        tree INTEGER NOT NULL, parent INTEGER NOT NULL, name BLOB NOT NULL, time_ms INTEGER NOT NULL,
        inode INTEGER NOT NULL, PRIMARY KEY (tree, parent, name, time_ms)) WITHOUT ROWID""",
    "CREATE INDEX past_names_by_time ON past_names (tree, time_ms)",
    """CREATE TABLE past_inodes (
        tree INTEGER NOT NULL, inode INTEGER NOT NULL, time_ms INTEGER NOT NULL, kind INTEGER NOT NULL,
        mode INTEGER NOT NULL, mtime INTEGER NOT NULL, maker INTEGER NOT NULL, version INTEGER NOT NULL,
        size INTEGER NOT NULL, digest TEXT NOT NULL, target BLOB NOT NULL, fingerprint BLOB NOT NULL,
        PRIMARY KEY (tree, inode, time_ms)) WITHOUT ROWID""",
    "CREATE INDEX past_inodes_by_time ON past_inodes (tree, time_ms)",
)


def is_stale_history(row: str) -> str:
    """Returns an SQL condition that is true if a row of `histories` has ended, or has rows that it does not cover."""
    return f"{row}.since_ms IS NULL OR " + " OR ".join(
        f"EXISTS (SELECT 1 FROM {table} WHERE tree = {row}.tree AND time_ms <= {row}.since_ms)"
        for table in ("past_names", "past_inodes")
    )


_LEVEL_13 = (
    # See enforcement/minimum_periods.py. An entry's `gone_ms` is `until_ms` until then, and `deleted_ms` afterwards.
    """CREATE TABLE protected_trash (
        version INTEGER PRIMARY KEY, tree INTEGER NOT NULL, deleted_ms INTEGER NOT NULL, until_ms INTEGER NOT NULL)""",
    "CREATE INDEX protected_trash_by_end ON protected_trash (tree, until_ms)",
    "CREATE INDEX protected_trash_by_deletion ON protected_trash (tree, deleted_ms)",
    "CREATE TRIGGER kept_deleted AFTER DELETE ON kept BEGIN "
    "DELETE FROM protected_trash WHERE version = old.version; END",
    # The queue of `RetentionHistory.sweep`.
    "CREATE TABLE stale_histories (tree INTEGER PRIMARY KEY)",
    "INSERT INTO stale_histories SELECT tree FROM histories",
    f"CREATE TRIGGER history_advanced AFTER UPDATE OF since_ms ON histories WHEN {is_stale_history('new')} "
    "BEGIN INSERT INTO stale_histories VALUES (new.tree) ON CONFLICT (tree) DO NOTHING; END",
    "CREATE INDEX policies_changed ON policies (tree) WHERE scanned NOT NULL",
    "CREATE INDEX policies_by_archive ON policies (archive)",
    "CREATE INDEX holds_by_tree ON holds (tree)",
)

# See enforcement/default_trash.py.
_DEFAULT_TRASH = (
    "ALTER TABLE policies ADD COLUMN default_trash_s INTEGER NOT NULL DEFAULT 0",
    "ALTER TABLE policies ADD COLUMN former_trash_s INTEGER NOT NULL DEFAULT 0",
    "ALTER TABLE policies ADD COLUMN former_until_ms INTEGER NOT NULL DEFAULT -1",
    "ALTER TABLE policies ADD COLUMN default_max_bytes INTEGER NOT NULL DEFAULT 0",
)

_LEVEL_16 = (
    # A copy of a file that was rewritten in quick succession. Such copies are the first to give way to uploads.
    "ALTER TABLE kept ADD COLUMN is_surplus INTEGER NOT NULL DEFAULT 0",
    "CREATE INDEX kept_surplus ON kept (tree, gone_ms) WHERE is_surplus",
    # The file that had the content, or 0. Unlike `file`, it stays in the trash, so a move differs from a deletion.
    "ALTER TABLE kept ADD COLUMN inode INTEGER NOT NULL DEFAULT 0",
    "CREATE INDEX kept_by_inode ON kept (inode, at)",
    # The only user who may see the row, or 0 for none. With NULL, the rights at its path decide.
    "ALTER TABLE kept ADD COLUMN only_for INTEGER",
    # See enforcement/removed_trees.py.
    "ALTER TABLE kept ADD COLUMN left_with_tree INTEGER NOT NULL DEFAULT 0",
    "CREATE INDEX policies_removed ON policies (path) WHERE instr(path, ':removed:')",
    "ALTER TABLE protected_trash ADD COLUMN reason TEXT NOT NULL DEFAULT ''",
    "UPDATE protected_trash SET reason = 'recalled' WHERE version IN (SELECT version FROM recalled)",
    "ALTER TABLE policies ADD COLUMN former_ends_ms INTEGER",
)

LAYOUTS = {
    AUTOMATION: Layout(
        _LEVEL_5,
        [
            Table("retention", "clock_ms", 1, is_configuration=False, is_rehearsed=True),
            Table("policies", "tree", 2, is_configuration=True, is_rehearsed=True),
            Table("ages", "file", 3, is_configuration=False, is_rehearsed=False),
            Table("kept", "version", 4, is_configuration=False, is_rehearsed=True),
            Table("holds", "id", 5, is_configuration=True, is_rehearsed=True),
            Table("keepers", "name", 6, is_configuration=True, is_rehearsed=True),
            Table("keeper_requests", "id", 7, is_configuration=False, is_rehearsed=True),
        ],
    ),
    SAFE_TRASH: Layout(_LEVEL_7, [Table("expiry_grace", "tree", 3, is_configuration=False, is_rehearsed=True)]),
    FULL_BACKUPS: Layout(
        _LEVEL_9,
        [
            Table("histories", "tree", is_configuration=False, is_rehearsed=True),
            Table("past_names", "tree, parent, name, time_ms", is_configuration=False, is_rehearsed=False),
            Table("past_inodes", "tree, inode, time_ms", is_configuration=False, is_rehearsed=False),
        ],
    ),
    RELEASE_0_4: Layout(
        _LEVEL_13,
        [
            Table("protected_trash", "version", is_configuration=False, is_rehearsed=False),
            Table("stale_histories", "tree", is_configuration=False, is_rehearsed=True),
        ],
    ),
    RELEASE_0_5: Layout(_DEFAULT_TRASH, []),
    RELEASE_0_7: Layout(_LEVEL_16, []),
}
