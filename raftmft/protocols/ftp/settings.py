"""What a worker knows about the FTP ports: its node's settings and the cluster's options."""

from __future__ import annotations

import ipaddress
from collections.abc import Callable

from raftmft.core.identity.credentials.bans import Address, Network, covers, parse_host
from raftmft.immutable import immutable
from raftmft.protocols.ftp.replies import FtpReply
from raftmft.protocols.host import AcceptedClient
from raftmft.text.passive import DEFAULT_PORTS, DIALED, Advertised, advertised_of, port_range_of
from raftmft.wire.worker.ftp import FtpConfig

GREETING = FtpReply(220, "raftmft is ready")
_DEFAULT_RANGE = port_range_of(DEFAULT_PORTS)


@immutable
class FtpSettings:
    """The parsed form of FtpConfig. `count` is called with one of DATA_PROBLEMS, for the node's metrics."""

    listen: str = "127.0.0.1"
    passive_ports: range = _DEFAULT_RANGE
    advertised: tuple[Advertised, ...] = ()
    own_ports: frozenset[int] = frozenset()
    trusted_proxies: tuple[Network, ...] = ()
    plain_networks: tuple[Network, ...] = ()
    allows_active: bool = False
    requires_session_reuse: bool = False
    count: Callable[[str], None] = lambda problem: None
    keepalive_s: float = 0
    ascii_allows_nul: bool = False
    lenient_gateways: frozenset[str] = frozenset()
    greeting: FtpReply = GREETING
    arrival_advice: str = "check firewalls and ftp_advertise"
    """What the log recommends when a data connection does not arrive."""
    is_reserved: Callable[[int], bool] = lambda descriptor: False
    """Returns whether a new descriptor is one of those that the store needs."""

    @classmethod
    def of(cls, config: FtpConfig, count: Callable[[str], None]) -> FtpSettings:
        """Parses what the node has sent, and has validated before."""
        return cls(
            config.listen,
            port_range_of(config.passive_ports),
            advertised_of(config.advertise),
            frozenset(config.own_ports),
            tuple(map(ipaddress.ip_network, config.trusted_proxies)),
            tuple(map(ipaddress.ip_network, config.plain_networks)),
            config.allows_active,
            config.requires_session_reuse,
            count,
            config.keepalive_s,
            config.ascii_allows_nul,
            frozenset(config.lenient_gateways),
            GREETING.preceded_by(config.notice),
        )

    def expects_reuse(self, client: AcceptedClient) -> bool:
        """Whether the client must keep resuming the TLS session of its login once it has done so."""
        return bool(client.gateway)

    def requires_reuse(self, client: AcceptedClient) -> bool:
        """Whether each data connection must resume that session. It must if this worker does not know the gateway."""
        is_lenient = client.gateway in self.lenient_gateways
        return self.requires_session_reuse or (self.expects_reuse(client) and not is_lenient)

    def allows_plain(self, client: AcceptedClient) -> bool:
        """Whether the client may log in and transfer files without TLS."""
        address = parse_host(client.address)
        return any(covers(network, address) for network in self.plain_networks)

    def is_proxy(self, address: Address | None) -> bool:
        """Whether connections from this address begin with a PROXY header."""
        return any(covers(network, address) for network in self.trusted_proxies)

    def advertised_host(self, client: AcceptedClient) -> str:
        """Returns the address or DNS name at which the client reaches the passive ports."""
        address = parse_host(client.address)
        host = next((one.host for one in self.advertised if covers(one.network, address)), DIALED)
        return (client.server_host or self.listen) if host == DIALED else host
