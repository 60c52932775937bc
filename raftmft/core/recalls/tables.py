"""The rows of `kept` that an administrator has hidden from users."""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_5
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
}
