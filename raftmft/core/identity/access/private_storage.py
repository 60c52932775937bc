"""Mounts the *private storage* of sent and requested files (links/sendings/). Requires feature level 14.

The storage is a directory of the user's home, which is mounted at STORAGE whatever the view has at "/". The user has no
rights at the mount point itself, so no listing shows it. Below it, each sending has a directory that is named by its
ID. The rights there follow from the sending's row. That is read at each use, so a view neither grows with the sendings
nor has to be forgotten when one changes.
"""

from __future__ import annotations

from collections.abc import Sequence

from raftmft.core.command import Path
from raftmft.core.identity.access.fields import REQUEST
from raftmft.core.identity.access.rights import ALL, ATTRIBUTES, DELETE, LIST, READ, RENAME, WRITE
from raftmft.core.identity.access.views import AccessRule, Mount, View
from raftmft.core.state import State

STORAGE_NAME = b".raftmft-sendings"
STORAGE: Path = (STORAGE_NAME,)
DRAFT_RIGHTS = ALL & ~ATTRIBUTES
"""Recipients get no modes. With all rights, fs/blocks.py would not notice that an FTP upload lacks a block."""
SENT_RIGHTS = LIST | READ
REQUEST_RIGHTS = LIST | READ | WRITE | RENAME | DELETE
"""Visitors act with the owner's rights. fs/private_paths.py keeps the owner from using the write right."""
RESERVED = f"{STORAGE_NAME.decode()} is private to the user's sendings and requests; choose a path outside it"


def sending_path(sending: int) -> Path:
    """Returns the path of a sending's directory, which is the same in its owner's view and in the home."""
    return STORAGE_NAME, b"%d" % sending


def sending_at(path: Sequence[bytes]) -> int:
    """Returns the ID of the sending to which a private path would belong, or 0."""
    name = path[1] if len(path) > 1 else b""
    return int(name) if name.isdigit() and len(name) <= 18 and not name.startswith(b"0") else 0


class ViewWithStorage(View):
    """The view of a user who has private storage. No grant can cover the storage."""

    hidden = STORAGE

    def __init__(self, state: State, uid: int, home: int, given: Sequence[AccessRule]) -> None:
        super().__init__(uid, home, [rule for rule in given if rule.path[:1] != STORAGE])
        self._state = state
        self.depth = max(self.depth, len(STORAGE) + 1)
        self.mounts[STORAGE] = Mount(STORAGE, uid, home, "", STORAGE)
        self.rules[STORAGE] = AccessRule(self.mounts[STORAGE], STORAGE, 0)
        self.ways.setdefault((), set()).add(STORAGE_NAME)

    def rule(self, path: Sequence[bytes]) -> AccessRule:
        """See View. Each sending has a rule of its own."""
        if not path[1:] or path[0] != STORAGE_NAME:
            return View.rule(self, path)
        row = self._state.db.execute(
            "SELECT kind, link FROM sendings WHERE id = ? AND uid = ? AND deleting = ''", (sending_at(path), self.uid)
        ).fetchone()
        rights = SENT_RIGHTS
        if row is not None and row[0] == REQUEST:
            rights = REQUEST_RIGHTS
        elif row is not None and not row[1]:
            rights = DRAFT_RIGHTS
        return AccessRule(self.mounts[STORAGE], tuple(path[:2]), rights)
