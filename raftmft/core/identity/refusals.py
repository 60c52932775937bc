"""The recent refused logins of each account, so that nobody has to search the audit log for them.

They are stored by uid. They therefore follow a renamed account, and a later holder of its name inherits none. A name
that resembles no account is not stored, because people type passwords into that field. AS2 requests that belong to no
account are stored under NO_ACCOUNT. Nothing is recorded below feature level 14.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from raftmft.core.command import RELEASE_0_5
from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.identity.access.fields import USER
from raftmft.core.identity.account_names import AccountNames
from raftmft.core.paging import paged
from raftmft.core.protocols import AS2
from raftmft.core.state import State

KEPT_MS = 7 * 86_400_000
MAX_OF_USER = 20
EXPIRE_AT_ONCE = 256
NO_ACCOUNT = 0
# Reasons for which a login is refused. They are part of the stored format, and cannot be reworded.
UNKNOWN_USER = "unknown user"
WRONG_CODE = "wrong one-time code"
KEY_WITHOUT_CODE = "key without one-time code"
NO_ANSWER = "no answer"
WRONG_PASSWORD = "wrong password"
NO_PASSWORD = "no password"
OTHER_CASE = "name in another letter case"
ADDRESS_AS_NAME = "email address as name"
FORMER_NAME = "former name"
KEY = "uid, protocol, address, typed, reason"
_COLUMNS = "name, protocol, address, typed, reason, count, first_ms, until_ms"


class RefusalRow(NamedTuple):
    """Equal refusals. `typed` is the name that the client sent, or "" if that was the account's."""

    user: str
    protocol: str
    address: str
    typed: str
    reason: str
    times: int
    first_ms: int
    until_ms: int

    @property
    def last_ms(self) -> int:
        """The time of the latest of them."""
        return self.until_ms - KEPT_MS


class Refusals:
    """Keeps up to MAX_OF_USER different refusals of each user, each for KEPT_MS after its last occurrence."""

    def __init__(self, state: State, catalog: Catalog) -> None:
        self._state = state
        self._catalog = catalog
        self._rows = catalog.rows
        self._names = AccountNames(state, catalog)

    @property
    def is_recorded(self) -> bool:
        """Whether the cluster's feature level has the table."""
        return self._catalog.level >= RELEASE_0_5

    def of_user(self, user: str) -> list[RefusalRow]:
        """Returns a user's refusals, the latest first."""
        return (
            []
            if not self.is_recorded
            else [
                RefusalRow(*row)
                for row in self._rows(
                    f"SELECT {_COLUMNS} FROM users CROSS JOIN login_refusals USING (uid) "
                    "WHERE name = ? AND until_ms > ? ORDER BY until_ms DESC",
                    user,
                    self._state.access_ms,
                )
            ]
        )

    def without_account(self) -> list[RefusalRow]:
        """Returns the refusals of AS2 senders that are unknown or have no user, the latest first."""
        return (
            []
            if not self.is_recorded
            else [
                RefusalRow(*row)
                for row in self._rows(
                    f"SELECT '' AS {_COLUMNS} FROM login_refusals WHERE uid = ? AND until_ms > ? "
                    "ORDER BY until_ms DESC",
                    NO_ACCOUNT,
                    self._state.access_ms,
                )
            ]
        )

    def latest(self, limit: int) -> list[RefusalRow]:
        """Returns the latest refusals of all users. Requires `is_recorded`."""
        return [
            RefusalRow(*row)
            for row in self._rows(
                f"SELECT {_COLUMNS} FROM login_refusals CROSS JOIN users USING (uid) WHERE until_ms > ? "
                "ORDER BY until_ms DESC LIMIT ?",
                self._state.access_ms,
                limit,
            )
        ]

    def refused_members(self, groups: Iterable[str]) -> Iterator[str]:
        """Yields each group's members who have refusals. The caller may pause. Requires `is_recorded`."""
        query = (
            "SELECT user FROM memberships CROSS JOIN users u ON name = user WHERE user > ? AND of_group = ? AND "
            "EXISTS (SELECT 1 FROM login_refusals WHERE uid = u.uid) ORDER BY user"
        )
        return (name for group in groups for (name,) in paged(self._rows, query, group))

    # --- apply ---------------------------------------------------------------------------------------------------
    def note(self, typed: str, protocol: str, address: str, reason: str, count: int) -> None:
        """Records refusals under the account that the client has named or has evidently meant."""
        if self.is_recorded and protocol == AS2 and not typed:
            return self._add(NO_ACCOUNT, protocol, address, "", reason, count)
        if not self.is_recorded or (meant := self._meant_by(typed)) is None:
            return
        name, mistake = meant
        uid, password_hash = self._rows("SELECT uid, password_hash FROM users WHERE name = ?", name)[0]
        is_local = not self._catalog.terms(USER, name).get("directory")
        if mistake and reason.endswith(UNKNOWN_USER) and (is_local or mistake != OTHER_CASE):  # LDAP ignores case
            reason = mistake
        elif reason == WRONG_PASSWORD and is_local and not password_hash:
            reason = NO_PASSWORD
        self._add(uid, protocol, address, typed if mistake else "", reason, count)

    def _add(self, uid: int, protocol: str, address: str, typed: str, reason: str, count: int) -> None:
        now_ms = self._state.access_ms
        self._rows(
            f"INSERT INTO login_refusals VALUES (?1,?2,?3,?4,?5,?6,?7,?8,NULL) ON CONFLICT ({KEY}) "
            "DO UPDATE SET count = count + ?6, until_ms = ?8",
            uid,
            protocol,
            address,
            typed,
            reason,
            count,
            now_ms,
            now_ms + KEPT_MS,
        )
        self._trim(uid)

    def forget_user(self, uid: int) -> None:
        """Deletes the refusals of a user who is being removed."""
        if self.is_recorded:
            self._rows("DELETE FROM login_refusals WHERE uid = ?", uid)

    def sweep(self) -> bool:
        """Deletes some old refusals. Returns True if there may be more."""
        return (
            self.is_recorded
            and self._state.db.execute(
                f"DELETE FROM login_refusals WHERE ({KEY}) IN (SELECT {KEY} FROM login_refusals WHERE until_ms <= ? "
                f"ORDER BY until_ms, {KEY} LIMIT ?)",
                (self._state.access_ms, EXPIRE_AT_ONCE),
            ).rowcount
            == EXPIRE_AT_ONCE
        )

    def _trim(self, uid: int) -> None:
        """Drops the oldest refusal of the most frequent kind, so that guesses from many addresses hide no other cause.

        Those from the address of the user's last login are kinds of their own.
        """
        rows = self._rows(f"SELECT {KEY} FROM login_refusals WHERE uid = ? ORDER BY until_ms, {KEY}", uid)
        if len(rows) <= MAX_OF_USER:
            return
        own = [last.rpartition(":")[0] for (last,) in self._rows("SELECT address FROM last_logins WHERE uid = ?", uid)]
        kinds = [(protocol, reason, address in own) for _, protocol, address, _, reason in rows]
        dropped = rows[kinds.index(max(kinds, key=kinds.count))]
        self._rows(f"DELETE FROM login_refusals WHERE ({KEY}) = (?,?,?,?,?)", *dropped)

    def _meant_by(self, typed: str) -> tuple[str, str] | None:
        """Returns the only account that a name resembles, and how the two differ."""
        if self._catalog.has(USER, typed):
            return typed, ""
        if (current := self._names.renamed_to(typed)) and self._catalog.has(USER, current):
            return current, FORMER_NAME
        names = [
            name
            for (name,) in self._rows(
                "SELECT name FROM users INDEXED BY users_by_lower_name WHERE lower(name) = lower(?) LIMIT 2", typed
            )
        ]
        mistake = OTHER_CASE
        if not names:
            names = self._catalog.users_with_email(typed, 2)
            mistake = ADDRESS_AS_NAME
        return (names[0], mistake) if len(names) == 1 else None
