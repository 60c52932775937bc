"""Connections to outside servers are opened by outbound/dialer.py."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

import raftmft

pytestmark = pytest.mark.slow

ROOT = Path(raftmft.__file__).parent
DIALS = re.compile(
    r"\b(socket\.create_connection|open_tcp_stream|open_ssl_over_tcp_stream|open_connection|getaddrinfo|gethostbyname"
    r"|client\.HTTPS?Connection|ldap3\.Server|requests\.Session|AF_INET6?)\b"
)
"""Resolves a name, connects, or makes a socket that could."""
OWN_CONNECTIONS = (
    "cluster/",
    "transport/",
    "protocols/",
    "worker/",
    "cli/",
    "bench/",
    "drill/",
    "server/doctor/",
    "server/auto/",
    "server/offline/",
    "node/listener/",
    "node/host/",
    "gateway/",
)
"""These listen, or connect to members, to gateways and to clients."""
EXCEPTIONS = {"outbound/dialer.py", "node/auth/directory/ldap.py", "outbound/https.py"}
"""ldap3 and requests open their own sockets."""


def test_only_the_dialer_connects_to_outside_servers() -> None:
    sources = {str(path.relative_to(ROOT)): path.read_text() for path in ROOT.rglob("*.py")}
    dialing = {
        name for name, source in sources.items() if not name.startswith(OWN_CONNECTIONS) and DIALS.search(source)
    }
    assert dialing == EXCEPTIONS, "use outbound/dialer.py, or node/egress/allowed_addresses.py in the node"
