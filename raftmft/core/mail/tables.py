"""The table of the limits on mail. The messages themselves are rows of `events`."""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_4
from raftmft.core.layout import Layout, Table

_LEVEL_13 = (
    # See limits.py.
    "CREATE TABLE mail_limits (key TEXT PRIMARY KEY, full_ms INTEGER NOT NULL) WITHOUT ROWID",
    "CREATE INDEX mail_limits_by_time ON mail_limits (full_ms)",
)

LAYOUTS = {
    RELEASE_0_4: Layout(_LEVEL_13, [Table("mail_limits", "key", is_configuration=False, is_rehearsed=False)]),
}
