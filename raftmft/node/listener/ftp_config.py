"""Builds the FTP settings of this node's workers."""

from __future__ import annotations

from raftmft.core.gateways.session_reuse import requiring
from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import (
    FTP_ACTIVE_KEY,
    FTP_CAS_KEY,
    FTP_NUL_KEY,
    FTP_PLAIN_KEY,
    FTP_REUSE_KEY,
    KEEPALIVE_KEY,
    NOTICE_KEY,
    ON,
)
from raftmft.node.host.settings import Settings
from raftmft.wire.worker.ftp import FtpConfig


def ftp_config(settings: Settings, machine: Machine, listen: str) -> FtpConfig:
    """Returns the current settings. `listen` is the IP address to which the FTP ports are bound."""
    options = machine.options
    gateways = machine.gateways.all()
    return FtpConfig(
        lenient_gateways=[gateway.name for gateway in gateways if not requiring(gateway, gateways)],
        listen=listen,
        passive_ports=settings.ftp_passive_ports,
        advertise=settings.ftp_advertise,
        own_ports=list(settings.tcp_ports.values()),
        trusted_proxies=[str(network) for network in options.get("proxy.trusted")],
        plain_networks=[str(network) for network in options.get(FTP_PLAIN_KEY)],
        allows_active=options.get(FTP_ACTIVE_KEY) == ON,
        requires_session_reuse=options.get(FTP_REUSE_KEY) == ON,
        client_cas=b"".join(options.get(FTP_CAS_KEY)),
        keepalive_s=options.get(KEEPALIVE_KEY),
        ascii_allows_nul=options.get(FTP_NUL_KEY) == ON,
        notice=options.get(NOTICE_KEY),
    )
