"""Reads the stored configuration at one Raft index."""

from __future__ import annotations

import json
from functools import cached_property
from typing import NamedTuple

from raftmft.core.audit.archive import Receiver
from raftmft.core.audit.log import AuditWriter
from raftmft.core.connections.store import Connection, ConnectionStore
from raftmft.core.identity.admins.accounts import Provider
from raftmft.core.identity.credentials.user_cas import UserCaRow, UserCas
from raftmft.core.levels import ADMIN_PANEL, AUTOMATION, WEB_ACCESS
from raftmft.core.options import INLINE_KEY, OPTIONS, OptionRow, Options
from raftmft.core.retention.enforcement.policies import OFF, Policy
from raftmft.core.retention.keepers import Keepers
from raftmft.core.rules.registry import Rule
from raftmft.core.settings import Settings
from raftmft.core.state import State
from raftmft.core.web_accounts.provider import UserProvider
from raftmft.node.config.view import StateView


class Ban(NamedTuple):
    """A stored ban. `until_ms` is 0 if it is permanent."""

    until_ms: int
    reason: str


class Stored:
    """Each part is read when it is first needed. Parts above the cluster's feature level are empty.

    A feature reads its own tables through `state` and `settings`.
    """

    def __init__(self, view: StateView) -> None:
        self.view, self.catalog, self.level = view, view.catalog, view.level
        self.state = State(view.db)
        self._audit = AuditWriter(self.state)
        self.settings = Settings(self.state)

    @cached_property
    def option_rows(self) -> tuple[OptionRow, ...]:
        """All options."""
        return Options(self.state, self.settings, self._audit).list()

    @cached_property
    def options(self) -> dict[str, str]:
        """The options that are set."""
        return {row.key: row.value for row in self.option_rows if row.is_set}

    @cached_property
    def inherited_options(self) -> dict[str, str]:
        """The options that are exported although they are not set, because an upgrade gave them another default.

        Other such defaults turn a protection off, so they are not carried into a new cluster
        (server/documents/left_out.py).
        """
        return {row.key: row.value for row in self.option_rows
                if row.key == INLINE_KEY and not row.is_set and row.value != OPTIONS[row.key].default}

    @cached_property
    def seeds(self) -> dict[str, bytes]:
        """The encrypted seed of each user who needs one-time codes."""
        return dict(self.view.rows("SELECT name, sealed FROM totp JOIN users USING (uid) WHERE sealed <> x''"))

    @cached_property
    def rules(self) -> dict[str, Rule]:
        """The rules, by name."""
        rows = self.view.rows("SELECT name, version, since_ms, spec FROM rules JOIN rule_specs USING (version) "
                              "ORDER BY name", level=AUTOMATION)
        return {name: Rule(name, version, since_ms, json.loads(spec)) for name, version, since_ms, spec in rows}

    @cached_property
    def connection_store(self) -> ConnectionStore:
        """Reads the connections, and the rules that refer to them."""
        return ConnectionStore(self.state, self.settings)

    @cached_property
    def connections(self) -> dict[str, Connection]:
        """The connections, by name."""
        return {one.name: one for one in self.connection_store.all()}

    @cached_property
    def policies(self) -> dict[str, Policy]:
        """The retention policies that have any terms, by path."""
        return {policy.path: policy for policy in self.view.policies.all() if policy.terms != OFF}

    @cached_property
    def keepers(self) -> dict[str, bool]:
        """Whether each keeper counts now."""
        return Keepers(self.state, self.view.policies, self._audit).all()

    @cached_property
    def user_cas(self) -> dict[str, UserCaRow]:
        """The user certificate authorities, by name."""
        return {row.name: row for row in UserCas(self.state, self._audit).list()}

    def revocations(self, fingerprint: str) -> set[str]:
        """Returns what is revoked for an authority's key, also if that authority was removed."""
        return {what for what, in self.view.rows("SELECT what FROM revoked_proofs WHERE authority = ?", fingerprint)}

    @cached_property
    def bans(self) -> dict[str, Ban]:
        """The bans, by network."""
        rows = self.view.rows("SELECT network, until_ms, reason FROM bans ORDER BY network")
        return {network: Ban(until_ms, reason) for network, until_ms, reason in rows}

    @cached_property
    def provider(self) -> Provider | None:
        """The OpenID Connect provider."""
        rows = self.view.rows("SELECT * FROM provider", level=ADMIN_PANEL)
        return Provider._make((*rows[0][:-1], dict(json.loads(rows[0][-1])))) if rows else None

    @cached_property
    def user_provider(self) -> Provider | None:
        """The users' OpenID Connect provider."""
        return UserProvider(self.state, self.settings, self._audit).get()

    @cached_property
    def own_seeds(self) -> set[str]:
        """The users who have turned on their second factor themselves, and may turn it off."""
        return {name for name, in self.view.rows("SELECT name FROM own_totp JOIN users USING (uid)", level=WEB_ACCESS)}

    @cached_property
    def receiver(self) -> Receiver | None:
        """The syslog receiver."""
        rows = self.view.rows("SELECT * FROM syslog", level=AUTOMATION)
        return Receiver(*rows[0]) if rows else None
