"""The table of gateways. registry.py describes the columns."""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_4, RELEASE_0_5
from raftmft.core.layout import Layout, Table

_LEVEL_13 = (
    """CREATE TABLE gateways (
        name TEXT PRIMARY KEY, host TEXT NOT NULL, port INTEGER NOT NULL, member_certificate BLOB NOT NULL,
        sealed_member_key BLOB NOT NULL, certificate BLOB NOT NULL, token_hash BLOB NOT NULL,
        token_expires_ms INTEGER NOT NULL)""",
)
_LEVEL_14 = (
    "ALTER TABLE gateways ADD COLUMN requires_session_reuse INTEGER NOT NULL DEFAULT 0",
    "ALTER TABLE gateways ADD COLUMN pool TEXT NOT NULL DEFAULT ''",
)

LAYOUTS = {
    RELEASE_0_4: Layout(_LEVEL_13, [Table("gateways", "name", is_configuration=True, is_rehearsed=True)]),
    RELEASE_0_5: Layout(_LEVEL_14, []),
}
