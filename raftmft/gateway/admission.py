"""Bounds what clients can make a gateway hold or pass on. The members limit logins and apply bans themselves."""

from __future__ import annotations

import asyncio
import ipaddress
import math
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from raftmft.core.identity.credentials.bans import Address, Network, covers
from raftmft.core.protocols import FTPS, HTTPS, SFTP
from raftmft.errors import Overloaded
from raftmft.node.listener.throttle import HTTPS_RATE_FACTOR, AddressRates, address_key
from raftmft.protocols.login_queue import turn
from raftmft.wire.fair_queue import FairQueue
from raftmft.wire.gateway import Rules

MAX_ROUTING = 64
"""The most connections that await a member's answer. It is below the limits of a control link and the member port."""
ADDRESS_SHARE = 4
"""One address may have this fraction of all connections."""


class AdmissionRefused(Exception):
    """A connection exceeds a limit. The text names the limit, for the log."""


class Admission:
    """The limits of one gateway. `connections` counts those that it holds."""

    def __init__(self, max_connections: int) -> None:
        self.max_connections = max_connections
        self.connections = 0
        self._of_address: Counter[int | Address] = Counter()
        self._rates = {protocol: AddressRates() for protocol in (SFTP, HTTPS, FTPS)}
        self.delayed = {protocol: FairQueue(math.inf, 1) for protocol in self._rates}
        self.routing = FairQueue(MAX_ROUTING)
        self.rules = Rules()
        self.trusted_proxies: tuple[Network, ...] = ()
        self._reverse_proxies: tuple[Network, ...] = ()

    def set_rules(self, rules: Rules) -> None:
        """Applies the cluster's options to new connections."""
        if rules != self.rules:
            self.rules = rules
            self.trusted_proxies = tuple(map(ipaddress.ip_network, rules.trusted_proxies))
            self._reverse_proxies = tuple(map(ipaddress.ip_network, rules.reverse_proxies))

    @contextmanager
    def connection(self) -> Iterator[None]:
        """Counts a connection. Raises AdmissionRefused."""
        if self.connections >= self.max_connections:
            raise AdmissionRefused(f"the gateway has {self.connections} connections (--max-connections)")
        self.connections += 1
        try:
            yield
        finally:
            self.connections -= 1

    @contextmanager
    def share(self, address: Address, protocol: str) -> Iterator[None]:
        """Counts a connection toward its address. Raises AdmissionRefused."""
        key = address_key(address)
        most = max(1, self.max_connections // ADDRESS_SHARE)
        if self._of_address[key] >= most and not self._is_reverse_proxy(address, protocol):
            raise AdmissionRefused(f"the address has {most} connections, which is its share of --max-connections")
        self._of_address[key] += 1
        try:
            yield
        finally:
            self._of_address[key] -= 1
            if not self._of_address[key]:
                del self._of_address[key]

    async def pace(self, address: Address, protocol: str, has_left: Callable[[], bool] = lambda: False) -> None:
        """Delays a connection that exceeds the rate of its address, as a member would. Raises AdmissionRefused."""
        if self._is_reverse_proxy(address, protocol):
            return
        rate = self.rules.rate_per_address * (HTTPS_RATE_FACTOR if protocol == HTTPS else 1)
        queue = self.delayed[protocol]
        try:
            async with turn(queue, str(address)):
                if queue.waiting and has_left():
                    raise Overloaded
                if wait_s := self._rates[protocol].take(address, rate, asyncio.get_running_loop().time()):
                    await asyncio.sleep(wait_s)
        except Overloaded:
            raise AdmissionRefused("the address exceeds login.rate_per_address") from None

    def _is_reverse_proxy(self, address: Address, protocol: str) -> bool:
        return protocol == HTTPS and any(covers(network, address) for network in self._reverse_proxies)
