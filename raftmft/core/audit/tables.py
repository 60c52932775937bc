"""The tables of the audit log, its packs and its syslog receiver.

The table `audit` is not part of the digest, which would otherwise take longer the older the cluster is. The head of its
hash chain and its number of records, which are both in `clock`, represent it.
"""

from __future__ import annotations

from raftmft.core.command import AUTOMATION, BASELINE, EXPECTED_FILES, RELEASE_0_4
from raftmft.core.layout import Layout, Table

_LEVEL_1 = (
    """CREATE TABLE audit (
        idx INTEGER NOT NULL, n INTEGER NOT NULL, time INTEGER NOT NULL, kind TEXT NOT NULL, user TEXT, path TEXT,
        target TEXT, member TEXT, address TEXT, session INTEGER, size INTEGER, digest TEXT, outcome TEXT NOT NULL,
        hash BLOB NOT NULL, PRIMARY KEY (idx, n)) WITHOUT ROWID""",
)

_LEVEL_5 = (
    """CREATE TABLE audit_packs (
        version INTEGER PRIMARY KEY, start INTEGER NOT NULL, records INTEGER NOT NULL, first INTEGER NOT NULL,
        last INTEGER NOT NULL, first_ms INTEGER NOT NULL, last_ms INTEGER NOT NULL, previous BLOB NOT NULL,
        head BLOB NOT NULL, root BLOB NOT NULL, size INTEGER NOT NULL, ids BLOB NOT NULL)""",
    "CREATE TABLE audit_blooms (version INTEGER PRIMARY KEY, bloom BLOB NOT NULL)",
    """CREATE TABLE syslog (
        version INTEGER PRIMARY KEY, address TEXT NOT NULL, ca TEXT NOT NULL, sealed_identity BLOB NOT NULL,
        format TEXT NOT NULL, sent INTEGER NOT NULL, error TEXT NOT NULL)""",
)

_LEVEL_10 = (
    # Both prevent duplicate records; see fs/failures.py.
    "CREATE TABLE failure_batches (member TEXT PRIMARY KEY, batch BLOB NOT NULL) WITHOUT ROWID",
    "CREATE TABLE failed_uploads (number INTEGER PRIMARY KEY, upload INTEGER NOT NULL UNIQUE)",
)

_LEVEL_13 = (
    # All records before the Raft index `idx` existed at this time of the retention clock; see DESIGN.md.
    "CREATE TABLE audit_marks (clock_ms INTEGER PRIMARY KEY, idx INTEGER NOT NULL)",
)

LAYOUTS = {
    BASELINE: Layout(_LEVEL_1, [Table("audit", None, is_configuration=False, is_rehearsed=False)]),
    AUTOMATION: Layout(
        _LEVEL_5,
        [
            Table("audit_packs", "version", 8, is_configuration=False, is_rehearsed=False),
            Table("audit_blooms", "version", 9, is_configuration=False, is_rehearsed=False),
            Table("syslog", "version", 10, is_configuration=True, is_rehearsed=True),
        ],
    ),
    EXPECTED_FILES: Layout(
        _LEVEL_10,
        [
            Table("failure_batches", "member", is_configuration=False, is_rehearsed=True),
            Table("failed_uploads", "number", is_configuration=False, is_rehearsed=False),
        ],
    ),
    RELEASE_0_4: Layout(_LEVEL_13, [Table("audit_marks", "clock_ms", is_configuration=False, is_rehearsed=True)]),
}
