"""What the indexer remembers about client sessions and users' views between their records."""

from __future__ import annotations

import json
import sqlite3
from dataclasses import dataclass, field
from typing import Any

from raftmft.core.identity.access.private_storage import STORAGE_NAME

LINGER_MS = 600_000
"""How long a session is remembered after its end. The ends of reads and failures are recorded after the logout."""
MAX_OPEN = 4096
MAX_MOUNTS = 64
MAX_CACHED_USERS = 20_000
_PRIVATE = f"/{STORAGE_NAME.decode()}/"


@dataclass
class IndexedSession:
    """The state of a session. Its values are JSON's types, so that it is the same after it was stored and loaded.

    `writes` and `reads` have the open files by path, and `failures` has the recent failed transfers, which a second
    record may describe again. `ended` is the time since which it lingers, or 0. `cut` says why the server ended it.
    """

    client: str = ""
    link: int | None = None
    email: str | None = None
    ended: int = 0
    cut: str = ""
    is_stored: bool = False
    writes: dict[str, list[Any]] = field(default_factory=dict)
    reads: dict[str, list[list[Any]]] = field(default_factory=dict)
    failures: list[list[Any]] = field(default_factory=list)


def bounded(files: dict[str, Any]) -> None:
    """Forgets the oldest open file if there are too many."""
    if len(files) > MAX_OPEN:
        del files[next(iter(files))]


class Sessions:
    """Caches the sessions that one batch of records uses."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self._used: dict[int, IndexedSession] = {}

    def begin(self, number: int) -> None:
        """Starts a session."""
        self._used[number] = IndexedSession()

    def get(self, number: int | None, time: int) -> IndexedSession:
        """Returns a session. One that is unknown or has lingered too long is replaced by an empty one."""
        if number is None:
            return IndexedSession()
        if (session := self._used.get(number)) is None:
            row = self._db.execute("SELECT state FROM live WHERE session = ?", (number,)).fetchone()
            session = self._used[number] = (
                IndexedSession(ended=time) if row is None else IndexedSession(**json.loads(row[0]))
            )
        if session.ended:
            if session.ended < time - LINGER_MS:
                session = self._used[number] = IndexedSession()
            session.ended = time
        return session

    def save(self, time: int) -> None:
        """Stores the sessions that records after `time` can still use, and deletes the others."""
        oldest = time - LINGER_MS
        self._db.executemany(
            "INSERT OR REPLACE INTO live VALUES (?,?,?)",
            (
                (number, session.ended, "" if 0 < session.ended < oldest else json.dumps(vars(session)))
                for number, session in self._used.items()
            ),
        )
        self._db.execute("DELETE FROM live WHERE ended > 0 AND ended < ?", (oldest,))
        self._used.clear()


class Mounts:
    """Infers where users have mounted shared folders, from the records that have both a path and its location.

    Some records have only the path: those of partial uploads, and renames and links in old logs.
    """

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self._users: dict[str, dict[str, str]] = {}

    def learn(self, user: str, path: str, label: str | None) -> None:
        """Takes note that a user's path has the location `label`, or is in the home if that is None."""
        mounts = self._of(user)
        if (label is None and not mounts) or self.label(user, path) == label:
            return
        for at in [at for at in mounts if path.startswith(f"{at}/")]:
            del mounts[at]
        if label is not None:
            names = path.split("/")[:-1]
            located = label.split("/")[:-1]
            while len(names) > 2 and len(located) > 2 and names[-1] == located[-1]:
                del names[-1], located[-1]
            mounts["/".join(names)] = "/".join(located)
            if len(mounts) > MAX_MOUNTS:
                del mounts[next(iter(mounts))]
        self._db.execute("INSERT OR REPLACE INTO mounts VALUES (?,?)", (user, json.dumps(mounts)))

    def label(self, user: str, path: str) -> str | None:
        """Returns the probable location of a user's path if it is in a shared folder, and otherwise None."""
        if path.startswith(_PRIVATE):  # it is in the home, even if a shared folder is mounted at "/"
            return None
        mounts = self._of(user)
        at = max((at for at in mounts if path.startswith(f"{at}/")), key=len, default=None)
        return None if at is None else mounts[at] + path[len(at) :]

    def path(self, user: str, location: str) -> str:
        """Returns the probable path of a location in a user's view."""
        for at, located in (*self._of(user).items(), ("", f"/{user}")):
            if location.startswith(f"{located}/"):
                return at + location[len(located) :]
        return location

    def forget(self, user: str) -> None:
        """Forgets a removed user."""
        self._users.pop(user, None)
        self._db.execute("DELETE FROM mounts WHERE user = ?", (user,))

    def rename(self, old: str, new: str) -> None:
        """Passes the mounts of a renamed user to the new name."""
        self.forget(new)
        self._db.execute("UPDATE mounts SET user = ? WHERE user = ?", (new, old))
        self.forget(old)

    def _of(self, user: str) -> dict[str, str]:
        if (mounts := self._users.get(user)) is None:
            if len(self._users) >= MAX_CACHED_USERS:
                self._users.clear()
            row = self._db.execute("SELECT mounts FROM mounts WHERE user = ?", (user,)).fetchone()
            mounts = self._users[user] = {} if row is None else json.loads(row[0])
        return mounts
