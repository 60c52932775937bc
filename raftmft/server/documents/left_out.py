"""Lists the parts of a cluster that its export does not contain.

Every table of the state is in EXPORTED, in LEFT_OUT, or in the list of tables without configuration that
tests/server/documents/test_export_and_apply.py keeps. That test fails for a new table, so that no configuration is
forgotten.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from raftmft.core.branding.logo import HASH_KEY
from raftmft.core.identity.access.fields import DIRECTORY
from raftmft.core.levels import ADMIN_PANEL, AUTOMATION, BASELINE, FULL_BACKUPS, PULL_JOBS, WEB_ACCESS
from raftmft.core.options import ENCRYPTION_KEY, ON, OPTIONS
from raftmft.features.accounts.model import USER_CLIENT_SECRET
from raftmft.features.rules.model import Action
from raftmft.node.config.impact import some_of
from raftmft.node.config.keyring import Keyring
from raftmft.node.config.stored import Stored
from raftmft.server.documents.export import SECRETS, has_client_secret
from raftmft.text.display import counted, one_line

EXPORTED = ("settings", "users", "user_keys", "totp", "terms", "folders", "memberships", "grants", "rules",
            "rule_specs", "policies", "user_cas", "revoked_proofs", "bans", "provider", "syslog", "expectations",
            "user_provider", "connections", "pull_jobs")


class Omission(NamedTuple):
    """Rows that are not exported. `query` selects their names from feature level `level` on; `remedy` is advice."""

    table: str
    what: str
    query: str
    remedy: str
    level: int = BASELINE


LEFT_OUT = (
    Omission("admins", "administrators", "SELECT name FROM admins", "add them with raftmft admin add", ADMIN_PANEL),
    Omission("admin_tokens", "admin tokens", "SELECT name FROM admin_tokens",
             "create new ones with raftmft admin-token create"),
    Omission("api_keys", "API keys of users", "SELECT DISTINCT users.name FROM api_keys JOIN users USING (uid)",
             "create new ones with raftmft user api-key create", WEB_ACCESS),
    Omission("keepers", "keepers", "SELECT name FROM keepers",
             "name them with raftmft retention keepers before you apply a write-once policy", AUTOMATION),
    Omission("holds", "legal holds", "SELECT name FROM holds", "place them with raftmft hold add", AUTOMATION),
    Omission("bans", "temporary bans", "SELECT network FROM bans WHERE until_ms > (SELECT time_ms FROM clock)",
             "see raftmft ban list"),
    Omission("revoked_proofs", "revocations of removed certificate authorities",
             "SELECT DISTINCT authority FROM revoked_proofs WHERE authority NOT IN (SELECT fingerprint FROM user_cas)",
             "revoke them again if you add such an authority"),
    Omission("share_links", "share and request links of users",
             "SELECT DISTINCT name FROM share_links JOIN users USING (uid)", "their owners must create new ones",
             WEB_ACCESS),
    Omission("user_subjects", "identities that are bound to users",
             "SELECT name FROM user_subjects JOIN users USING (uid)",
             "another cluster binds each user at the first single sign-on", WEB_ACCESS),
    Omission("backup_targets", "backup targets", "SELECT name FROM backup_targets",
             "add them with raftmft backup target add, which needs their passphrases", FULL_BACKUPS),
    Omission("pull_files", "the records of the files that pull jobs have taken",
             "SELECT name FROM pull_jobs WHERE records", "another cluster takes all files that are still on the "
             "partners' servers, so do not enable a job in both", PULL_JOBS),
    Omission("pull_runs", "the runs of pull jobs", "SELECT name FROM pull_jobs WHERE id IN (SELECT job FROM pull_runs)",
             "see raftmft job runs", PULL_JOBS),
)
ALWAYS_LEFT_OUT = {
    "host_keys": "SSH host keys: clients see new keys unless you use raftmft hostkey import or restore a backup",
    "members": "members with their modes, zones and raftmft.toml; stored files; the audit log",
}
_NEW_CLUSTER_DEFAULTS = {key: option.default for key, option in OPTIONS.items()} | {"replicas": "3", ENCRYPTION_KEY: ON}


def left_out(stored: Stored, keyring: Keyring, *, hashes: bool = False) -> list[str]:
    """Returns one line for each kind of thing that exists and is not exported."""
    lines = list(_secrets(stored, keyring))
    if not hashes and (names := _names(stored, "SELECT name FROM users WHERE password_hash IS NOT NULL")):
        lines.append(f"passwords of {counted(len(names), 'user')} ({some_of(names)}): --with-hashes adds them")
    for omission in LEFT_OUT:
        if names := _names(stored, omission.query, omission.level):
            lines.append(f"{omission.what} ({some_of(names)}): {omission.remedy}")
    if own := [f"{row.key}={row.value}" for row in stored.option_rows
               if not row.is_set and row.value != _NEW_CLUSTER_DEFAULTS[row.key]
               and row.key not in stored.inherited_options]:
        lines.append(f"defaults that a new cluster may not share ({', '.join(own)}): to keep them, add them to options")
    if stored.settings.get(HASH_KEY, ""):
        lines.append("the logo of the web client: set it with raftmft logo set")
    if stored.settings.get("sealed_audit_key", b""):
        lines.append("the key that signs audit checkpoints: another cluster generates its own")
    return [one_line(line) for line in (*lines, *ALWAYS_LEFT_OUT.values())]


def _secrets(stored: Stored, keyring: Keyring) -> Iterator[str]:
    rules = [name for name, rule in stored.rules.items()
             if any(Action.parse(action["line"]).secrets for action in rule.spec["actions"])]
    directories = [name for name in stored.catalog.names(DIRECTORY)
                   if stored.catalog.terms(DIRECTORY, name).get("bind_dn")]
    if stored.seeds:
        yield (f"seeds of one-time codes, the second factor of {counted(len(stored.seeds), 'user')} "
               f"({some_of(stored.seeds)}): on another cluster these users are created disabled, unless you provide "
               f"{SECRETS}/totp/NAME")
    if rules:
        yield f"secrets of rules ({some_of(rules)}): for another cluster, provide the files in {SECRETS}/rules/"
    if stored.connections:
        yield (f"secrets of connections ({some_of(stored.connections)}): for another cluster, provide the files in "
               f"{SECRETS}/connections/")
    if directories:
        yield (f"bind passwords of directories ({some_of(directories)}): for another cluster, provide "
               f"{SECRETS}/directories/NAME")
    if stored.provider is not None and has_client_secret(stored.provider, keyring):
        yield f"the client secret of the OpenID Connect provider: for another cluster, provide {SECRETS}/oidc"
    if stored.user_provider is not None and has_client_secret(stored.user_provider, keyring, USER_CLIENT_SECRET):
        yield f"the client secret of the users' identity provider: for another cluster, provide {SECRETS}/user_oidc"
    if stored.receiver is not None and stored.receiver.sealed_identity:
        yield f"the client certificate and key for syslog: for another cluster, provide {SECRETS}/syslog"


def _names(stored: Stored, query: str, level: int = BASELINE) -> list[str]:
    return [name for name, in stored.view.rows(query, level=level)]
