"""The rows of resumable uploads (resumable.py). Requires feature level 11.

The table's triggers (tables.py) charge an upload's bytes to the quota of its tree, and delete the upload together with
its directory or its user.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from raftmft.core.command import WEB_ACCESS
from raftmft.core.fs.partials import EXPIRE_AFTER_MS
from raftmft.core.manifest import IN_PIECES, Manifest
from raftmft.core.state import State

TOUCH_EVERY_MS = 10_000
"""How often the checkpoints of a slow upload restart its expiry period, which writes two further index pages."""
MAX_COMPLETED = 1000
"""How many completed uploads are remembered for each owner."""


def unfinished_sql(level: int) -> str:
    """Returns a table of all partial uploads and unfinished resumable uploads, with the main columns of `partials`."""
    if level < WEB_ACCESS:
        return "partials"
    return (
        "(SELECT uid, parent, name, upload, begun, size, touched_ms FROM partials UNION ALL "
        "SELECT uid, parent, name, upload * (upload IN (SELECT id FROM uploads)), id, size, touched_ms "
        "FROM resumable WHERE is_complete = 0)"
    )


class ResumableOwner(NamedTuple):
    """Who may continue an upload: a user, and the link or job that created it ("link:7", "pull:3"), or ""."""

    uid: int
    link: str


class Resumable(NamedTuple):
    """A resumable upload. `id` is the Raft index of its creation, and `key` is the hash of the ID in its URL.

    `size`, `depth` and `ids` are its checkpoint, which was committed at the index `version`. A completed upload has no
    content and no `parent`. `upload`, `session` and `address` belong to its last writer, which may have ended.
    """

    id: int
    uid: int
    link: str
    key: bytes
    tree: int
    parent: int
    name: bytes
    length: int | None
    overwrite: int
    mtime: int | None
    metadata: str
    is_complete: int
    size: int
    depth: int
    ids: bytes
    version: int
    upload: int
    session: int
    address: str
    touched_ms: int

    @property
    def offset(self) -> int:
        """The number of bytes that the client need not send again."""
        return (self.length or 0) if self.is_complete else self.size

    @property
    def expires_ms(self) -> int:
        """When the upload is forgotten, whether or not it is complete, unless it is continued before then."""
        return self.touched_ms + EXPIRE_AFTER_MS


class ResumableStore:
    """Reads and changes the table, and checks nothing."""

    def __init__(self, state: State) -> None:
        self._state = state

    def get(self, owner: ResumableOwner, key: bytes) -> Resumable | None:
        """Returns the owner's upload with this key."""
        return next(iter(self._select("uid = ? AND link = ? AND key = ?", *owner, key)), None)

    def by_id(self, number: int) -> Resumable | None:
        """Returns the upload with this ID."""
        return next(iter(self._select("id = ?", number)), None)

    def writers(self, row: Resumable) -> list[int]:
        """Returns the live uploads that write to it, oldest first."""
        rows = self._state.db.execute(
            "SELECT id FROM uploads WHERE file = 0 AND parent = ? AND name = ? AND base = ? ORDER BY id",
            (row.parent, row.name, -row.id),
        )
        return [upload for (upload,) in rows]

    def unfinished(self, owner: ResumableOwner) -> int:
        """Returns the number of the owner's unfinished uploads."""
        return int(
            self._state.db.execute(
                "SELECT count(*) FROM resumable WHERE uid = ? AND link = ? AND is_complete = 0", owner
            ).fetchone()[0]
        )

    def least_recent(self, owner: ResumableOwner) -> Resumable:
        """Returns the owner's unfinished upload that has been idle for the longest time. There must be one."""
        return self._select("uid = ? AND link = ? AND is_complete = 0 ORDER BY touched_ms, id LIMIT 1", *owner)[0]

    def at(self, owner: ResumableOwner, parent: int, name: bytes) -> list[Resumable]:
        """Returns the owner's unfinished uploads to a name, oldest first."""
        return self._select("parent = ? AND name = ? AND +uid = ? AND link = ? ORDER BY id", parent, name, *owner)

    def expired(self, limit: int) -> list[Resumable]:
        """Returns up to `limit` uploads whose time is over."""
        return self._select(
            "touched_ms <= ? ORDER BY touched_ms, id LIMIT ?", self._state.now_ms - EXPIRE_AFTER_MS, limit
        )

    def add(self, row: Resumable) -> None:
        """Inserts an upload without content."""
        self._state.db.execute(f"INSERT INTO resumable VALUES ({','.join('?' * len(row))})", row)

    def touch(self, row: Resumable, **columns: Any) -> Resumable:
        """Changes some columns, restarts the expiry period, and returns the new row."""
        columns["touched_ms"] = self._state.now_ms
        self._state.db.execute(
            f"UPDATE resumable SET {', '.join(f'{column} = ?' for column in columns)} WHERE id = ?",
            (*columns.values(), row.id),
        )
        return row._replace(**columns)

    def set_content(self, row: Resumable, content: Manifest) -> None:
        """Stores a checkpoint."""
        if content.depth == IN_PIECES and self._state.now_ms - row.touched_ms < TOUCH_EVERY_MS:
            self._state.db.execute(
                "UPDATE resumable SET size = ?, depth = ?, ids = ?, version = ? WHERE id = ?",
                (content.size, content.depth, content.ids, self._state.index, row.id),
            )
        else:
            self.touch(row, size=content.size, depth=content.depth, ids=content.ids, version=self._state.index)

    def complete(self, row: Resumable) -> Resumable:
        """Marks an upload as complete, and releases its content."""
        return self.touch(row, is_complete=1, parent=0, name=b"", size=0, depth=0, ids=b"", version=0, upload=0)

    def limit_completed(self, owner: ResumableOwner) -> None:
        """Forgets the owner's oldest completed uploads beyond MAX_COMPLETED."""
        self._state.db.execute(
            "DELETE FROM resumable WHERE id IN (SELECT id FROM resumable WHERE uid = ? AND link = ? AND "
            "is_complete = 1 ORDER BY touched_ms DESC, id DESC LIMIT -1 OFFSET ?)",
            (*owner, MAX_COMPLETED),
        )

    def delete(self, row: Resumable) -> None:
        """Deletes an upload."""
        self._state.db.execute("DELETE FROM resumable WHERE id = ?", (row.id,))

    def _select(self, where: str, *values: Any) -> list[Resumable]:
        return list(map(Resumable._make, self._state.db.execute(f"SELECT * FROM resumable WHERE {where}", values)))
