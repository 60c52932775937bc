"""The tables of files, directories, uploads and downloads.

The ID of an inode, open or upload is normally the Raft index of the entry that created it, so an ID is never reused.
The roots of the trees that the Arrange command creates have negative IDs. Names are BLOBs, because they do not have to
be valid text. A partial upload never has the same name as a published entry.
"""

from __future__ import annotations

from raftmft.core.command import EIGHTH, ELEVENTH, FIRST, SECOND, SEVENTH, SIXTH, THIRTEENTH, TWELFTH
from raftmft.core.layout import Layout, Table


def _count(row: str, sign: str) -> str:
    """Returns the SQL with which a trigger adds or subtracts an inode's names in `directory_counts`: all names of a
    directory or link, and all but one of a file.
    """
    return (f"INSERT INTO directory_counts SELECT {row}.uid, {sign}({row}.nlink - ({row}.kind = 1)) "
            f"WHERE {row}.nlink > ({row}.kind = 1) AND {row}.id <= (SELECT inode FROM directory_scan) "
            "ON CONFLICT (tree) DO UPDATE SET names = names + excluded.names;")


_LEVEL_1 = (
    # An open outlives its session (left_ms > 0) until the member reports its end or is declared dead. `id` is the Raft
    # index of its entry, or its negated sequence number if RecordOpens recorded it. `at` is the Raft index of the state
    # that it reads.
    """CREATE TABLE opens (
        session INTEGER NOT NULL, id INTEGER NOT NULL, member TEXT NOT NULL, user TEXT NOT NULL,
        address TEXT NOT NULL, inode INTEGER NOT NULL, version INTEGER NOT NULL, path TEXT NOT NULL,
        digest TEXT NOT NULL, at INTEGER NOT NULL, left_ms INTEGER NOT NULL, PRIMARY KEY (session, id))
        WITHOUT ROWID""",
    "CREATE INDEX opens_by_member ON opens (member, at)",
    "CREATE INDEX opens_by_inode ON opens (inode)",
    "CREATE INDEX opens_left ON opens (left_ms) WHERE left_ms > 0",
    """CREATE TABLE inodes (
        id INTEGER PRIMARY KEY, kind INTEGER NOT NULL, mode INTEGER NOT NULL, uid INTEGER NOT NULL,
        gid INTEGER NOT NULL, atime INTEGER NOT NULL, mtime INTEGER NOT NULL, ctime INTEGER NOT NULL,
        size INTEGER NOT NULL, depth INTEGER NOT NULL, ids BLOB NOT NULL, digest TEXT NOT NULL,
        version INTEGER NOT NULL, nlink INTEGER NOT NULL, target BLOB NOT NULL)""",
    "CREATE INDEX inodes_by_version ON inodes (version) WHERE version > 0",
    "CREATE INDEX inodes_by_user ON inodes (uid, version) WHERE version > 0",
    """CREATE TABLE dentries (
        parent INTEGER NOT NULL, name BLOB NOT NULL, inode INTEGER NOT NULL, kind INTEGER NOT NULL,
        PRIMARY KEY (parent, name)) WITHOUT ROWID""",
    "CREATE INDEX dentries_by_inode ON dentries (inode)",
    """CREATE TABLE uploads (
        id INTEGER PRIMARY KEY, session INTEGER NOT NULL, uid INTEGER NOT NULL, parent INTEGER NOT NULL,
        name BLOB NOT NULL, file INTEGER NOT NULL, base INTEGER NOT NULL, truncate INTEGER NOT NULL,
        exclusive INTEGER NOT NULL, append INTEGER NOT NULL, mode INTEGER NOT NULL)""",
    "CREATE INDEX uploads_by_session ON uploads (session)",
    "CREATE INDEX uploads_by_file ON uploads (file) WHERE file > 0",
    # The versions from which a live upload has copied (copy-data). Their chunks are in use until the upload ends.
    """CREATE TABLE sources (
        upload INTEGER NOT NULL, inode INTEGER NOT NULL, version INTEGER NOT NULL, size INTEGER NOT NULL,
        depth INTEGER NOT NULL, ids BLOB NOT NULL, PRIMARY KEY (upload, inode, version)) WITHOUT ROWID""",
    # `upload` is the live upload that owns the prefix, or 0. `begun` is the last owner; it keeps an older upload from
    # replacing the prefix of a newer one.
    """CREATE TABLE partials (
        uid INTEGER NOT NULL, parent INTEGER NOT NULL, name BLOB NOT NULL, upload INTEGER NOT NULL,
        begun INTEGER NOT NULL, size INTEGER NOT NULL, depth INTEGER NOT NULL, ids BLOB NOT NULL,
        mode INTEGER NOT NULL, version INTEGER NOT NULL, touched_ms INTEGER NOT NULL,
        PRIMARY KEY (uid, parent, name)) WITHOUT ROWID""",
    "CREATE INDEX partials_by_upload ON partials (upload) WHERE upload > 0",
    "CREATE INDEX partials_by_parent ON partials (parent)",
    "CREATE INDEX partials_by_version ON partials (version)",
    "CREATE INDEX partials_idle ON partials (touched_ms) WHERE upload = 0",
)

_LEVEL_2 = (
    "CREATE INDEX uploads_by_name ON uploads (parent, name) WHERE file = 0",
    "INSERT INTO settings SELECT 'default.content.encryption', 'on' "
    "WHERE NOT EXISTS (SELECT 1 FROM inodes WHERE version > 0)",
)

_LEVEL_6 = (
    """CREATE TABLE fresh (
        file INTEGER PRIMARY KEY, version INTEGER NOT NULL, uid INTEGER NOT NULL, session INTEGER NOT NULL,
        period_ms INTEGER NOT NULL, until_ms INTEGER NOT NULL)""",
    "CREATE INDEX fresh_by_end ON fresh (until_ms)",
    """CREATE TABLE downloads (
        version INTEGER NOT NULL, user TEXT NOT NULL, touched_ms INTEGER NOT NULL, progress TEXT NOT NULL,
        PRIMARY KEY (version, user)) WITHOUT ROWID""",
    "CREATE INDEX downloads_by_age ON downloads (touched_ms)",
)

_LEVEL_7 = (
    # See directory_limits.py.
    "CREATE TABLE directory_counts (tree INTEGER PRIMARY KEY, names INTEGER NOT NULL)",
    "CREATE TABLE directory_scan (inode INTEGER NOT NULL)",
    f"INSERT INTO directory_scan VALUES ({-1 << 62})",
    f"CREATE TRIGGER count_inserted AFTER INSERT ON inodes WHEN new.kind != 1 BEGIN {_count('new', '+')} END",
    "CREATE TRIGGER count_deleted AFTER DELETE ON inodes WHEN old.nlink > (old.kind = 1) "
    f"BEGIN {_count('old', '-')} END",
    "CREATE TRIGGER count_updated AFTER UPDATE OF uid, nlink ON inodes WHEN max(old.nlink, new.nlink) > (old.kind = 1) "
    f"BEGIN {_count('old', '-')} {_count('new', '+')} END",
    # An existing cluster starts without a limit, because its users may already exceed the default.
    "INSERT INTO settings SELECT 'default.quota.max_directories', '0' WHERE EXISTS (SELECT 1 FROM users)",
)

_LEVEL_8 = (
    # Inline uploads change what an exclusive create notices, so an existing cluster has to opt in.
    "INSERT INTO settings SELECT 'default.upload.inline', 'off' WHERE EXISTS (SELECT 1 FROM users)",
)


def _charge(size: str) -> str:
    """Returns the SQL with which a trigger adds to the partial bytes of a resumable upload's home or folder."""
    return (f"UPDATE users SET partial_bytes = partial_bytes + {size} WHERE uid = old.tree; "
            f"UPDATE folders SET partial_bytes = partial_bytes + {size} WHERE id = old.tree;")


_RESUMABLE = (
    # See resumable_store.py.
    """CREATE TABLE resumable (
        id INTEGER PRIMARY KEY, uid INTEGER NOT NULL, link TEXT NOT NULL, key BLOB NOT NULL, tree INTEGER NOT NULL,
        parent INTEGER NOT NULL, name BLOB NOT NULL, length INTEGER, overwrite INTEGER NOT NULL, mtime INTEGER,
        metadata TEXT NOT NULL, is_complete INTEGER NOT NULL, size INTEGER NOT NULL, depth INTEGER NOT NULL,
        ids BLOB NOT NULL, version INTEGER NOT NULL, upload INTEGER NOT NULL, session INTEGER NOT NULL,
        address TEXT NOT NULL, touched_ms INTEGER NOT NULL)""",
    "CREATE UNIQUE INDEX resumable_by_key ON resumable (uid, link, key)",
    "CREATE INDEX resumable_by_owner ON resumable (uid, link, is_complete, touched_ms)",
    "CREATE INDEX resumable_by_name ON resumable (parent, name)",
    "CREATE INDEX resumable_by_version ON resumable (version) WHERE version > 0",
    "CREATE INDEX resumable_by_age ON resumable (touched_ms)",
    f"CREATE TRIGGER resumable_resized AFTER UPDATE OF size ON resumable BEGIN {_charge('new.size - old.size')} END",
    f"CREATE TRIGGER resumable_deleted AFTER DELETE ON resumable WHEN old.size > 0 BEGIN {_charge('-old.size')} END",
    "CREATE TRIGGER resumable_user_removed AFTER DELETE ON users BEGIN DELETE FROM resumable WHERE uid = old.uid; END",
    "CREATE TRIGGER resumable_directory_removed AFTER DELETE ON inodes WHEN old.kind = 0 "
    "BEGIN DELETE FROM resumable WHERE parent = old.id; END",
    "CREATE TRIGGER resumable_tree_changed AFTER UPDATE OF uid ON inodes WHEN old.kind = 0 AND new.uid != old.uid "
    "BEGIN DELETE FROM resumable WHERE parent = old.id; END",
)

_OVERWRITES = (
    # See `Uploads.has_unfinished_overwrite`. Removing a file's last name also changes its version.
    "CREATE TABLE overwrites (file INTEGER NOT NULL, uid INTEGER NOT NULL, PRIMARY KEY (file, uid)) WITHOUT ROWID",
    "CREATE INDEX overwrites_by_user ON overwrites (uid)",
    "CREATE TRIGGER overwrite_begun AFTER INSERT ON uploads WHEN new.file > 0 AND new.truncate "
    "BEGIN INSERT OR IGNORE INTO overwrites SELECT new.file, new.uid FROM sessions WHERE id = new.session "
    "AND protocol = 'ftps'; END",
    "CREATE TRIGGER overwrite_file_changed AFTER UPDATE OF version ON inodes "
    "BEGIN DELETE FROM overwrites WHERE file = old.id; END",
    "CREATE TRIGGER overwrite_file_removed AFTER DELETE ON inodes "
    "BEGIN DELETE FROM overwrites WHERE file = old.id; END",
    "CREATE TRIGGER overwrite_user_removed AFTER DELETE ON users BEGIN DELETE FROM overwrites WHERE uid = old.uid; END",
)

_SYMLINKS = (
    # See symlinks.py. A scope is a path in the link's tree, so it ends when the link moves to another tree.
    "CREATE TABLE symlinks (inode INTEGER PRIMARY KEY, scope BLOB)",
    "CREATE TABLE symlink_scan (inode INTEGER NOT NULL)",
    "INSERT INTO symlink_scan VALUES (0)",
    "CREATE TRIGGER symlink_removed AFTER DELETE ON inodes WHEN old.kind = 2 "
    "BEGIN DELETE FROM symlinks WHERE inode = old.id; END",
    "CREATE TRIGGER symlink_tree_changed AFTER UPDATE OF uid ON inodes WHEN old.kind = 2 AND new.uid != old.uid "
    "BEGIN INSERT OR REPLACE INTO symlinks VALUES (old.id, NULL); END",
)

LAYOUTS = {
    FIRST: Layout(_LEVEL_1, [
        Table("opens", "session, id", 16), Table("inodes", "id", 17), Table("dentries", "parent, name", 18),
        Table("uploads", "id", 19), Table("sources", "upload, inode, version", 20),
        Table("partials", "uid, parent, name", 21)]),
    SECOND: Layout(_LEVEL_2),
    SIXTH: Layout(_LEVEL_6, [Table("fresh", "file", 1), Table("downloads", "version, user", 3)]),
    SEVENTH: Layout(_LEVEL_7, [Table("directory_counts", "tree", 4), Table("directory_scan", "inode", 5)]),
    EIGHTH: Layout(_LEVEL_8),
    ELEVENTH: Layout(_RESUMABLE, [Table("resumable", "id")]),
    TWELFTH: Layout(_OVERWRITES, [Table("overwrites", "file, uid")]),
    THIRTEENTH: Layout(_SYMLINKS, [Table("symlinks", "inode"), Table("symlink_scan", "inode")]),
}
