"""The tables of users, groups, folders, credentials, sessions and administrators."""

from __future__ import annotations

from raftmft.core.command import (
    ADMIN_PANEL,
    BASELINE,
    EXPECTED_FILES,
    FULL_BACKUPS,
    RELEASE_0_4,
    RELEASE_0_5,
    RELEASE_0_6,
    RELEASE_0_7,
    SAFE_TRASH,
    SHARING,
    WEB_ACCESS,
)
from raftmft.core.layout import Layout, Table

_LEVEL_1 = (
    """CREATE TABLE bans (
        network TEXT PRIMARY KEY, until_ms INTEGER NOT NULL, reason TEXT NOT NULL, actor TEXT NOT NULL,
        since_ms INTEGER NOT NULL) WITHOUT ROWID""",
    """CREATE TABLE host_keys (
        line TEXT PRIMARY KEY, state TEXT NOT NULL, since_ms INTEGER NOT NULL, due_ms INTEGER NOT NULL)
        WITHOUT ROWID""",
    """CREATE TABLE users (
        uid INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE, home INTEGER NOT NULL, password_hash TEXT,
        quota_bytes INTEGER NOT NULL, max_sessions INTEGER NOT NULL, read_only INTEGER NOT NULL,
        enabled INTEGER NOT NULL, credential INTEGER NOT NULL, files INTEGER NOT NULL, file_bytes INTEGER NOT NULL,
        partial_bytes INTEGER NOT NULL)""",
    """CREATE TABLE user_keys (
        uid INTEGER NOT NULL, fingerprint TEXT NOT NULL, line TEXT NOT NULL, added_ms INTEGER NOT NULL,
        sources TEXT NOT NULL, expires_ms INTEGER NOT NULL, PRIMARY KEY (uid, fingerprint)) WITHOUT ROWID""",
    """CREATE TABLE user_cas (
        fingerprint TEXT PRIMARY KEY, name TEXT NOT NULL UNIQUE, line TEXT NOT NULL, added_ms INTEGER NOT NULL,
        added_by TEXT NOT NULL) WITHOUT ROWID""",
    """CREATE TABLE revoked_proofs (
        authority TEXT NOT NULL, what TEXT NOT NULL, PRIMARY KEY (authority, what)) WITHOUT ROWID""",
    """CREATE TABLE totp (
        uid INTEGER PRIMARY KEY, sealed BLOB NOT NULL, step INTEGER NOT NULL, busy_ms INTEGER NOT NULL,
        credential INTEGER NOT NULL)""",
    """CREATE TABLE sessions (
        id INTEGER PRIMARY KEY, member TEXT NOT NULL, epoch INTEGER NOT NULL, uid INTEGER NOT NULL,
        address TEXT NOT NULL, method TEXT NOT NULL, started_ms INTEGER NOT NULL)""",
    "CREATE INDEX sessions_by_member ON sessions (member)",
    "CREATE INDEX sessions_by_user ON sessions (uid)",
    """CREATE TABLE admin_tokens (
        name TEXT PRIMARY KEY, token_hash TEXT NOT NULL UNIQUE, role TEXT NOT NULL, added_ms INTEGER NOT NULL,
        added_by TEXT NOT NULL) WITHOUT ROWID""",
)

_LEVEL_3 = (
    """CREATE TABLE admins (
            name TEXT PRIMARY KEY, role TEXT NOT NULL, credential INTEGER NOT NULL, subject TEXT NOT NULL,
            enabled INTEGER NOT NULL DEFAULT 1, password_hash TEXT NOT NULL DEFAULT '',
            sealed BLOB NOT NULL DEFAULT x'', step INTEGER NOT NULL DEFAULT 0, busy_ms INTEGER NOT NULL DEFAULT 0,
            invitation TEXT, invited_until_ms INTEGER NOT NULL DEFAULT 0, seen_ms INTEGER NOT NULL DEFAULT 0)
            WITHOUT ROWID""",
    """CREATE TABLE sign_ins (
            ticket TEXT PRIMARY KEY, name TEXT NOT NULL, since_ms INTEGER NOT NULL, used_ms INTEGER NOT NULL,
            until_ms INTEGER NOT NULL) WITHOUT ROWID""",
    """CREATE TABLE provider (
            since INTEGER PRIMARY KEY, issuer TEXT NOT NULL, client_id TEXT NOT NULL, sealed_secret BLOB NOT NULL,
            scope TEXT NOT NULL, claim TEXT NOT NULL, grants TEXT NOT NULL)""",
)

_LEVEL_4 = (
    # Stores, as JSON, the fields that have no table or column of their own. A user does not need a row.
    "CREATE TABLE terms (kind TEXT NOT NULL, name TEXT NOT NULL, fields TEXT NOT NULL, PRIMARY KEY (kind, name)) "
    "WITHOUT ROWID",
    # `id` is negative. It is the number of the root inode, and is stored as `uid` in every inode of the tree.
    """CREATE TABLE folders (
        id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE, files INTEGER NOT NULL, file_bytes INTEGER NOT NULL,
        partial_bytes INTEGER NOT NULL)""",
    "CREATE TABLE memberships (user TEXT NOT NULL, of_group TEXT NOT NULL, PRIMARY KEY (user, of_group)) WITHOUT ROWID",
    "CREATE INDEX memberships_by_group ON memberships (of_group)",
    """CREATE TABLE grants (
        kind TEXT NOT NULL, name TEXT NOT NULL, folder TEXT NOT NULL, at TEXT NOT NULL, path TEXT NOT NULL,
        rights TEXT NOT NULL, PRIMARY KEY (kind, name, at, path)) WITHOUT ROWID""",
    "CREATE INDEX grants_by_folder ON grants (folder)",
    """CREATE TABLE staged (
        plan TEXT NOT NULL, part INTEGER NOT NULL, since_ms INTEGER NOT NULL, data BLOB NOT NULL,
        PRIMARY KEY (plan, part))""",
    """CREATE TABLE guesses (
        network TEXT NOT NULL, user TEXT NOT NULL, count INTEGER NOT NULL, until_ms INTEGER NOT NULL,
        PRIMARY KEY (network, user)) WITHOUT ROWID""",
    "CREATE INDEX guesses_by_user ON guesses (user)",
    "CREATE INDEX guesses_by_time ON guesses (until_ms)",
    "CREATE TABLE offenders (network TEXT PRIMARY KEY, bans INTEGER NOT NULL, until_ms INTEGER NOT NULL) WITHOUT ROWID",
    # Turns automatic bans off in an existing cluster. Behind a load balancer that hides client addresses, one attacker
    # would otherwise get all partners banned after the upgrade.
    "INSERT INTO settings SELECT 'default.guess.ban_after', '0' WHERE EXISTS (SELECT 1 FROM users)",
)

_LEVEL_7 = (
    # `done` of the `steps` have been applied, using `entries` log entries. `code` and `error` say why a plan stopped.
    """CREATE TABLE plans (
        plan TEXT PRIMARY KEY, actor TEXT NOT NULL, steps INTEGER NOT NULL, done INTEGER NOT NULL,
        entries INTEGER NOT NULL, code TEXT NOT NULL, error TEXT NOT NULL, touched_ms INTEGER NOT NULL)
        WITHOUT ROWID""",
    "CREATE TABLE plan_steps (step INTEGER PRIMARY KEY, data BLOB NOT NULL)",
    "ALTER TABLE grants ADD COLUMN subdirectory TEXT NOT NULL DEFAULT ''",
    "CREATE INDEX grants_with_subdirectory ON grants (folder) WHERE subdirectory != ''",
)

_LEVEL_9 = (
    # See restored_trees.py.
    """CREATE TABLE restored_trees (
        tree INTEGER PRIMARY KEY, origin INTEGER NOT NULL, snapshot TEXT NOT NULL, stage INTEGER NOT NULL)""",
)

_LEVEL_10 = (
    "ALTER TABLE sessions ADD COLUMN client TEXT NOT NULL DEFAULT ''",
    "CREATE TABLE last_logins (uid INTEGER PRIMARY KEY, time_ms INTEGER NOT NULL, address TEXT NOT NULL)",
)

_LEVEL_11 = (
    "ALTER TABLE sessions ADD COLUMN protocol TEXT NOT NULL DEFAULT 'sftp'",
    "ALTER TABLE sessions ADD COLUMN source TEXT NOT NULL DEFAULT ''",
    "CREATE INDEX sessions_by_source ON sessions (source) WHERE source != ''",
    "CREATE TABLE ended_sessions (number INTEGER PRIMARY KEY, session INTEGER NOT NULL UNIQUE, protocol TEXT NOT NULL)",
)

_API_KEYS = (
    # See api_keys.py.
    """CREATE TABLE api_keys (
        id INTEGER PRIMARY KEY, uid INTEGER NOT NULL, name TEXT NOT NULL, secret_hash TEXT NOT NULL,
        created_ms INTEGER NOT NULL, created_by TEXT NOT NULL, expires_ms INTEGER NOT NULL, used_ms INTEGER NOT NULL,
        UNIQUE (uid, name))""",
)

BAN_PREFIX_LENGTH = "CAST(substr(network, instr(network, '/') + 1) AS INTEGER)"
_BAN_INDEXES = (
    f"CREATE INDEX bans_by_length ON bans ({BAN_PREFIX_LENGTH})",
    "CREATE INDEX bans_by_expiry ON bans (until_ms)",
    "CREATE INDEX bans_by_actor ON bans (actor)",
)

# The sums over all homes and folders are in `clock`, because every commit writes that page anyway.
_TOTALS = (
    *(
        statement
        for column in ("files", "file_bytes", "partial_bytes")
        for statement in (
            f"ALTER TABLE clock ADD COLUMN {column} INTEGER NOT NULL DEFAULT 0",
            f"UPDATE clock SET {column} = (SELECT coalesce(sum({column}), 0) FROM users) + "
            f"(SELECT coalesce(sum({column}), 0) FROM folders)",
        )
    ),
    *(
        statement
        for table in ("users", "folders")
        for statement in (
            f"""CREATE TRIGGER {table}_counted AFTER UPDATE OF files, file_bytes, partial_bytes ON {table} BEGIN
            UPDATE clock SET files = files + new.files - old.files,
            file_bytes = file_bytes + new.file_bytes - old.file_bytes,
            partial_bytes = partial_bytes + new.partial_bytes - old.partial_bytes; END""",
            f"""CREATE TRIGGER {table}_uncounted AFTER DELETE ON {table} BEGIN
            UPDATE clock SET files = files - old.files, file_bytes = file_bytes - old.file_bytes,
            partial_bytes = partial_bytes - old.partial_bytes; END""",
        )
    ),
)

_BY_EMAIL = "CREATE INDEX terms_by_email ON terms (lower(json_extract(fields, '$.email')), name)"
_REVOKED_SESSIONS = "CREATE INDEX sessions_revoked ON sessions (id) WHERE method GLOB '* (revoked)'"
_BY_LOWER_NAME = "CREATE INDEX users_by_lower_name ON users (lower(name))"
# See credentials/recovery_codes.py.
_RECOVERY_CODES = """CREATE TABLE recovery_codes (
        uid INTEGER NOT NULL, number INTEGER NOT NULL, hash TEXT NOT NULL, PRIMARY KEY (uid, number)) WITHOUT ROWID"""
# See import_records.py.
_IMPORTED_ACCOUNTS = """CREATE TABLE imported_accounts (
        kind TEXT NOT NULL, name TEXT NOT NULL, origin INTEGER NOT NULL, record TEXT NOT NULL,
        PRIMARY KEY (kind, name)) WITHOUT ROWID"""

# See account_names.py. `ended` is the Raft index at which the account gave up the name, or 0.
_ACCOUNT_NAMES = (
    """CREATE TABLE account_names (
        name TEXT NOT NULL, since INTEGER NOT NULL, account INTEGER NOT NULL, ended INTEGER NOT NULL,
        ended_ms INTEGER NOT NULL, PRIMARY KEY (name, since)) WITHOUT ROWID""",
    "CREATE INDEX account_names_by_account ON account_names (account)",
)

# See last_use.py.
_LAST_USES = (
    "CREATE TABLE last_uses (uid INTEGER PRIMARY KEY, time_ms INTEGER NOT NULL)",
    "CREATE TRIGGER last_use_deleted AFTER DELETE ON users BEGIN DELETE FROM last_uses WHERE uid = old.uid; END",
)

# See known_networks.py.
_KNOWN_NETWORKS = (
    "CREATE TABLE network_logins (network TEXT NOT NULL, uid INTEGER NOT NULL, until_ms INTEGER NOT NULL, "
    "PRIMARY KEY (network, uid)) WITHOUT ROWID",
    "CREATE INDEX network_logins_by_time ON network_logins (until_ms)",
    "CREATE TABLE reported_bans (network TEXT PRIMARY KEY, failed TEXT NOT NULL) WITHOUT ROWID",
)

_REMOVED_SENDERS = (
    "CREATE TABLE removed_senders (name TEXT NOT NULL, at INTEGER NOT NULL, profile TEXT NOT NULL, "
    "PRIMARY KEY (name, at)) WITHOUT ROWID",
)
# See refusals.py.
_REFUSALS = (
    """CREATE TABLE login_refusals (
        uid INTEGER NOT NULL, protocol TEXT NOT NULL, address TEXT NOT NULL, typed TEXT NOT NULL, reason TEXT NOT NULL,
        count INTEGER NOT NULL, first_ms INTEGER NOT NULL, until_ms INTEGER NOT NULL,
        id INTEGER PRIMARY KEY, UNIQUE (uid, protocol, address, typed, reason))""",
    "CREATE INDEX login_refusals_by_time ON login_refusals (until_ms)",
)
# See brute_force.py.
_WRONG_SECRETS = (
    """CREATE TABLE wrong_secrets (
        network TEXT NOT NULL, user TEXT NOT NULL, fingerprint BLOB NOT NULL, repeats INTEGER NOT NULL,
        until_ms INTEGER NOT NULL, PRIMARY KEY (network, user, fingerprint)) WITHOUT ROWID""",
    "CREATE INDEX wrong_secrets_by_time ON wrong_secrets (until_ms)",
)
# The groups of the last user who was removed under each name, as JSON. See managers.py.
_FORMER_GROUPS = "CREATE TABLE former_groups (name TEXT PRIMARY KEY, groups TEXT NOT NULL) WITHOUT ROWID"
# The directories of a grant with {user} outlive it. See features/accounts/name_references.py.
_FORMER_SUBDIRECTORIES = (
    """CREATE TABLE former_subdirectories (
        folder TEXT NOT NULL, subdirectory TEXT NOT NULL, PRIMARY KEY (folder, subdirectory)) WITHOUT ROWID""",
    """CREATE TRIGGER subdirectory_revoked AFTER DELETE ON grants WHEN instr(old.subdirectory, '{user}') BEGIN
        INSERT INTO former_subdirectories SELECT name, old.subdirectory FROM folders WHERE name = old.folder
        ON CONFLICT DO NOTHING; END""",
    "CREATE TRIGGER subdirectories_removed AFTER DELETE ON folders BEGIN "
    "DELETE FROM former_subdirectories WHERE folder = old.name; END",
)

# See password_ages.py. `event` is that of the latest message about the expiry, or 0.
_PASSWORD_AGES = """CREATE TABLE password_ages (
    uid INTEGER PRIMARY KEY, changed_ms INTEGER NOT NULL, seen_ms INTEGER NOT NULL, stage INTEGER NOT NULL,
    deadline_ms INTEGER NOT NULL, event INTEGER NOT NULL)"""
# See confirmed_grants.py.
_CONFIRMED_GRANTS = (
    "ALTER TABLE grants ADD COLUMN sees_others INTEGER NOT NULL DEFAULT 0",
    "CREATE INDEX grants_by_subdirectory ON grants (folder, subdirectory, path)",
)

# Until this level, an LDAP directory with a group map admitted every user by default.
_REQUIRED_GROUPS = """UPDATE terms SET fields = replace(fields, '"require_group": false', '"require_group": true')
    WHERE kind = 'directory' AND json_array_length(fields, '$.group_map') > 0"""

# See withdrawals.py. Nobody knows who disabled a user before, so an administrator is assumed.
_WITHDRAWALS = (
    """CREATE TABLE withdrawals (
        name TEXT NOT NULL, field TEXT NOT NULL, item TEXT NOT NULL, status INTEGER NOT NULL, since INTEGER NOT NULL,
        PRIMARY KEY (name, field, item)) WITHOUT ROWID""",
    "INSERT INTO withdrawals SELECT name, 'enabled', '', 0, 0 FROM users WHERE NOT enabled",
    "INSERT INTO withdrawals SELECT name, 'keys', fingerprint, 2, 0 FROM own_keys JOIN user_keys "
    "USING (uid, fingerprint) JOIN users USING (uid) WHERE NOT is_imposed",
)

# See access/past_views.py. A row applied until the Raft index `until`. `holder` is a uid, or the name of a group.
_PAST_VIEWS = (
    """CREATE TABLE past_groups (
        uid INTEGER NOT NULL, until INTEGER NOT NULL, groups TEXT NOT NULL, PRIMARY KEY (uid, until)) WITHOUT ROWID""",
    """CREATE TABLE past_grants (
        holder NOT NULL, until INTEGER NOT NULL, grants TEXT NOT NULL, PRIMARY KEY (holder, until)) WITHOUT ROWID""",
    "CREATE INDEX past_groups_by_end ON past_groups (until)",
    "CREATE INDEX past_grants_by_end ON past_grants (until)",
    "CREATE TRIGGER past_views_removed AFTER DELETE ON users BEGIN "
    "DELETE FROM past_groups WHERE uid = old.uid; DELETE FROM past_grants WHERE holder = +old.uid; END",
)

LAYOUTS = {
    BASELINE: Layout(
        _LEVEL_1,
        [
            Table("host_keys", "line", 3, is_configuration=True, is_rehearsed=True),
            Table("bans", "network", 4, is_configuration=True, is_rehearsed=True),
            Table("admin_tokens", "name", 5, is_configuration=True, is_rehearsed=True),
            Table("users", "uid", 10, is_configuration=True, is_rehearsed=True),
            Table("user_keys", "uid, fingerprint", 11, is_configuration=True, is_rehearsed=True),
            Table("user_cas", "fingerprint", 12, is_configuration=True, is_rehearsed=True),
            Table("revoked_proofs", "authority, what", 13, is_configuration=True, is_rehearsed=True),
            Table("totp", "uid", 14, is_configuration=True, is_rehearsed=True),
            Table("sessions", "id", 15, is_configuration=False, is_rehearsed=False),
        ],
    ),
    ADMIN_PANEL: Layout(
        _LEVEL_3,
        [
            Table("admins", "name", 1, is_configuration=True, is_rehearsed=True),
            Table("sign_ins", "ticket", 2, is_configuration=False, is_rehearsed=True),
            Table("provider", "since", 3, is_configuration=True, is_rehearsed=True),
        ],
    ),
    SHARING: Layout(
        _LEVEL_4,
        [
            Table("terms", "kind, name", 1, is_configuration=True, is_rehearsed=True),
            Table("folders", "id", 2, is_configuration=True, is_rehearsed=True),
            Table("memberships", "user, of_group", 3, is_configuration=True, is_rehearsed=True),
            Table("grants", "kind, name, at, path", 4, is_configuration=True, is_rehearsed=True),
            Table("staged", "plan, part", 5, is_configuration=False, is_rehearsed=False),
            Table("guesses", "network, user", 6, is_configuration=False, is_rehearsed=False),
            Table("offenders", "network", 7, is_configuration=False, is_rehearsed=True),
        ],
    ),
    SAFE_TRASH: Layout(
        _LEVEL_7,
        [
            Table("plans", "plan", 1, is_configuration=False, is_rehearsed=False),
            Table("plan_steps", "step", 2, is_configuration=False, is_rehearsed=False),
        ],
    ),
    FULL_BACKUPS: Layout(_LEVEL_9, [Table("restored_trees", "tree", is_configuration=False, is_rehearsed=True)]),
    EXPECTED_FILES: Layout(_LEVEL_10, [Table("last_logins", "uid", is_configuration=False, is_rehearsed=False)]),
    WEB_ACCESS: Layout(
        (*_LEVEL_11, *_API_KEYS),
        [
            Table("api_keys", "id", is_configuration=True, is_rehearsed=False),
            Table("ended_sessions", "number", is_configuration=False, is_rehearsed=False),
        ],
    ),
    RELEASE_0_4: Layout(
        (*_BAN_INDEXES, *_TOTALS, _REVOKED_SESSIONS, _BY_EMAIL, _BY_LOWER_NAME, _RECOVERY_CODES),
        [Table("recovery_codes", "uid, number", is_configuration=True, is_rehearsed=False)],
    ),
    RELEASE_0_5: Layout(
        (
            *_LAST_USES,
            _IMPORTED_ACCOUNTS,
            *_KNOWN_NETWORKS,
            *_REFUSALS,
            *_REMOVED_SENDERS,
            *_WRONG_SECRETS,
            *_ACCOUNT_NAMES,
        ),
        [
            Table("account_names", "name, since", is_configuration=False, is_rehearsed=True),
            Table("network_logins", "network, uid", is_configuration=False, is_rehearsed=False),
            Table("reported_bans", "network", is_configuration=False, is_rehearsed=False),
            Table("last_uses", "uid", is_configuration=False, is_rehearsed=False),
            Table("login_refusals", "id", is_configuration=False, is_rehearsed=False),
            Table("wrong_secrets", "network, user, fingerprint", is_configuration=False, is_rehearsed=False),
            Table("imported_accounts", "kind, name", is_configuration=False, is_rehearsed=False),
            Table("removed_senders", "name, at", is_configuration=False, is_rehearsed=False),
        ],
    ),
    RELEASE_0_6: Layout(
        (_FORMER_GROUPS, *_FORMER_SUBDIRECTORIES, _PASSWORD_AGES),
        [
            Table("password_ages", "uid", is_configuration=False, is_rehearsed=False),
            Table("former_groups", "name", is_configuration=False, is_rehearsed=True),
            Table("former_subdirectories", "folder, subdirectory", is_configuration=False, is_rehearsed=False),
        ],
    ),
    RELEASE_0_7: Layout(
        (*_CONFIRMED_GRANTS, _REQUIRED_GROUPS, *_WITHDRAWALS, *_PAST_VIEWS),
        [
            Table("withdrawals", "name, field, item", is_configuration=False, is_rehearsed=True),
            Table("past_groups", "uid, until", is_configuration=False, is_rehearsed=False),
            Table("past_grants", "holder, until", is_configuration=False, is_rehearsed=False),
        ],
    ),
}
