"""Updates, in bounded steps, the rows of a renamed user whose number grows with the files.

These are the ended links, and the paths of the trash, versions and imports in renamed directories. Until that is done,
nobody can get the old name, and no other rename begins. The periodic sweep finishes the work of a node that has failed.
"""

from __future__ import annotations

import json
from dataclasses import astuple

from raftmft.core.identity.users import RENAMING
from raftmft.core.names import bytes_of, text_of
from raftmft.core.renaming.translation import Translation
from raftmft.core.wiring import Context

ROWS_AT_ONCE = 1000


class Leftovers:
    """The remaining work is in the setting RENAMING."""

    def __init__(self, context: Context) -> None:
        self._state = context.state
        self._settings = context.settings
        self.rows_at_once = ROWS_AT_ONCE

    def begin(self, uid: int, translation: Translation) -> None:
        """Records the work, and does its first step."""
        self._settings.put(RENAMING, json.dumps([*astuple(translation), uid], sort_keys=True))
        if self.step():
            self._state.next_sweep_ms = self._state.access_ms

    def step(self) -> bool:
        """Returns True if there may be more."""
        if not (stored := self._settings.get(RENAMING, "")):
            return False
        *fields, uid = json.loads(stored)
        db = self._state.db
        translation = Translation(*fields)
        links = db.execute(
            "SELECT id, location FROM ended_links WHERE name = ? AND uid = ? ORDER BY id LIMIT ?",
            (translation.old, uid, self.rows_at_once),
        ).fetchall()
        db.executemany(
            "UPDATE ended_links SET name = ?, location = ? WHERE id = ?",
            [(translation.new, translation.location(location), link) for link, location in links],
        )
        left = self.rows_at_once - len(links)
        for location in sorted(translation.directories):
            left -= self._move_paths(translation, location, left)
        if left:
            db.execute("DELETE FROM settings WHERE key = ?", (RENAMING,))
        return not left

    def _move_paths(self, translation: Translation, location: str, limit: int) -> int:
        db = self._state.db
        folder, top = location[2:].split("/", 1)
        (tree,) = db.execute("SELECT id FROM folders WHERE name = ?", (folder,)).fetchone() or (0,)
        below = "tree = ? AND path >= ? AND path < ?"  # "0" follows "/"
        kept = db.execute(
            f"SELECT version, path FROM kept WHERE {below} ORDER BY path, at, version LIMIT ?",
            (tree, f"/{top}/", f"/{top}0", limit),
        ).fetchall()
        db.executemany(
            "UPDATE kept SET path = ? WHERE version = ?",
            [(translation.in_folder(folder, path), version) for version, path in kept],
        )
        key = bytes_of(top)
        imported = db.execute(
            f"SELECT path FROM imported WHERE {below} ORDER BY path LIMIT ?",
            (tree, key + b"/", key + b"0", limit - len(kept)),
        ).fetchall()
        db.executemany(
            "UPDATE OR REPLACE imported SET path = ? WHERE tree = ? AND path = ?",
            [
                (bytes_of(translation.in_folder(folder, f"/{text_of(path)}"))[1:], tree, path)
                for (path,) in [*imported, (key,)]
            ],
        )
        return len(kept) + len(imported)
