"""Decides whether an FTPS data connection is accepted although it has not resumed the TLS session of its login.

Only that session shows that a data connection comes from the client, and not from the gateway that carries it.

- A *requirement*, of the cluster or of a gateway, refuses all other data connections.
- Without one, a login through a gateway must keep resuming once it has done so. That cannot be demanded of parallel
  logins: curl and old versions of rclone keep one session for all their connections, and so resume only by chance.
  curl shares it even between users. With TLS 1.3, the new ticket before each transfer repairs that.
- An exemption of the user or of a group overrides both.
"""

from __future__ import annotations

from collections.abc import Sequence

from raftmft.core.gateways.registry import Gateway

# The reasons in the audit log.
NOT_REUSED = "data connection without session reuse"
"""It is part of the stored format, and cannot be reworded."""
NO_LONGER_REUSED = "data connection stopped session reuse"

# The waivers that depend on the cluster's state.
EXEMPT = "the user is exempt"
PARALLEL = "the client has parallel logins"


def requiring(gateway: Gateway, gateways: Sequence[Gateway]) -> Gateway | None:
    """Returns the gateway whose requirement applies to this one. In a pool, each can supply the others' connections."""
    pool = [other for other in gateways if gateway.pool and other.pool == gateway.pool]
    return next((one for one in (gateway, *pool) if one.requires_session_reuse), None)
