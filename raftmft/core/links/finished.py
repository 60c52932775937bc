"""Decides which published files a share link hides, because their senders have not finished them.

fs/fresh_uploads.py defines the terms. Partial uploads and pending files are not published, so they need no decision.
"""

from __future__ import annotations

from raftmft.core.fs.blocks import MAX_DELAY_MS, WAITING
from raftmft.core.fs.namespace import FILE, Namespace
from raftmft.core.rules.uploads import PROVISIONAL_MS
from raftmft.core.state import State

TEMPORARY = "the file has a temporary name, so it counts as unfinished; rename it, and then share it"


def has_temporary_name(namespace: Namespace, parent: int, name: bytes) -> bool:
    """Returns whether a file was sent under a temporary name."""
    return any(map(namespace.fresh.is_temporary, namespace.sent_names.at(parent, name) or [name]))


def is_unfinished(state: State, namespace: Namespace, parent: int, name: bytes, *, is_pinned: bool = False) -> bool:
    """Returns whether a name is that of a file that is temporary, provisional, synced but not yet closed, or
    missing a block of its FTP upload.

    A link to a single file `is_pinned` to the version that its owner has chosen, which is therefore not provisional.
    """
    row = state.db.execute(
        "SELECT i.id, size, ctime, EXISTS (SELECT 1 FROM uploads u WHERE u.file = i.id AND u.file > 0 AND "
        "u.base = i.version AND (u.id <= u.base OR i.size = 0)) FROM dentries d JOIN inodes i ON i.id = d.inode "
        "WHERE d.parent = ? AND d.name = ? AND d.kind = ?",
        (parent, name, FILE),
    ).fetchone()
    if row is None:
        return False
    file, size, changed_s, is_open = row
    if (sent := namespace.fresh.blocks.of_file(file)) is not None:
        may_grow = not is_pinned and sent.until_ms - MAX_DELAY_MS < state.stamp_ms < sent.until_ms
        if may_grow or sent.state != WAITING:
            return True
    is_recent = not is_pinned and state.now_ms < 1000 * (changed_s + 1) + PROVISIONAL_MS
    is_provisional = is_recent and (not size or namespace.fresh.names.is_provisional(name))
    return bool(is_open or is_provisional or has_temporary_name(namespace, parent, name))
