"""Remembers from which networks users have logged in, so that an automatic ban of such a network is reported.

A network is what brute_force.py counts as one address. Nothing is recorded below feature level 14.
"""

from __future__ import annotations

import json

from raftmft.core.command import RELEASE_0_5
from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.identity.credentials.bans import AUTOMATIC_ACTOR
from raftmft.core.state import State

RECENT_MS = 7 * 86_400_000
MAX_LOGINS = 100_000
EXPIRE_AT_ONCE = 256
_USERS = "SELECT name FROM network_logins CROSS JOIN users USING (uid) WHERE network = ? AND until_ms > ?"


class KnownNetworks:
    """The recent logins of each network, and the automatic bans that have hit such networks."""

    def __init__(self, state: State, catalog: Catalog) -> None:
        self._state = state
        self._catalog = catalog
        self._rows = catalog.rows

    def banned(self, now_ms: int) -> list[tuple[str, int]]:
        """Returns (network, until_ms) for those of the bans that are in effect, newest first."""
        if self._catalog.level < RELEASE_0_5:
            return []
        return self._rows(
            "SELECT network, until_ms FROM reported_bans CROSS JOIN bans USING (network) "
            "WHERE actor = ? AND until_ms > ? ORDER BY since_ms DESC",
            AUTOMATIC_ACTOR,
            now_ms,
        )

    def users(self, network: str) -> list[str]:
        """Returns the users who have recently logged in from a network, the latest first."""
        return [name for (name,) in self._rows(f"{_USERS} ORDER BY until_ms DESC", network, self._state.access_ms)]

    def has(self, network: str, uid: int) -> bool:
        """Returns whether a user has recently logged in from a network."""
        return bool(self._rows(f"{_USERS} AND uid = ?", network, self._state.access_ms, uid))

    def networks(self, uid: int, limit: int = 20) -> list[str]:
        """Returns the networks of a user's recent logins. It scans the table, because an index would slow logins."""
        return (
            []
            if self._catalog.level < RELEASE_0_5
            else [
                network
                for (network,) in self._rows(
                    "SELECT network FROM network_logins WHERE uid = ? AND until_ms > ? ORDER BY until_ms DESC LIMIT ?",
                    uid,
                    self._state.access_ms,
                    limit,
                )
            ]
        )

    def failed(self, network: str) -> list[str]:
        """Returns the names whose failed logins caused a ban of `banned`, the most frequent first."""
        return list(json.loads(self._rows("SELECT failed FROM reported_bans WHERE network = ?", network)[0][0]))

    # --- apply ---------------------------------------------------------------------------------------------------
    def note_login(self, network: str, uid: int) -> None:
        """Records a successful login. `network` is "" if it is never banned."""
        if network and self._catalog.level >= RELEASE_0_5:
            self._rows(
                "INSERT OR REPLACE INTO network_logins VALUES (?,?,?)", network, uid, self._state.access_ms + RECENT_MS
            )

    def note_ban(self, network: str) -> None:
        """Records an automatic ban if its network has recent logins. Call it before the failures are cleared."""
        if self._catalog.level < RELEASE_0_5:
            return
        self._rows("DELETE FROM reported_bans WHERE network = ?", network)
        if self._rows(f"{_USERS} LIMIT 1", network, self._state.access_ms):
            failed = self._rows("SELECT user FROM guesses WHERE network = ? ORDER BY count DESC, user", network)
            self._rows("INSERT INTO reported_bans VALUES (?,?)", network, json.dumps([name for (name,) in failed]))

    def sweep(self) -> bool:
        """Deletes ended bans, and some logins that are too old or too many. Returns True if there may be more."""
        if self._catalog.level < RELEASE_0_5:
            return False
        self._rows("DELETE FROM reported_bans WHERE network NOT IN (SELECT network FROM bans)")
        is_full = self._rows("SELECT count(*) FROM network_logins")[0][0] > MAX_LOGINS
        return (
            self._state.db.execute(
                "DELETE FROM network_logins WHERE (network, uid) IN (SELECT network, uid FROM network_logins "
                "WHERE until_ms <= ? ORDER BY until_ms, network, uid LIMIT ?)",
                (self._state.access_ms + RECENT_MS * is_full, EXPIRE_AT_ONCE),
            ).rowcount
            == EXPIRE_AT_ONCE
        )
