"""The tables of members, their certificates and join tokens."""

from __future__ import annotations

from raftmft.core.command import AUTOMATION, BASELINE, ENCRYPTION, FULL_BACKUPS, RELEASE_0_4, RELEASE_0_5
from raftmft.core.layout import Layout, Table, upgraded_default

_LEVEL_1 = (
    """CREATE TABLE members (
        id TEXT PRIMARY KEY, name TEXT NOT NULL, host TEXT NOT NULL, peer_port INTEGER NOT NULL,
        gossip_port INTEGER NOT NULL, sftp_port INTEGER NOT NULL, fingerprint TEXT NOT NULL, mode TEXT NOT NULL,
        weight INTEGER NOT NULL, version TEXT NOT NULL, epoch INTEGER NOT NULL, nonce BLOB NOT NULL,
        nonce_epoch INTEGER NOT NULL, acked_below INTEGER NOT NULL, joined INTEGER NOT NULL, home_mode TEXT NOT NULL,
        supports INTEGER NOT NULL, opens_recorded INTEGER NOT NULL, reads_from INTEGER NOT NULL)
        WITHOUT ROWID""",
    """CREATE TABLE certificates (
        fingerprint TEXT PRIMARY KEY, member TEXT NOT NULL, name TEXT NOT NULL, not_after_ms INTEGER NOT NULL,
        added_ms INTEGER NOT NULL, state TEXT NOT NULL) WITHOUT ROWID""",
    # A used token records the member that it admitted and that host's key, until the token is deleted after its expiry.
    """CREATE TABLE tokens (
        token TEXT PRIMARY KEY, mode TEXT NOT NULL, expires_ms INTEGER NOT NULL, member TEXT NOT NULL,
        key TEXT NOT NULL) WITHOUT ROWID""",
)

_LEVEL_2 = (
    "ALTER TABLE members ADD COLUMN zone TEXT",  # NULL if the zone has never been set
)

_LEVEL_5 = ("CREATE TABLE writers (id TEXT PRIMARY KEY, epoch INTEGER NOT NULL) WITHOUT ROWID",)

_LEVEL_9 = (
    # Earlier versions did not record key exports (key_exports.py). A new cluster has none of these rows yet.
    "INSERT INTO settings SELECT 'key_export.unrecorded', 1 WHERE EXISTS (SELECT 1 FROM users) "
    "OR EXISTS (SELECT 1 FROM settings WHERE key IN ('feature_level', 'key'))",
)

# An existing cluster keeps its behavior. A limit on voters would lower the number of tolerated failures, and routing
# would send FTPS data connections over the network between the members.
_LEVEL_13 = (upgraded_default("raft.max_voters", "0"), upgraded_default("ftp.routing", "off"))

_LEVEL_14 = (
    """CREATE TABLE local_failures (
        service TEXT NOT NULL, member TEXT NOT NULL, kind TEXT NOT NULL, detail TEXT NOT NULL, state TEXT NOT NULL,
        error TEXT NOT NULL, work INTEGER NOT NULL, since_ms INTEGER NOT NULL, failed_ms INTEGER NOT NULL,
        PRIMARY KEY (service, member)) WITHOUT ROWID""",
    "CREATE INDEX local_failures_by_member ON local_failures (member, state, service)",
)

LAYOUTS = {
    BASELINE: Layout(
        _LEVEL_1,
        [
            Table("members", "id", 6, is_configuration=True, is_rehearsed=True),
            Table("certificates", "fingerprint", 7, is_configuration=False, is_rehearsed=True),
            Table("tokens", "token", 8, is_configuration=False, is_rehearsed=True),
        ],
    ),
    ENCRYPTION: Layout(_LEVEL_2),
    AUTOMATION: Layout(_LEVEL_5, [Table("writers", "id", 16, is_configuration=False, is_rehearsed=True)]),
    FULL_BACKUPS: Layout(_LEVEL_9),
    RELEASE_0_4: Layout(_LEVEL_13),
    RELEASE_0_5: Layout(
        _LEVEL_14, [Table("local_failures", "service, member", is_configuration=False, is_rehearsed=True)]
    ),
}
