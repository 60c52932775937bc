"""The table of files that are pending inspection."""

from __future__ import annotations

from raftmft.core.command import AUTOMATION, EVENT_ORDER, SAFE_TRASH
from raftmft.core.layout import Layout, Table

_LEVEL_5 = (
    """CREATE TABLE held (
        id INTEGER PRIMARY KEY, parent INTEGER NOT NULL, name BLOB NOT NULL, session INTEGER NOT NULL,
        member TEXT NOT NULL, address TEXT NOT NULL, user TEXT NOT NULL, passed TEXT NOT NULL,
        since_ms INTEGER NOT NULL, error TEXT NOT NULL)""",
    "CREATE UNIQUE INDEX held_by_name ON held (parent, name)",
)

_LEVEL_6 = ("CREATE INDEX held_by_session ON held (session)",)

_LEVEL_7 = (
    "ALTER TABLE held ADD COLUMN uploader TEXT NOT NULL DEFAULT ''",  # JSON; see uploaders.py
    "CREATE INDEX held_without_uploader ON held (id) WHERE uploader = ''",
)

LAYOUTS = {
    AUTOMATION: Layout(_LEVEL_5, [Table("held", "id", 17, is_configuration=False, is_rehearsed=False)]),
    EVENT_ORDER: Layout(_LEVEL_6),
    SAFE_TRASH: Layout(_LEVEL_7),
}
