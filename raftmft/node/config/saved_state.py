"""Reads the state of a backup, and defines what a comparison finds."""

from __future__ import annotations

import sqlite3
from dataclasses import field
from functools import cached_property
from typing import Any

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Command
from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.identity.access.fields import GROUP, USER, Fields
from raftmft.core.option_store import Options
from raftmft.core.options import PROTOCOLS_KEY
from raftmft.core.protocols import ALLOWABLE_PROTOCOLS, is_allowed, parse_protocols
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State
from raftmft.immutable import immutable

ACTOR = "cluster:restore"


@immutable
class Revocation:
    """Access that the restored state allows, and that was withdrawn later.

    `kind` and `name` identify the object, `change` says what happened to it, and `action` what `commands` do about it.
    Without commands, `action` is advice for the administrator.
    """

    kind: str
    name: str
    change: str
    action: str
    commands: tuple[Command, ...] = field(default=(), repr=False)

    def __str__(self) -> str:
        return f"{self.kind} {self.name}: {self.change}; {'' if self.commands else 'manual step: '}{self.action}"


class SavedState:
    """A state that no node is using. An old one must have been raised (core/machine/old_state.py).

    The caller closes `db`.
    """

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self.state = State(db)
        self.settings = ClusterSettings(self.state)
        self.catalog = Catalog(self.state, self.settings)
        self.options = Options(self.state, self.settings, AuditWriter(self.state))

    def rows(self, query: str, *values: object) -> list[Any]:
        """Runs a query."""
        return self._db.execute(query, values).fetchall()

    def by_key(self, query: str) -> dict[Any, Any]:
        """Maps the first column of a query with two columns to the second."""
        return dict(self.rows(query))

    @cached_property
    def users(self) -> dict[str, Fields]:
        """The fields of each user, by name."""
        return self._all(USER)

    @cached_property
    def groups(self) -> dict[str, Fields]:
        """The fields of each group, by name."""
        return self._all(GROUP)

    @cached_property
    def origins(self) -> dict[str, int]:
        """The number that distinguishes each user from others that have had the same name (restored_trees.py)."""
        origins = self.by_key("SELECT tree, origin FROM restored_trees")
        return {name: origins.get(uid, uid) for name, uid in self.rows("SELECT name, uid FROM users")}

    def protocols_of(self, user: str) -> list[str]:
        """Returns the protocols with which a user may log in."""
        own = self.users[user]
        return allowed_protocols([own, *(self.groups[name] for name in own["groups"])], self.options.get(PROTOCOLS_KEY))

    def _all(self, kind: str) -> dict[str, Fields]:
        return {name: self.catalog.show(kind, name) or {} for name in self.catalog.names(kind)}


def allowed_protocols(holders: list[Fields], default: tuple[str, ...]) -> list[str]:
    """Returns the protocols that a user and their groups allow together. If none sets any, `default` applies."""
    lists = [parse_protocols(fields["protocols"]) for fields in holders if fields["protocols"]]
    return [protocol for protocol in ALLOWABLE_PROTOCOLS if is_allowed(protocol, lists or [default])]
