"""Which account had which user name at each Raft index. Requires feature level 14.

Audit records have only names and never change, so readers of history translate an account into *periods*. A period
begins when the account takes a name, and lasts until the name is next taken. It thus outlasts a rename or a removal,
and includes the records that are written with a delay and the refused logins of clients that still use the name.

An *account* is identified by its origin (restored_trees.py), so a user who is restored from a backup is the same one.
A user from before level 14 has no row until the name is given up, and that period begins at 0. Only the audit log knows
of the users who were removed before level 14; features/transfers/accounts.py adds those.

Managers see history by account. For the other roles, a record is *listed under* the latest name of its account, so
only a rename takes history away from a name, and a removal does not.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any, NamedTuple

from raftmft.core.audit.query import END, NamePeriod
from raftmft.core.command import RELEASE_0_5
from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.state import State

_UNTIL = f"coalesce((SELECT min(since) FROM account_names WHERE name = a.name AND since > a.since), {END})"
_LATEST = "(SELECT name FROM account_names WHERE account = a.account ORDER BY since DESC LIMIT 1)"


class FormerName(NamedTuple):
    """A name that an account has given up, with the Raft index and the time of that."""

    name: str
    until: int
    until_ms: int


class AccountNames:
    """Reads and writes the table. It caches nothing, so any number of instances can share a state."""

    def __init__(self, state: State, catalog: Catalog) -> None:
        self._state = state
        self._catalog = catalog

    def periods(self, name: str) -> list[NamePeriod]:
        """Returns the periods of the account that has this name now, oldest first, or [] if there is none."""
        rows = self._rows(
            f"SELECT name, since, {_UNTIL} FROM account_names a WHERE account = (SELECT account FROM "
            "account_names WHERE name = ? AND NOT ended) ORDER BY since",
            name,
        )
        if not rows and self._state.db.execute("SELECT 1 FROM users WHERE name = ?", (name,)).fetchone():
            return [NamePeriod(name)]
        return list(map(NamePeriod._make, rows))

    def former(self, name: str) -> list[FormerName]:
        """Returns the other names of the account that has this name now, each once, newest first."""
        return list(
            map(
                FormerName._make,
                self._rows(
                    "SELECT name, max(ended), ended_ms FROM account_names WHERE name != ?1 "
                    "AND account = (SELECT account FROM account_names WHERE name = ?1 AND NOT ended) "
                    "GROUP BY name ORDER BY 2 DESC",
                    name,
                ),
            )
        )

    def former_of_all(self, names: list[str]) -> list[tuple[str, str]]:
        """Returns (current name, former name) for many users."""
        return self._rows(
            "SELECT DISTINCT a.name, b.name FROM json_each(?) CROSS JOIN account_names a ON a.name = value CROSS JOIN "
            "account_names b USING (account) WHERE NOT a.ended AND b.name != a.name",
            json.dumps(names),
        )

    def renames(self) -> list[tuple[str, int, str]]:
        """Returns (former name, account, latest name) for all renamed accounts, including removed ones."""
        return self._rows(
            f"SELECT DISTINCT name, account, {_LATEST} AS latest FROM account_names a WHERE ended AND name != latest"
        )

    def holders(self, name: str) -> list[str]:
        """Returns a name, followed by the current names of the other existing accounts that have had it."""
        return [
            name,
            *(
                other
                for (other,) in self._rows(
                    "SELECT DISTINCT b.name FROM account_names a CROSS JOIN account_names b USING (account) "
                    "WHERE a.name = ?1 AND NOT b.ended AND b.name != ?1",
                    name,
                )
            ),
        ]

    def name_of(self, account: int) -> str | None:
        """Returns the current name of an account, or None if it was removed or has no row."""
        rows = self._rows("SELECT name FROM account_names WHERE account = ? AND NOT ended", account)
        return str(rows[0][0]) if rows else None

    def current(self, name: str, index: int = END) -> str | None:
        """Returns today's name of the account that had `name` at a Raft index, or None if it was removed.

        A name that has no rows is returned unchanged, whether or not it is a user's.
        """
        for (account,) in self._rows(
            "SELECT account FROM account_names WHERE name = ? AND since <= ? ORDER BY since DESC LIMIT 1", name, index
        ):
            return self.name_of(account)
        return None if self._rows("SELECT 1 FROM account_names WHERE name = ? LIMIT 1", name) else name

    def renamed_to(self, name: str) -> str | None:
        """Returns today's name of the last holder of a name that is free because of a rename, and otherwise None."""
        current = self.current(name)
        return None if current == name else current

    def renamed_away(self, name: str) -> dict[NamePeriod, str]:
        """Returns the periods of a name that are listed under another, with that name, oldest first."""
        return {
            NamePeriod(name, since, until): latest
            for since, until, latest in self._rows(
                f"SELECT since, {_UNTIL}, {_LATEST} AS latest FROM account_names a WHERE name = ? AND latest != name "
                "ORDER BY since",
                name,
            )
        }

    def omitted(self, name: str) -> list[NamePeriod]:
        """Returns the periods of a name that a filter for it omits. There are none while nobody has the name."""
        return list(self.renamed_away(name)) if self.periods(name) else []

    def selected(
        self, name: str, narrowed: Callable[[NamePeriod], NamePeriod] = lambda period: period
    ) -> list[NamePeriod]:
        """Returns the periods that a filter for a name selects. `narrowed` may correct those of renamed accounts."""
        bounds = [0, *(index for one in map(narrowed, self.omitted(name)) for index in (one.since, one.until)), END]
        former = self._rows(
            f"SELECT name, since, {_UNTIL} FROM account_names a WHERE name != ?1 AND account IN "
            f"(SELECT account FROM account_names WHERE name = ?1) AND {_LATEST} = ?1",
            name,
        )
        own = [NamePeriod(name, *pair) for pair in zip(bounds[::2], bounds[1::2], strict=True) if pair[0] < pair[1]]
        return own + [narrowed(NamePeriod(*row)) for row in former]

    def had_other_holder(self, name: str, user: str) -> bool:
        """Returns whether an account other than this user's has given up a name."""
        return bool(
            self._rows(
                "SELECT 1 FROM account_names WHERE name = ? AND ended AND account NOT IN "
                "(SELECT account FROM account_names WHERE name = ? AND NOT ended) LIMIT 1",
                name,
                user,
            )
        )

    def tenure(self, name: str) -> tuple[int, int]:
        """Returns the Raft indexes at which the account of this name was added, and at which it last took a name that
        another account has had. Each is 0 if there is none.
        """
        rows = self._rows(
            "SELECT since, EXISTS (SELECT 1 FROM account_names WHERE name = a.name AND since < a.since AND "
            "account != a.account) FROM account_names a WHERE account = "
            "(SELECT account FROM account_names WHERE name = ? AND NOT ended)",
            name,
        )
        added_at = min((since for since, _ in rows), default=0)
        succeeded_at = max((since for since, has_predecessor in rows if has_predecessor), default=0)
        return added_at, succeeded_at

    def search(self, text: str, limit: int = -1) -> list[tuple[str, str]]:
        """Returns (current name, former name) for the former names that contain a text."""
        return self._rows(
            "SELECT DISTINCT b.name, a.name FROM account_names a CROSS JOIN account_names b USING (account) WHERE "
            "a.ended AND instr(lower(a.name), lower(?)) AND NOT b.ended AND a.name != b.name LIMIT ?",
            text,
            limit,
        )

    # --- apply ---------------------------------------------------------------------------------------------------
    def added(self, uid: int, name: str) -> None:
        """Begins a period. If the same entry has freed the name, its records still belong to the previous holder."""
        self._rows(
            "INSERT OR REPLACE INTO account_names SELECT ?1, ?2 + EXISTS (SELECT 1 FROM account_names WHERE "
            "name = ?1 AND ended = ?2), ?3, 0, 0",
            name,
            self._state.index,
            self._account(uid),
        )

    def removed(self, uid: int, name: str) -> None:
        """Records that a user gives up a name."""
        self._rows(
            "INSERT INTO account_names SELECT ?1, 0, ?2, 0, 0 WHERE NOT EXISTS "
            "(SELECT 1 FROM account_names WHERE name = ?1)",
            name,
            self._account(uid),
        )
        self._rows(
            "UPDATE account_names SET ended = ?, ended_ms = ? WHERE name = ? AND NOT ended",
            self._state.index,
            self._state.now_ms,
            name,
        )

    def renamed(self, uid: int, old: str, new: str) -> None:
        """Records a rename. The caller writes the `admin` record, whose target is `UserRenamed(old, new).text`."""
        self.removed(uid, old)
        self.added(uid, new)

    def restored(self, name: str, origin: int) -> None:
        """Makes a user who was just added the continuation of a removed account."""
        self._rows("UPDATE account_names SET account = ? WHERE name = ? AND NOT ended", origin, name)

    def _account(self, uid: int) -> int:
        rows = self._rows("SELECT origin FROM restored_trees WHERE tree = ?", uid)
        return int(rows[0][0]) if rows else uid

    def _rows(self, query: str, *values: Any) -> list[Any]:
        return self._catalog.rows(query, *values) if self._catalog.level >= RELEASE_0_5 else []
