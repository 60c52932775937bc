"""The option `proxy`: its syntax, the targets that may be requested through it, and what its refusals mean.

A proxy resolves the target's name itself, so allowed_addresses.py cannot pin the address as it does for a direct
connection. Its checks are applied to what the name resolves to on this host. A name that does not resolve here is left
to the proxy, because sites with a proxy often have no outside DNS, unless the name itself denotes a refused address.
"""

from __future__ import annotations

import base64
import ipaddress
import math
import re
from contextlib import suppress
from dataclasses import dataclass, field
from urllib.parse import unquote_to_bytes

import trio

from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import HOSTS_KEY
from raftmft.errors import ConfigError
from raftmft.node.egress import allowed_addresses
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import Settings
from raftmft.text.addresses import address_of, address_text

MAX_LOOKUP_S = 5.0
"""A resolver without outside DNS may never answer, which must not use up the action's timeout."""
_URL = re.compile(r"http://(?:(?P<credentials>.+)@)?(?P<address>[^@/]+)/?", re.IGNORECASE)
_LOCAL_NAME = re.compile(
    r"(.+\.)?localhost|localhost\.localdomain|ip6-(localhost|loopback)"
    r"|metadata(\.google\.internal|\.goog)?|instance-data(\.ec2\.internal)?"
    r"|(.+\.)?(0x[0-9a-f]*|[0-9]+)")  # URL parsers read a name that ends in a number as an IPv4 address


@dataclass(frozen=True, slots=True)
class Proxy:
    """An HTTP proxy. `headers` contains its credentials, if any, and is sent to the proxy only."""

    host: str
    port: int
    headers: dict[str, str] = field(default_factory=dict, repr=False)

    def __str__(self) -> str:
        return f"the proxy {address_text(self.host, self.port)}"

    def refusal(self, status: int, target: str) -> str:
        """Returns the error message for a status with which the proxy refused a request for `target`."""
        if status in (401, 407) and self.headers:  # Tinyproxy answers 401
            cause = "it rejected the user name or password; check them in proxy=, and that it accepts Basic"
        elif status == 407:
            cause = "it requires authentication; give proxy=http://USER:PASSWORD@HOST:PORT"
        elif status == 403:
            cause = f"it denies access to {target}; allow that host and port in the proxy's configuration"
        elif status in (500, 502, 503, 504):
            cause = f"it cannot reach {target}; check the url and the proxy's log"
        else:
            cause = f"it did not open a tunnel to {target}; see the proxy's log"
        return f"{self} answered {status}: {cause}"


def parse(text: str) -> Proxy | None:
    """Parses the option; None if it is empty. Raises ValueError, which never repeats the text."""
    if not text.strip():
        return None
    with suppress(ConfigError, UnicodeError):
        if match := _URL.fullmatch(text.strip()):
            host, port = address_of(match["address"])
            if not match["credentials"]:
                return Proxy(host, port)
            user, _, password = match["credentials"].partition(":")
            token = base64.b64encode(unquote_to_bytes(f"{user}:{password}")).decode()
            return Proxy(host, port, {"proxy-authorization": f"Basic {token}"})
    raise ValueError("proxy must be http://HOST:PORT or http://USER:PASSWORD@HOST:PORT, also for an https url")


async def check_target(machine: Machine, settings: Settings, host: str, port: int) -> None:
    """Raises allowed_addresses.Refused if rules must not reach this target, even through a proxy."""
    with trio.move_on_after(math.inf if _is_address(host) else MAX_LOOKUP_S):
        try:
            await allowed_addresses.resolve(machine, settings, host, port)
            return
        except allowed_addresses.Refused:
            raise
        except Failed:
            pass  # the name has no address on this host
    name = host.lower().rstrip(".")
    target = address_text(name, port)
    if _LOCAL_NAME.fullmatch(name) and {name, target}.isdisjoint(machine.options.get(HOSTS_KEY)):
        raise allowed_addresses.Refused(
            f"the proxy could resolve {target} to a loopback or metadata address; if that is intended, "
            f"add it to {HOSTS_KEY} with raftmft config set")


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
