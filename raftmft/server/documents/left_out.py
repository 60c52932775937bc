"""Lists the parts of a cluster that its export does not contain.

Each table that is declared with `is_configuration` is in EXPORTED, LEFT_OUT or ALWAYS_LEFT_OUT. A test checks this, so
that no configuration is forgotten.
"""

from __future__ import annotations

from raftmft.core.branding.logo import HASH_KEY
from raftmft.core.options import ENCRYPTION_KEY, ON, OPTIONS
from raftmft.node.config.impact import some_of
from raftmft.node.config.sections import Export, Omission
from raftmft.server.features import FEATURES
from raftmft.text.display import one_line

EXPORTED = ("settings", *(table for feature in FEATURES for table in feature.exported_tables))
LEFT_OUT = (
    Omission("admins", "administrators", "SELECT name FROM admins", "add them with raftmft admin add"),
    Omission(
        "admin_tokens",
        "admin tokens",
        "SELECT name FROM admin_tokens",
        "create new ones with raftmft admin-token create",
    ),
    *(omission for feature in FEATURES for omission in feature.omissions),
)
ALWAYS_LEFT_OUT = {
    "host_keys": "SSH host keys: clients see new keys unless you use raftmft hostkey import or restore a backup",
    "members": "members with their modes, zones and raftmft.toml; stored files; the audit log",
}
_NEW_CLUSTER_DEFAULTS = {key: option.default for key, option in OPTIONS.items()} | {"replicas": "3", ENCRYPTION_KEY: ON}


def left_out(export: Export) -> list[str]:
    """Returns one line for each kind of thing that exists and is not exported."""
    stored = export.stored
    lines = [line for feature in FEATURES for line in feature.omitted_secrets(export)]
    for omission in LEFT_OUT:
        if names := [name for (name,) in stored.view.rows(omission.query)]:
            lines.append(f"{omission.what} ({some_of(names)}): {omission.remedy}")
    if own := [
        f"{row.key}={row.value}"
        for row in stored.option_rows
        if not row.is_set and row.value != _NEW_CLUSTER_DEFAULTS[row.key] and row.key not in stored.inherited_options
    ]:
        lines.append(f"defaults that a new cluster may not share ({', '.join(own)}): to keep them, add them to options")
    if stored.settings.get(HASH_KEY, ""):
        lines.append("the logo of the web client: set it with raftmft logo set")
    return [one_line(line) for line in (*lines, *ALWAYS_LEFT_OUT.values())]
