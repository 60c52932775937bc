"""Reads the stored configuration at one Raft index."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping
from functools import cached_property
from typing import Any

from raftmft.core.audit.archive import Receiver
from raftmft.core.audit.log import AuditWriter
from raftmft.core.connections.store import ConnectionStore, StoredConnection
from raftmft.core.identity.access.fields import USER, owner_of
from raftmft.core.identity.admins.accounts import StoredProvider
from raftmft.core.identity.credentials.user_cas import UserCaRow, UserCas
from raftmft.core.option_store import OptionRow, Options
from raftmft.core.options import INLINE_KEY, OPTIONS
from raftmft.core.retention.enforcement.policies import OFF, TreePolicy
from raftmft.core.retention.keepers import Keepers
from raftmft.core.rules.registry import StoredRule
from raftmft.core.rules.store import RuleStore
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State
from raftmft.core.web_accounts.provider import UserProvider
from raftmft.node.config.view import ConfigView


class OnDemand[T](Mapping[str, T]):
    """Items by name. A lookup reads only one of them, unless an iteration has already read them all."""

    def __init__(self, read_one: Callable[[str], T | None], read_all: Callable[[], dict[str, T]]) -> None:
        self._read_one = read_one
        self._read_all = read_all

    @cached_property
    def _all(self) -> dict[str, T]:
        return self._read_all()

    def __getitem__(self, name: str) -> T:
        try:
            item = self._all.get(name) if "_all" in vars(self) else self._read_one(name)
        except UnicodeEncodeError:  # a document may contain lone surrogates
            item = None
        if item is None:
            raise KeyError(name)
        return item

    def __iter__(self) -> Iterator[str]:
        return iter(self._all)

    def __len__(self) -> int:
        return len(self._all)


class StoredConfig:
    """Each part is read when it is first needed.

    A feature reads its own tables through `state` and `settings`.
    """

    def __init__(self, view: ConfigView) -> None:
        self.view = view
        self.catalog = view.catalog
        self.level = view.level
        self.state = State(view.db)
        self._audit = AuditWriter(self.state)
        self.settings = ClusterSettings(self.state)

    def names(self, kind: str) -> Mapping[str, bool]:
        """Returns the names of the users, groups, folders or directories, as keys."""
        return OnDemand(
            lambda name: self.catalog.has(kind, name) or None, lambda: dict.fromkeys(self.catalog.names(kind), True)
        )

    def _pairs(self, key: str, value: str, source: str) -> Mapping[str, Any]:
        select = f"SELECT {key}, {value} FROM {source}"
        return OnDemand(
            lambda name: dict(self.view.rows(f"{select} AND {key} = ?", name)).get(name),
            lambda: dict(self.view.rows(f"{select} ORDER BY {key}")),
        )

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
        return {
            row.key: row.value
            for row in self.option_rows
            if row.key == INLINE_KEY and not row.is_set and row.value != OPTIONS[row.key].default
        }

    @cached_property
    def seeds(self) -> Mapping[str, bytes]:
        """The encrypted seed of each user who needs one-time codes."""
        return self._pairs("name", "sealed", "totp JOIN users USING (uid) WHERE sealed <> x''")

    @cached_property
    def rules(self) -> Mapping[str, StoredRule]:
        """The rules, by name."""
        return OnDemand(RuleStore(self.catalog).read, self._all_rules)

    def _all_rules(self) -> dict[str, StoredRule]:
        rows = self.view.rows(
            "SELECT name, version, since_ms, spec FROM rules JOIN rule_specs USING (version) ORDER BY name"
        )
        return {name: StoredRule(name, version, since_ms, json.loads(spec)) for name, version, since_ms, spec in rows}

    @cached_property
    def connection_store(self) -> ConnectionStore:
        """Reads the connections, and the rules that refer to them."""
        return ConnectionStore(self.state, self.settings)

    @cached_property
    def connections(self) -> Mapping[str, StoredConnection]:
        """The connections, by name."""
        return OnDemand(self.connection_store.get, lambda: {one.name: one for one in self.connection_store.all()})

    @cached_property
    def policies(self) -> Mapping[str, TreePolicy]:
        """The retention policies that have any terms, by path."""
        return OnDemand(self._policy, lambda: {one.path: one for one in self.view.policies.all() if one.terms != OFF})

    def _policy(self, path: str) -> TreePolicy | None:
        kind, name = owner_of(path)
        trees = self.view.rows(f"SELECT {'uid FROM users' if kind == USER else 'id FROM folders'} WHERE name = ?", name)
        policy = self.view.policies.get(trees[0][0]) if trees else None
        return policy if policy and policy.path == path and policy.terms != OFF else None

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
        return {what for (what,) in self.view.rows("SELECT what FROM revoked_proofs WHERE authority = ?", fingerprint)}

    @cached_property
    def bans(self) -> Mapping[str, str]:
        """The reason of each permanent ban, by network."""
        return self._pairs("network", "reason", "bans WHERE +until_ms = 0")

    @cached_property
    def provider(self) -> StoredProvider | None:
        """The OpenID Connect provider."""
        rows = self.view.rows("SELECT * FROM provider")
        if not rows:
            return None
        since, issuer, client_id, sealed_secret, scope, claim, grants = rows[0]
        return StoredProvider(since, issuer, client_id, sealed_secret, scope, claim, dict(json.loads(grants)))

    @cached_property
    def user_provider(self) -> StoredProvider | None:
        """The users' OpenID Connect provider."""
        return UserProvider(self.state, self.settings, self._audit).get()

    @cached_property
    def own_seeds(self) -> set[str]:
        """The users who have turned on their second factor themselves, and may turn it off."""
        return {name for (name,) in self.view.rows("SELECT name FROM own_totp JOIN users USING (uid)")}

    @cached_property
    def receiver(self) -> Receiver | None:
        """The syslog receiver."""
        rows = self.view.rows("SELECT * FROM syslog")
        return Receiver(*rows[0]) if rows else None
