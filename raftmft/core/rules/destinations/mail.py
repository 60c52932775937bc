"""What is special about mail servers as destinations."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

PORTS = {"starttls": 587, "implicit": 465, "no": 25}
MAX_SESSIONS = 3
"""Microsoft 365 allows no more for one account. The last one is reserved for URGENT messages (tables.py)."""
SERVER_SETTING = "mail_server"
LINK_TEMPLATES = "link-"


def account_of(options: Mapping[str, Any]) -> tuple[str, ...]:
    """Returns what an action and the cluster's settings have in common if they reach one account in the same way."""
    server, user, tls, ca = (str(options.get(name, "")) for name in ("server", "user", "tls", "ca"))
    tls = tls or "starttls"
    user = user or (str(options.get("from")) if options.get("client_id") else "")
    return server.lower().removesuffix(f":{PORTS.get(tls)}"), user, tls, "".join(ca.split())
