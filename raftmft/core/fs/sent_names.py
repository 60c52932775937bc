"""Remembers the names under which files were sent, if the server has chosen others. Requires feature level 13.

Request links, pull jobs, STOU and rules with `exists=number` store "a_orders.csv" under a name like "a_orders (2).csv",
which the pattern "*_orders.csv" does not match. Inspection, rules and expectations therefore also match a file's *sent
names*. A file has several if it was numbered more than once.

A row belongs to a directory and a name, so it applies alike to an upload, a pending file and a published file. When
the file leaves that name, a trigger marks the row as gone. It then still describes the past, for the events of the
deletion or rename, but never applies to the next file with that name.
"""

from __future__ import annotations

from collections.abc import Iterable

from raftmft.core.command import RELEASE_0_4
from raftmft.core.names import MAX_NAME_BYTES, bytes_of
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State
from raftmft.core.trees import root_of

MAX_SENT_NAMES = 8
KEEP_MS = 86_400_000
"""How long a row is kept without a file or an upload."""
SWEEP_AT_ONCE = 256

# Special values of `check_ms`. The trigger in tables.py sets _JUST_GONE, because it does not know the time.
_NEVER = 0
_JUST_GONE = 1

_AT = "parent = ?1 AND name = ?2"
_IS_PUBLISHED = f"EXISTS (SELECT 1 FROM dentries WHERE {_AT})"
_IS_ARRIVING = (
    f"EXISTS (SELECT 1 FROM uploads WHERE file = 0 AND {_AT} UNION ALL SELECT 1 FROM held WHERE {_AT} "
    f"UNION ALL SELECT 1 FROM resumable WHERE {_AT} UNION ALL SELECT 1 FROM partials WHERE {_AT})"
)


class SentNames:
    """Reads and changes the table. Below feature level 13, no file has a sent name."""

    def __init__(self, state: State, settings: ClusterSettings) -> None:
        self._state = state
        self._settings = settings

    @property
    def is_on(self) -> bool:
        """Whether the cluster is at feature level 13 or above."""
        return self._settings.level >= RELEASE_0_4

    @property
    def _may_exist(self) -> bool:
        return self._state.cache.may_have_rows["sent_names"] and self.is_on

    def at(self, parent: int, name: bytes) -> list[bytes]:
        """Returns the sent names of the file that has, will have or last had this name."""
        if not self._may_exist:
            return []
        return [
            sent
            for (sent,) in self._state.db.execute(
                f"SELECT sent FROM sent_names WHERE {_AT} AND NOT (is_gone AND {_IS_PUBLISHED}) ORDER BY sent",
                (parent, name),
            )
        ]

    def is_arriving(self, parent: int, name: bytes) -> bool:
        """Returns whether an unfinished upload or a pending file may still get this name."""
        return bool(self._state.db.execute(f"SELECT {_IS_ARRIVING}", (parent, name)).fetchone()[0])

    def of_file(self, inode: int, name: bytes) -> list[bytes]:
        """Like `at`, for a published file."""
        if not self._may_exist:
            return []
        return [
            sent
            for (sent,) in self._state.db.execute(
                "SELECT DISTINCT sent FROM dentries CROSS JOIN sent_names USING (parent, name) WHERE inode = ? AND "
                "name = ? AND NOT is_gone ORDER BY sent",
                (inode, name),
            )
        ]

    def of_location(self, location: str) -> list[bytes]:
        """Like `at`, for a location such as "/:FOLDER/path" or "/USER/path"."""
        if not self._may_exist or not (names := _names_of(location)):
            return []
        is_known = self._state.db.execute("SELECT 1 FROM sent_names WHERE name = ? LIMIT 1", names[-1:]).fetchone()
        return self.at(*where) if is_known and (where := self.locate(location)) else []

    def locate(self, location: str) -> tuple[int, bytes] | None:
        """Returns the directory and the last name of a location, or None if that directory does not exist."""
        if not (names := _names_of(location)):
            return None
        db = self._state.db
        tree = location.split("/")[1]
        root = root_of(self._state, tree.removeprefix(":"), is_folder=tree.startswith(":"))
        row = (root,) if root else None
        for name in names[:-1]:
            row = row and db.execute(f"SELECT inode FROM dentries WHERE {_AT}", (row[0], name)).fetchone()
        return (row[0], names[-1]) if row else None

    # --- apply ---------------------------------------------------------------------------------------------------
    def put(self, parent: int, name: bytes, sent: Iterable[bytes]) -> None:
        """Sets the sent names of the file that gets this name. Those of an upload to the name are kept as well."""
        if not self.is_on or not (others := [one for one in dict.fromkeys(sent) if one != name]):
            return
        db = self._state.db
        db.execute(f"DELETE FROM sent_names WHERE {_AT} AND (is_gone OR NOT {_IS_ARRIVING})", (parent, name))
        db.executemany(
            "INSERT OR IGNORE INTO sent_names VALUES (?,?,?,0,?)",
            [(name, parent, one, self._state.now_ms + KEEP_MS) for one in others[:MAX_SENT_NAMES]],
        )

    def sweep(self) -> bool:
        """Deletes the rows that are no longer needed. Returns True if there may be more."""
        if not self._may_exist:
            return False
        db = self._state.db
        now_ms = self._state.now_ms
        rows = db.execute(
            "SELECT parent, name, sent, is_gone, check_ms FROM sent_names WHERE check_ms > 0 AND "
            "check_ms <= ? ORDER BY check_ms, name, parent, sent LIMIT ?",
            (now_ms, SWEEP_AT_ONCE),
        ).fetchall()
        for *key, is_gone, check_ms in rows:
            is_published, is_arriving = db.execute(f"SELECT {_IS_PUBLISHED}, {_IS_ARRIVING}", key[:2]).fetchone()
            is_settled = is_published and not is_gone
            if is_settled or is_arriving or check_ms == _JUST_GONE:
                db.execute(
                    f"UPDATE sent_names SET check_ms = ?4 WHERE {_AT} AND sent = ?3",
                    (*key, _NEVER if is_settled else now_ms + KEEP_MS),
                )
            else:
                db.execute(f"DELETE FROM sent_names WHERE {_AT} AND sent = ?3", key)
        return len(rows) == SWEEP_AT_ONCE


def derived(source: bytes, sent: Iterable[bytes], target: bytes) -> list[bytes]:
    """Returns the sent names of a file whose name `target` contains the name or the stem of `source`.

    If "a.csv" was stored as "a (2).csv", then its copy "a (2).csv.pgp" has the sent name "a.csv.pgp".
    """
    if source in target:
        names = [target.replace(source, one) for one in sent]
    else:
        names = [target.replace(_stem(source), _stem(one)) for one in sent if _stem(source) in target]
    return [name for name in names if name != target and len(name) <= MAX_NAME_BYTES]


def _stem(name: bytes) -> bytes:
    return name.rpartition(b".")[0] or name


def _names_of(location: str) -> list[bytes]:
    try:
        return [bytes_of(name) for name in location.split("/")[2:]]
    except ValueError:  # a clipped path may end within an escape sequence
        return []
