"""Relates the names in the transfer index to today's accounts, and decides whose transfers a caller sees."""

from __future__ import annotations

import sqlite3
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import cache

from raftmft.core.audit.query import NamePeriod
from raftmft.core.identity.managers import Managers
from raftmft.features.transfers.model import PENDING, Transfer
from raftmft.node.config.view import ConfigView, open_view

_INTERNAL_REASONS = ("scan result", "retention", "permission", "error")
"""The details of these failures can name rules, legal holds and internal systems."""


class Accounts:
    """The accounts as a manager of the groups `part` sees them, or all if that is None. The methods block."""

    def __init__(self, db: sqlite3.Connection, view: ConfigView, part: set[str] | None) -> None:
        self._db = db
        self._catalog = view.catalog
        self._part = part
        self.view = view
        self.names = view.account_names
        self._managers = Managers(view.context.state, view.context.settings, view.catalog)
        self.is_limited = part is not None
        self.periods = cache(self._periods)
        self._holders = cache(self.names.holders)
        self._renamed_away = cache(
            lambda name: {self._narrowed(one): new for one, new in self.names.renamed_away(name).items()}
        )

    def owner(self, name: str, index: int) -> str | None:
        """Returns today's name of the user in a record, or None if that user was removed or is not visible."""
        return next(
            (
                holder
                for holder in self._holders(name)
                if any(period.has(name, index) for period in self.periods(holder))
            ),
            None,
        )

    def listed_under(self, name: str, index: int) -> str:
        """Returns the latest name of the user in a record, even if that user was removed."""
        return next((new for period, new in self._renamed_away(name).items() if period.has(name, index)), name)

    def is_succeeded(self, name: str, index: int) -> bool:
        """Returns whether another user has had the name of a removed user since a record of that one."""
        removals = "SELECT 1 FROM moves WHERE source = ? AND idx > ? AND target IS NULL LIMIT 1 OFFSET 1"
        return bool(self.names.periods(name) or self._db.execute(removals, (f"/{name}", index)).fetchone())

    def sees(self, name: str, index: int) -> bool:
        """Returns whether the caller may see what a user did at a Raft index."""
        return not self.is_limited or self.owner(name, index) is not None

    def shown(self, transfer: Transfer) -> Transfer:
        """Returns a visible transfer with its `account`, and without the details that a manager may not see."""
        is_hidden = self.is_limited and (transfer.result == PENDING or transfer.reason in _INTERNAL_REASONS)
        return replace(
            transfer,
            account=self.owner(transfer.user, transfer.raft_index),
            detail="" if is_hidden else transfer.detail,
        )

    def scope(self, user: str | None, *, any_holder: bool = False) -> UserScope | None:
        """Returns the accounts that a filter selects, or None if the names in the records alone decide."""
        if self._part is not None:
            users = self._users_in(self._part, user)
            pairs = [*((name, name) for name in users), *self.names.former_of_all(list(users))]
            return UserScope(pairs, self.periods, is_limited=True)
        if user is None or any_holder or (periods := self.names.selected(user, self._narrowed)) == [NamePeriod(user)]:
            return None
        return UserScope({(user, one.name) for one in periods}, lambda _: periods, is_limited=False)

    def counted_periods(self, user: str | None) -> list[NamePeriod] | None:
        """Returns the periods whose transfers a filter for `user` selects, or None for all.

        A period of a name that no earlier account has had begins at 0, so that most periods have the same bounds.
        """
        if self._part is not None:
            periods = [period for name in self._users_in(self._part, user) for period in self.periods(name)]
        elif user is not None:
            periods = self.names.selected(user, self._narrowed)
        else:
            return None
        given_up = "SELECT 1 FROM moves WHERE source = '/' || ? AND idx <= ? LIMIT 1"
        return [one if self._db.execute(given_up, one[:2]).fetchone() else one._replace(since=0) for one in periods]

    def renamed(self) -> dict[str, list[str]]:
        """Returns the names under which the records of each former name may be listed."""
        listed: dict[str, set[str]] = {}
        for former, _, latest in self.names.renames():
            listed.setdefault(former, {former} if self.names.periods(former) else set()).add(latest)
        return {former: sorted(names) for former, names in listed.items()}

    def members(self, group: str | None) -> list[str]:
        """Returns the visible members of a group."""
        return [name for name in self._catalog.members(group or "") if self._managers.has(self._part, name)]

    def hides_holders(self, user: str) -> bool:
        """Returns whether the caller could find the history of other accounts under the name of an existing user."""
        return not self.is_limited and bool(self.names.omitted(user))

    def removed_ms(self, name: str) -> int:
        """Returns when a user of this name was last removed, or 0."""
        return int(
            self._db.execute(
                "SELECT max(time) FROM moves WHERE source = ? AND target IS NULL", (f"/{name}",)
            ).fetchone()[0]
            or 0
        )

    def _users_in(self, part: set[str], user: str | None) -> set[str]:
        """Returns the candidates for a manager's filter. `periods` decides which of them are visible."""
        return {user} if user is not None else {name for group in part for name in self._catalog.members(group)}

    def _periods(self, user: str) -> list[NamePeriod]:
        if not self._managers.has(self._part, user):
            return []
        return list(map(self._narrowed, self.names.periods(user)))

    def _narrowed(self, period: NamePeriod) -> NamePeriod:
        """Lets the period of a user begin at their creation, if only the audit log has recorded that."""
        row = self._db.execute("SELECT idx + 1 FROM additions WHERE user = ?", (period.name,)).fetchone()
        return period._replace(since=row[0]) if row and not period.since else period


class UserScope:
    """Some users. `names` has those that have had each name. Each is checked only when a search meets its name."""

    def __init__(
        self,
        users_and_names: Iterable[tuple[str, str]],
        periods: Callable[[str], list[NamePeriod]],
        *,
        is_limited: bool,
    ) -> None:
        self._periods = periods
        self.is_limited = is_limited
        self.names: dict[str, list[str]] = defaultdict(list)
        for user, name in users_and_names:
            self.names[name].append(user)

    def has(self, name: str, first: int, last: int) -> bool:
        """Returns whether a name meant one of the accounts at any Raft index from `first` through `last`."""
        return any(
            period.name == name and period.since <= last and first < period.until
            for user in self.names.get(name, ())
            for period in self._periods(user)
        )


@contextmanager
def open_accounts(db: sqlite3.Connection, state_path: str, actor: str = "") -> Iterator[Accounts]:
    """Opens the state after the index `db`, so that it knows every rename and removal that the index does."""
    with open_view(state_path) as view:
        part = Managers(view.context.state, view.context.settings, view.catalog).part_of(actor)
        yield Accounts(db, view, part)
