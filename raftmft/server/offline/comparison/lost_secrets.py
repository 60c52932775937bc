"""Lists the secrets that a restore without the cluster key loses: those that the vault seals (node/keys/vault.py).

reach.py reports the SSH host keys and the gateways, and the command itself the users' one-time codes and the content.
"""

from __future__ import annotations

from collections.abc import Iterator

from raftmft.core.acme.state import AcmeState
from raftmft.core.mail.server import stored_server
from raftmft.node.config.impact import some_of
from raftmft.node.config.saved_state import SavedState

_AGAIN = "provide them again with raftmft"
IN_TABLES = (
    (
        "SELECT name FROM admins WHERE sealed <> x''",
        "The one-time codes of administrators",
        "run raftmft admin reset for each, which also ends their status as keepers",
    ),
    (
        "SELECT issuer FROM provider",
        "The credentials of the panel's single sign-on",
        f"{_AGAIN} admin oidc set",
    ),
    (
        "SELECT issuer FROM user_provider",
        "The credentials of the users' single sign-on",
        f"{_AGAIN} user oidc set",
    ),
    (
        "SELECT name FROM terms WHERE kind = 'directory' AND json_extract(fields, '$.sealed_secret') > ''",
        "The bind passwords of LDAP directories",
        f"{_AGAIN} directory set",
    ),
    (
        "SELECT name FROM as2_identities",
        "The private keys of AS2 identities",
        f"{_AGAIN} as2 identity certificate add, or add new certificates and send those to the partners",
    ),
    (
        "SELECT name FROM connections WHERE json_array_length(spec, '$.secrets')",
        "The secrets of connections",
        f"{_AGAIN} connection set",
    ),
    (
        "SELECT DISTINCT name FROM rules CROSS JOIN rule_specs USING (version), json_tree(spec) "
        "WHERE key = 'sealed' AND atom <> ''",
        "The secrets and PGP keys of rules",
        f"{_AGAIN} rule set",
    ),
    (
        "SELECT name FROM backup_targets",
        "The keys of backup targets",
        "no backup is made until you remove each target and add it again",
    ),
    (
        "SELECT address FROM syslog WHERE sealed_identity <> x''",
        "The client certificate and key for syslog",
        f"{_AGAIN} audit syslog set",
    ),
)
"""For each kind: the query for its owners' names, its description and the remedy."""


def describe(state: SavedState) -> Iterator[str]:
    """Yields a sentence for each kind of secret that the state contains."""
    for query, what, remedy in IN_TABLES:
        if names := [name for (name,) in state.rows(query)]:
            yield f"{what} ({some_of(names)}) are lost; {remedy}."
    if (server := stored_server(state.settings)) is not None and server.spec["secrets"]:
        yield f"The secrets of the mail server are lost, so no mail is sent; {_AGAIN} mail set."
    if (acme := AcmeState.read(state.settings)).spec:
        binding = " Provide the EAB key again with raftmft https acme enable." if acme.sealed_eab_key else ""
        yield f"The ACME account and certificate are lost; the cluster orders new ones once it is resumed.{binding}"
    if state.settings.get("sealed_audit_key", b""):
        yield "The key that signs proofs and audit checkpoints is lost; replace it with raftmft audit key --renew."
