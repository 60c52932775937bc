"""Estimates from the files of a stopped member what content it stores, and whether others have copies."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from raftmft.cluster.repair_marker import Marker
from raftmft.core.members.registry import STORELESS
from raftmft.errors import ConfigError
from raftmft.node.host.datadir import DataDir

MANY_FILES = 1000
"""Of this many different files, every storing member owns some."""


class StoredShare(NamedTuple):
    """The number of other storing members and of copies, and whether this member has evidently stored content."""

    others: int
    replicas: int
    has_content: bool


def read_share(data_dir: DataDir) -> StoredShare | None:
    """Reads the state without verifying or changing it. Returns None if that fails."""
    # A reader must not create a WAL, because the next start draws conclusions from its absence (raft/state_file.py).
    access = "mode=ro" if Path(f"{data_dir.state}-wal").exists() else "immutable=1"
    try:
        me = data_dir.read_seed().me
        with closing(sqlite3.connect(f"{data_dir.state.as_uri()}?{access}", uri=True)) as db:
            members = db.execute("SELECT id, mode FROM members WHERE joined").fetchall()
            storing = {member for member, mode in members if mode not in STORELESS}
            replicas = int(db.execute("SELECT value FROM settings WHERE key = 'replicas'").fetchone()[0])
            placement = db.execute("SELECT value FROM settings WHERE key = 'placement'").fetchone()[0]
            marker = Marker(data_dir.repair_mark)
            (files,) = db.execute(
                "SELECT count(*) FROM (SELECT DISTINCT ids FROM inodes WHERE ids != x'' AND (? OR version <= ?) "
                "LIMIT ?)",
                (
                    len(members) == 1,
                    marker.index if marker.placement == placement else 0,
                    MANY_FILES if me in storing else 0,
                ),
            ).fetchone()
    except ConfigError, sqlite3.Error, TypeError, ValueError:
        return None
    return StoredShare(len(storing - {me}), replicas, files >= (1 if replicas >= len(storing) else MANY_FILES))
