"""The rows of `kept` that an administrator has hidden from users, and the uploads that `file move` can finish."""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_5, RELEASE_0_7
from raftmft.core.layout import Layout, Table

LAYOUTS = {
    RELEASE_0_5: Layout(
        (
            "CREATE TABLE recalled (version INTEGER PRIMARY KEY, actor TEXT NOT NULL, reason TEXT NOT NULL)",
            "CREATE TRIGGER recalled_purged AFTER DELETE ON kept BEGIN "
            "DELETE FROM recalled WHERE version = old.version; END",
        ),
        [Table("recalled", "version", is_configuration=False, is_rehearsed=False)],
    ),
    RELEASE_0_7: Layout(
        (
            """CREATE TABLE unrenamed (
                parent INTEGER NOT NULL, name BLOB NOT NULL, final BLOB NOT NULL, uid INTEGER NOT NULL,
                session INTEGER NOT NULL, address TEXT NOT NULL, protocol TEXT NOT NULL, due_ms INTEGER NOT NULL,
                PRIMARY KEY (parent, name)) WITHOUT ROWID""",
            "CREATE INDEX unrenamed_by_final ON unrenamed (parent, final)",
            "CREATE INDEX unrenamed_by_session ON unrenamed (session)",
            "CREATE INDEX unrenamed_by_due ON unrenamed (due_ms)",
            "CREATE TRIGGER unrenamed_left AFTER DELETE ON dentries BEGIN "
            "DELETE FROM unrenamed WHERE parent = old.parent AND name = old.name; END",
        ),
        [Table("unrenamed", "parent, name", is_configuration=False, is_rehearsed=False)],
    ),
}
