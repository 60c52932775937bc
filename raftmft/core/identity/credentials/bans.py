"""Cluster-wide bans of addresses and networks, which may neither connect nor log in.

A ban stores its network in canonical form, such as "192.0.2.7/32" or "2001:db8::/32". An IPv4-mapped IPv6 address
(::ffff:a.b.c.d) is treated as IPv4. The listeners check each client, and `Sessions.login` checks again in log order. No
session can therefore start after a ban was acknowledged, even if a lagging member accepted the connection.

From feature level 14, an automatic ban spares the HTTPS clients whose credential is a random secret: the cookie of a
sign-in, an API key or an unlocked link. `match` finds any ban, and `blocks` only one that applies to them too.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator
from datetime import UTC, datetime
from functools import cached_property, lru_cache
from typing import Any

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import RELEASE_0_4, RELEASE_0_5, Handlers
from raftmft.core.identity.credentials.commands import BanAdd, BanRemove
from raftmft.core.identity.tables import BAN_PREFIX_LENGTH
from raftmft.core.outcome import Code
from raftmft.core.paging import paged
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.immutable import immutable
from raftmft.text.display import clipped

Address = ipaddress.IPv4Address | ipaddress.IPv6Address
Network = ipaddress.IPv4Network | ipaddress.IPv6Network

AUTOMATIC_ACTOR = "cluster:guessing"
MAX_BANS = 100_000
MAX_BANS_BELOW_13 = 10_000
MAX_REASON_CHARS = 200
MAX_UNTIL_MS = 253_370_764_800_000
"""The start of the year 9999, so that every expiry can be formatted as a date."""
EXPIRE_AT_ONCE = 256
MAX_CACHED_HOSTS = 4096
"""Parsed addresses are cached, because every member needs that of each login several times."""
_MAX_ADDRESS_CHARS = 64
"""A longer text is not parsed as an address."""
_MAPPED = ipaddress.IPv6Network("::ffff:0:0/96")
_LOOPBACK = (ipaddress.IPv4Network("127.0.0.0/8"), ipaddress.IPv6Network("::1/128"))


@immutable
class BanRow:
    """A ban. It is permanent if `until_ms` is 0."""

    network: str
    until_ms: int
    reason: str
    actor: str
    since_ms: int

    def holds(self, now_ms: int) -> bool:
        """Returns whether the ban is in effect at this time."""
        return not self.until_ms or self.until_ms > now_ms


def parse_network(text: str) -> Network:
    """Parses an IPv4 or IPv6 address or network, like "10.0.0.0/8". Raises ValueError with a one-line message."""
    if not text.isascii() or "%" in text:
        raise ValueError(f"'{clipped(text, 64)}' is no address and no network like 192.0.2.0/24")
    try:
        network = ipaddress.ip_network(text)
    except ValueError:
        try:
            wide = ipaddress.ip_network(text, strict=False)
        except ValueError:
            raise ValueError(f"'{clipped(text, 64)}' is no address and no network like 192.0.2.0/24") from None
        raise ValueError(f"'{clipped(text, 64)}' has bits set behind its prefix; the network is {wide}") from None
    if isinstance(network, ipaddress.IPv6Network) and network.subnet_of(_MAPPED):
        low = int(network.network_address) & 0xFFFFFFFF
        return ipaddress.IPv4Network((low, network.prefixlen - 96))
    return network


def parse_host(text: str) -> Address | None:
    """Returns the address in "192.0.2.7", "192.0.2.7:22", "2001:db8::1" or "[2001:db8::1]:22", or None if invalid."""
    if text.startswith("["):
        text = text[1:].partition("]")[0]
    elif text.count(":") == 1:
        text = text.partition(":")[0]
    text = text.partition("%")[0]
    return _parse_address(text) if len(text) <= _MAX_ADDRESS_CHARS else None


@lru_cache(maxsize=MAX_CACHED_HOSTS)
def _parse_address(text: str) -> Address | None:
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return None
    mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
    return address if mapped is None else mapped


def covers(network: Network, address: Address | None) -> bool:
    """Returns whether the address is in the network. None is in no network."""
    return address is not None and address.version == network.version and address in network


def danger_of(network: Network) -> str | None:
    """Returns why banning this network could lock out the administrator, or None."""
    if not network.prefixlen:
        return f"{network} is every address there is"
    if any(own.version == network.version and own.overlaps(network) for own in _LOOPBACK):
        return f"{network} covers this host's own loopback addresses"
    return None


class Bans:
    """The ban list. `Sessions.ban` handles BanAdd, because it also ends sessions."""

    def __init__(self, state: State, settings: ClusterSettings, audit: AuditWriter) -> None:
        self._state = state
        self._settings = settings
        self._audit = audit
        self.handlers: Handlers = {BanRemove: self.remove}

    @property
    def limit(self) -> int:
        """The maximum number of bans."""
        return MAX_BANS if self._settings.level >= RELEASE_0_4 else MAX_BANS_BELOW_13

    def get(self, network: str) -> BanRow | None:
        """Returns the ban of exactly this network, even if it has expired."""
        return next((BanRow(*row) for row in self._rows("SELECT * FROM bans WHERE network = ?", network)), None)

    def active(self) -> Iterator[BanRow]:
        """Yields the bans that are in effect, ordered by the text of their network. The caller may pause."""
        rows = paged(self._rows, "SELECT * FROM bans WHERE network > ? ORDER BY network")
        return (ban for row in rows if (ban := BanRow(*row)).holds(self._state.access_ms))

    def match(self, address: Address | None, now_ms: int) -> BanRow | None:
        """Returns a ban of this address, preferably a manual one, or None. Costs one lookup per prefix length."""
        if address is None:
            return None
        automatic = None
        for length in self._prefix_lengths:
            if (shift := address.max_prefixlen - length) >= 0:
                first = type(address)(int(address) >> shift << shift)
                for row in self._rows("SELECT * FROM bans WHERE network = ?", f"{first}/{length}"):
                    if (ban := BanRow(*row)).holds(now_ms):
                        if ban.actor != AUTOMATIC_ACTOR:
                            return ban
                        automatic = ban
        return automatic

    def blocks(self, address: Address | None, now_ms: int) -> bool:
        """Returns whether the address is banned even for clients that are signed in."""
        ban = self.match(address, now_ms)
        return ban is not None and (ban.actor != AUTOMATIC_ACTOR or self._settings.level < RELEASE_0_5)

    def forget(self) -> None:
        """Drops the cached prefix lengths. Called after a rollback."""
        vars(self).pop("_prefix_lengths", None)

    # --- apply ---------------------------------------------------------------------------------------------------
    def add(self, command: BanAdd) -> Network:
        """Bans a network, or updates the expiry and reason of its ban. Does not end any sessions."""
        state = self._state
        try:
            network = parse_network(command.network)
        except ValueError as error:
            raise Refuse(Code.INVALID, str(error)) from None
        if command.until_ms and not state.access_ms < command.until_ms <= MAX_UNTIL_MS:
            raise Refuse(Code.INVALID, "a ban must end in the future")
        is_new = not self._rows("SELECT 1 FROM bans WHERE network = ?", str(network))
        if is_new and self._rows("SELECT count(*) FROM bans")[0][0] >= self.limit:
            raise Refuse(Code.LIMIT, f"there are {self.limit} bans already; remove some, or ban whole networks")
        reason = clipped(command.reason, MAX_REASON_CHARS)
        state.db.execute(
            "INSERT OR REPLACE INTO bans VALUES (?,?,?,?,?)",
            (str(network), command.until_ms, reason, clipped(command.actor), state.access_ms),
        )
        self.forget()
        until = f" until {datetime.fromtimestamp(command.until_ms // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"
        self._audit.admin(
            f"ban add {network}{until if command.until_ms else ''}{': ' if reason else ''}{reason}", actor=command.actor
        )
        return network

    def remove(self, command: BanRemove) -> dict[str, str]:
        """Lifts the ban of exactly this network."""
        try:
            network = str(parse_network(command.network))
        except ValueError as error:
            raise Refuse(Code.INVALID, str(error)) from None
        if not self._state.db.execute("DELETE FROM bans WHERE network = ?", (network,)).rowcount:
            raise Refuse(Code.NOT_FOUND, f"there is no ban of {network}; see raftmft ban list")
        self.forget()
        self._audit.admin(f"ban remove {network}", actor=command.actor)
        return {"network": network}

    def sweep(self) -> bool:
        """Deletes up to EXPIRE_AT_ONCE expired bans. Returns True if there may be more."""
        done = self._state.db.execute(
            "DELETE FROM bans WHERE network IN (SELECT network FROM bans WHERE until_ms > 0 AND until_ms <= ? "
            "ORDER BY until_ms, network LIMIT ?)",
            (self._state.access_ms, EXPIRE_AT_ONCE),
        ).rowcount
        if done:
            self.forget()
        return done == EXPIRE_AT_ONCE

    @cached_property
    def _prefix_lengths(self) -> list[int]:
        if self._settings.level < RELEASE_0_4:
            return sorted(length for (length,) in self._rows(f"SELECT DISTINCT {BAN_PREFIX_LENGTH} FROM bans"))
        lengths = [-1]
        while rows := self._rows(
            f"SELECT {BAN_PREFIX_LENGTH} FROM bans WHERE {BAN_PREFIX_LENGTH} > ? ORDER BY 1 LIMIT 1", lengths[-1]
        ):
            lengths += rows[0]
        return lengths[1:]

    def _rows(self, query: str, *values: object) -> list[Any]:
        return self._state.db.execute(query, values).fetchall()
