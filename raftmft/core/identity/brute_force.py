"""Cluster-wide brute-force protection: failed logins cause increasing delays, and then a ban of the address.

Failures are counted per pair of address and user, so a successful login clears only its own failures and not the
attempts on other accounts. A user is delayed but never banned, because anyone could otherwise lock out any user. An
automatic ban does not end existing sessions, and failures are not counted while it is in effect. An IPv6 client is
counted by its /64 network, because it can choose any address within that.

From feature level 14, a failure can have a *fingerprint* of its secret (node/auth/failed_logins.py). Repeating it for
the same address and user is no new guess, so it only extends the time for which the fingerprint is kept. Neither a ban
nor a successful login removes fingerprints, because a forgotten script keeps running through both.

A trusted reverse proxy is never banned, because that would block all its clients. Failures under its own address still
cause delays, so that a proxy that forwards no address does not turn the protection off.
"""

from __future__ import annotations

import ipaddress
from typing import Any

from raftmft.core.command import RELEASE_0_5, Handlers
from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.identity.commands import SecretsRefused
from raftmft.core.identity.credentials.bans import AUTOMATIC_ACTOR, Bans, covers, parse_host, parse_network
from raftmft.core.identity.credentials.commands import BanAdd, BanRemove
from raftmft.core.identity.known_networks import KnownNetworks
from raftmft.core.machine.commands import ConfigSet
from raftmft.core.option_store import Options
from raftmft.core.options import ALWAYS_KEY, BAN_AFTER_KEY, BAN_KEY, HTTPS_PROXIES_KEY, WINDOW_KEY
from raftmft.core.state import State
from raftmft.text.display import clipped

ACTOR = AUTOMATIC_ACTOR
FREE_ATTEMPTS = 3
FIRST_DELAY_MS = 250
MAX_DOUBLINGS = 4
MAX_BAN_MS = REMEMBERED_MS = 86_400_000
MAX_AUTOMATIC_BANS = 5000
SECRET_KEPT_MS = 3 * 86_400_000
MAX_SECRETS = 16
"""The number of fingerprints for one address and user. All API keys that are sent without a name share them."""
MAX_ROWS = 50_000
"""The maximum number of rows in each table. The rows that would expire first are evicted."""


def delay_after_ms(failures: int) -> int:
    """Returns the delay that follows this number of failures."""
    return 0 if failures < FREE_ATTEMPTS else FIRST_DELAY_MS << min(failures - FREE_ATTEMPTS, MAX_DOUBLINGS)


class BruteForceProtection:
    """Applies SecretsRefused and ConfigSet. A node calls `delay_ms` before it checks a password."""

    def __init__(self, state: State, catalog: Catalog, options: Options, bans: Bans) -> None:
        self._state = state
        self._rows = catalog.rows
        self._options = options
        self._bans = bans
        self._catalog = catalog
        self.handlers: Handlers = {ConfigSet: self.set_option, SecretsRefused: self._refused}
        self.known = KnownNetworks(state, catalog)

    def network_of(self, address: str) -> str:
        """Returns the network under which a client's failures are counted, or "" if they are not counted."""
        host = parse_host(address)
        always = self._options.get(ALWAYS_KEY)
        if host is None or not self._options.get(BAN_AFTER_KEY) or any(covers(one, host) for one in always):
            return ""
        if host.version == 4:
            return f"{host}/32"
        wide = ipaddress.ip_network((host, 64), strict=False)
        spared = always + self._options.get(HTTPS_PROXIES_KEY)
        return str(ipaddress.ip_network(host) if any(map(wide.overlaps, spared)) else wide)

    def delay_ms(self, address: str, user: str, now_ms: int) -> int:
        """Returns the delay for a password check. It applies whether or not the password is correct."""
        if not (network := self.network_of(address)):
            return 0
        count = max(self._count("network", network, now_ms), self._count("user", clipped(user, 64), now_ms))
        return delay_after_ms(count)

    def attempts(self, limit: int) -> list[tuple[str, str, int, int]]:
        """Returns (network, user, count, until_ms), highest count first. The network is "" after it was banned."""
        return self._rows(
            "SELECT * FROM guesses WHERE until_ms > ? ORDER BY count DESC, network, user LIMIT ?",
            self._state.access_ms,
            limit,
        )

    def repeats(self, limit: int) -> list[tuple[str, str, int, int]]:
        """Returns (network, user, repetitions, time of the last one), most recent first."""
        return (
            []
            if self._catalog.level < RELEASE_0_5
            else self._rows(
                "SELECT network, user, sum(repeats), max(until_ms) - ? FROM wrong_secrets "
                "WHERE repeats AND until_ms > ? GROUP BY network, user ORDER BY 4 DESC, 1, 2 LIMIT ?",
                SECRET_KEPT_MS,
                self._state.access_ms,
                limit,
            )
        )

    def is_repeated(self, address: str, user: str, fingerprint: bytes) -> bool:
        """Returns whether a failure with this fingerprint has been counted already."""
        return bool(
            fingerprint
            and self._rows(
                "SELECT 1 FROM wrong_secrets WHERE network = ? AND user = ? AND fingerprint = ? AND until_ms > ?",
                *self._pair(address, user),
                fingerprint,
                self._state.access_ms,
            )
        )

    def _pair(self, address: str, user: str) -> tuple[str, str]:
        """A link also limits the attempts of exempt addresses, so those have fingerprints too."""
        return self.network_of(address) or str(parse_host(address)), clipped(user, 64)

    # --- apply ---------------------------------------------------------------------------------------------------
    def _refused(self, command: SecretsRefused) -> dict[str, Any]:
        self.sweep()
        for attempt in command.attempts:
            self.fail(*attempt)
        return {}

    def fail(self, address: str, user: str, fingerprint: bytes = b"", times: int = 1) -> bool:
        """Counts one failure, or returns False if it is a repetition. Call `sweep` first."""
        now_ms = self._state.access_ms
        is_new = not self.is_repeated(address, user, fingerprint)
        if is_new and self._bans.match(parse_host(address), now_ms) is not None:
            return True
        if fingerprint:
            self._remember(self._pair(address, user), fingerprint, times - is_new)
        if is_new and (network := self.network_of(address)):
            self._add(network, clipped(user, 64), 1)
            if (count := self._count("network", network, now_ms)) >= self._options.get(BAN_AFTER_KEY):
                self._ban(network, count)
        return is_new

    def _remember(self, pair: tuple[str, str], fingerprint: bytes, repeats: int) -> None:
        self._rows(
            "INSERT INTO wrong_secrets VALUES (?1,?2,?3,?4,?5) ON CONFLICT (network, user, fingerprint) "
            "DO UPDATE SET repeats = repeats + ?4, until_ms = ?5",
            *pair,
            fingerprint,
            repeats,
            self._state.access_ms + SECRET_KEPT_MS,
        )
        self._rows(
            "DELETE FROM wrong_secrets WHERE network = ?1 AND user = ?2 AND fingerprint IN (SELECT fingerprint "
            "FROM wrong_secrets WHERE network = ?1 AND user = ?2 ORDER BY until_ms DESC, fingerprint "
            "LIMIT -1 OFFSET ?3)",
            *pair,
            MAX_SECRETS,
        )

    def forgive(self, address: str, user: str) -> None:
        """Clears the failures of this address and user after a successful login."""
        if self._state.cache.may_have_rows["guesses"] and (network := self.network_of(address)):
            self._rows("DELETE FROM guesses WHERE network = ? AND user = ?", network, user)

    def set_option(self, command: ConfigSet) -> dict[str, Any]:
        """Applies ConfigSet. If it changes the exempt networks, automatic bans that overlap them are lifted."""
        value = self._options.set(command)
        if command.key in (ALWAYS_KEY, HTTPS_PROXIES_KEY):
            for (network,) in self._state.db.execute(
                "SELECT network FROM bans WHERE actor = ? AND (until_ms = 0 OR until_ms > ?) ORDER BY network",
                (ACTOR, self._state.access_ms),
            ).fetchall():
                if any(map(parse_network(network).overlaps, self._options.get(command.key))):
                    self._bans.remove(BanRemove(network, command.actor))
        return value

    def sweep(self) -> bool:
        """Deletes expired rows, and evicts rows beyond MAX_ROWS."""
        db = self._state.db
        for table in ("guesses", "offenders", *(["wrong_secrets"] if self._catalog.level >= RELEASE_0_5 else [])):
            db.execute(f"DELETE FROM {table} WHERE until_ms <= ?", (self._state.access_ms,))
            if (over := db.execute(f"SELECT count(*) FROM {table}").fetchone()[0] - MAX_ROWS) > 0:
                db.execute(
                    f"DELETE FROM {table} WHERE until_ms <= "
                    f"(SELECT until_ms FROM {table} ORDER BY until_ms LIMIT 1 OFFSET ?)",
                    (over - 1,),
                )
        return False

    def _count(self, column: str, value: str, now_ms: int) -> int:
        return sum(
            count or 0
            for (count,) in self._rows(
                f"SELECT sum(count) FROM guesses WHERE {column} = ? AND until_ms > ?", value, now_ms
            )
        )

    def _add(self, network: str, user: str, count: int) -> None:
        self._state.db.execute(
            "INSERT INTO guesses VALUES (?1,?2,?3,?4) ON CONFLICT (network, user) DO UPDATE SET count = count + ?3",
            (network, user, count, self._state.access_ms + 1000 * self._options.get(WINDOW_KEY)),
        )

    def _ban(self, network: str, count: int) -> None:
        db = self._state.db
        if any(map(parse_network(network).overlaps, self._options.get(HTTPS_PROXIES_KEY))):
            return
        if db.execute("SELECT count(*) FROM bans").fetchone()[0] >= self._bans.limit // 2:
            return  # the other half is reserved for manual bans; the delays still apply
        if self._rows("SELECT count(*) FROM bans WHERE actor = ?", ACTOR)[0][0] >= MAX_AUTOMATIC_BANS:
            return
        before = sum(bans for (bans,) in self._rows("SELECT bans FROM offenders WHERE network = ?", network))
        until_ms = self._state.access_ms + min(1000 * self._options.get(BAN_KEY) << min(before, 20), MAX_BAN_MS)
        self._bans.add(BanAdd(network, until_ms, f"{count} wrong attempts to log in", ACTOR))
        self.known.note_ban(network)
        db.execute("INSERT OR REPLACE INTO offenders VALUES (?,?,?)", (network, before + 1, until_ms + REMEMBERED_MS))
        for user, attempts in self._rows("SELECT user, count FROM guesses WHERE network = ?", network):
            self._add("", user, attempts)  # the network's count restarts after the ban, but the users stay delayed
        db.execute("DELETE FROM guesses WHERE network = ?", (network,))
