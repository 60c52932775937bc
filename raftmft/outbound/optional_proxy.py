"""The host's proxy for OpenID Connect and traces, whose servers are often internal.

Earlier versions ignored the proxy for these, so a site may depend on direct connections without listing them in
proxy_bypass, and its administrators must not be locked out. Unlike other traffic (node/egress/proxies.py), these
therefore try both routes. Only TLS is sent this way.
"""

from __future__ import annotations

import ipaddress
import logging
import socket
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache

from raftmft.immutable import immutable
from raftmft.outbound import dialer, resolver
from raftmft.outbound.proxy import ProxyError, parse, read_password
from raftmft.text import bypass

log = logging.getLogger(__name__)

MAX_TUNNEL_S = 10.0


@immutable
class OptionalProxy:
    """The settings proxy, proxy_password_file and proxy_bypass."""

    url: str = ""
    password_file: str = ""
    exceptions: tuple[str, ...] = ()

    def connect(self, host: str, port: int) -> socket.socket:
        """Connects through the proxy or else directly, and to private addresses in the other order. Raises OSError."""
        if not self.url or bypass.has_name(self.exceptions, host):
            return _directly(dialer.look_up(host), host, port)
        lookup = resolver.shared.start(host, is_essential=True)
        addresses = resolver.shared.addresses_in_time(lookup)
        if bypass.has_addresses(self.exceptions, addresses):
            return _directly(addresses, host, port)
        if addresses and not any(ipaddress.ip_address(address).is_global for address in addresses):
            with suppress(OSError):
                return _directly(addresses, host, port)
            return self._tunnel(host, port)
        try:
            return self._tunnel(host, port)
        except ProxyError as error:
            with suppress(OSError):
                sock = _directly(addresses or lookup.answer.result() or [], host, port)
                _warn_once(host, str(error))
                return sock
            raise

    def _tunnel(self, host: str, port: int) -> socket.socket:
        proxy = parse(self.url)
        assert proxy is not None
        if self.password_file:
            proxy = replace(proxy, password=read_password(self.password_file))
        lookup = resolver.shared.start(proxy.host, is_essential=True)
        if not (addresses := resolver.shared.addresses_in_time(lookup) or lookup.answer.result()):
            raise ProxyError(f"{proxy} cannot be resolved; check the setting proxy")
        return dialer.reach(dialer.DialRoute(addresses, proxy.secret_url), host, port, tunnel_limit_s=MAX_TUNNEL_S)


NO_PROXY = OptionalProxy()


@lru_cache
def _warn_once(host: str, cause: str) -> None:
    log.warning("connected directly to %s (%s); allow it at the proxy, or add it to proxy_bypass", host, cause)


def _directly(addresses: list[str], host: str, port: int) -> socket.socket:
    if not addresses:
        raise OSError(f"the host name {host} cannot be resolved")
    return dialer.connect(addresses, port)
