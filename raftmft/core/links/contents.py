"""Records which files a share link offered when it was created, including those in folders. Requires feature level 14.

The list outlives the files, and grants nothing. The files of a request link are its uses (uses.py).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import NamedTuple

from raftmft.core.command import RELEASE_0_4, RELEASE_0_5, Path
from raftmft.core.fs.namespace import DIRECTORY, FILE, Namespace
from raftmft.core.identity.access.fields import SHARE
from raftmft.core.identity.access.rights import LIST, READ
from raftmft.core.links.records import ShareLink
from raftmft.core.links.selection import MAX_SELECTED, Selected, Selections
from raftmft.core.names import text_of
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.text.display import clipped

MAX_SENT_ENTRIES = 10_000
"""How many files and folders are examined for a link that is mailed or has private storage."""
MAX_SHARED_ENTRIES = MAX_SELECTED
"""How many files and folders are examined for any other link."""

# A page of files and one of uses must fit into one reply to a worker.
PAGE_FILES = 500
MAX_PATH_CHARS = 1000

_ENTRIES = "SELECT name, d.kind, inode, size FROM dentries d CROSS JOIN inodes i ON i.id = inode WHERE parent = ?"


class Files(NamedTuple):
    """The paths and sizes of some of the `total` files on record. With `is_truncated`, the link had further ones."""

    listed: list[tuple[str, int]]
    total: int
    is_truncated: bool


class Contents:
    """Records and lists the files of links. Their paths are relative to the link's folder."""

    def __init__(self, context: Context, namespace: Namespace) -> None:
        self._state = context.state
        self._settings = context.settings
        self._namespace = namespace

    def record(self, link: ShareLink, limit: int, names: Sequence[bytes] = ()) -> None:
        """Records a link's files, unless that was done before. `names` is a selection that is not stored yet."""
        if self._settings.level < RELEASE_0_5 or link.kind != SHARE or self._listing(link):
            return
        db = self._state.db
        files = self._current(link, limit, names)
        sent = []
        if not names and self._namespace.view(link.user).is_private(link.path):
            sent = db.execute(f"{_ENTRIES} ORDER BY name LIMIT ?", (link.inode, limit)).fetchall()
            # These rows only keep the names. A link without `selected` is not limited to them.
            Selections(self._state).add(link.id, [Selected(row[0], 0, 0) for row in sent[:MAX_SELECTED]])
        db.execute("INSERT INTO link_listings VALUES (?,?,?,?)", (link.id, files.total, files.is_truncated, len(sent)))
        db.executemany(
            "INSERT INTO link_contents VALUES (?,?,?,?)",
            [(link.id, number, *file) for number, file in enumerate(files.listed, 1)],
        )

    def sent_entries(self, link: ShareLink) -> int:
        """Returns the number of files and folders at the top of a private sending, and 0 for any other link."""
        return listing[2] if (listing := self._listing(link)) else 0

    def of(self, link: ShareLink, page: int = 1) -> Files:
        """Returns a page of a link's files."""
        db = self._state.db
        offset = (page - 1) * PAGE_FILES
        if link.kind == SHARE:
            if not (listing := self._listing(link)):  # it is active, and was created below level 14
                files = self._current(link, PAGE_FILES)
                return files._replace(listed=files.listed[offset:])
        elif self._settings.level >= RELEASE_0_4:
            listing = db.execute(
                "SELECT count(*), count(*) < max(number) FROM link_uses WHERE link = ?", (link.id,)
            ).fetchone()
        else:
            return Files([], 0, link.uploads > 0)
        rows = db.execute(
            f"SELECT path, size FROM {'link_contents' if link.kind == SHARE else 'link_uses'} "
            "WHERE link = ? ORDER BY number LIMIT ? OFFSET ?",
            (link.id, PAGE_FILES, offset),
        ).fetchall()
        return Files(rows, listing[0], bool(listing[1]))

    def _listing(self, link: ShareLink) -> tuple[int, ...]:
        return (
            self._settings.level >= RELEASE_0_5
            and self._state.db.execute(
                "SELECT files, is_truncated, entries FROM link_listings WHERE link = ?", (link.id,)
            ).fetchone()
        ) or ()

    def _current(self, link: ShareLink, limit: int, names: Sequence[bytes] = ()) -> Files:
        """Returns the files among the first `limit` entries, breadth first, as far as a visitor can see them."""
        db = self._state.db
        namespace = self._namespace
        if link.version and (content := namespace.content_of_version(link.version)) is not None:
            return Files([(clipped(text_of(link.path[-1]), MAX_PATH_CHARS), content.size)], 1, False)
        if link.version or not self._is_offered(link, link.path, link.inode):
            return Files([], 0, True)
        if link.details.selected:
            names = Selections(self._state).names(link.id, limit + 1)
        files = []
        view = namespace.view(link.user)
        is_private = view.is_private(link.path)
        # A folder has a path only if a rule is below it. Otherwise, deep trees would take quadratic time.
        folders: deque[tuple[int, str, Path | None]] = deque([(link.inode, "", link.path)])
        while folders and limit >= 0:
            folder, prefix, path = folders.popleft()
            only = () if prefix else names
            selection = f"AND name IN ({','.join('?' * len(only))})" if only else ""
            rows = db.execute(f"{_ENTRIES} {selection} ORDER BY name LIMIT ?", (folder, *only, limit + 1)).fetchall()
            ruled = {} if path is None else {name: (*path, name) for name in view.ways.get(path, ())}
            for name, kind, inode, size in rows[:limit]:
                if name in ruled and not self._is_offered(link, ruled[name], inode):
                    continue
                text = clipped(prefix + text_of(name), MAX_PATH_CHARS)
                if kind == DIRECTORY:
                    folders.append((inode, f"{text}/", ruled.get(name)))
                elif kind == FILE and (is_private or not namespace.fresh.is_temporary(name)):
                    files.append((text, size))
            limit -= len(rows)
        return Files(sorted(files), len(files), limit < 0)

    def _is_offered(self, link: ShareLink, path: Path, inode: int) -> bool:
        try:
            found = self._namespace.find(link.user, path, follow=False)
        except Refuse:
            return False
        needed = READ | LIST if found.kind == DIRECTORY else READ
        return (
            found.inode == inode
            and not needed & ~found.rights
            and found.rule.mount == self._namespace.view(link.user).rule(link.path).mount
        )
