"""The order of a push to an SFTP server. outbound/push_link.py describes the rest of the link to the node."""

from __future__ import annotations

from dataclasses import dataclass, field

from raftmft.outbound.push_link import Task


@dataclass(frozen=True, repr=False)
class Login:
    """How to reach an SFTP server and log in. `pins` are public keys or fingerprints."""

    addresses: list[str]
    port: int
    pins: list[str]
    user: str
    password: str
    key: str
    passphrase: str
    ssh_rsa: bool
    legacy_algorithms: bool = field(default=False, kw_only=True)
    proxy: str = field(default="", kw_only=True)
    """See `dialer.DialRoute`. If it is set, `addresses` are those of the proxy, which is asked for `host`."""
    host: str = field(default="", kw_only=True)


@dataclass(frozen=True, repr=False)
class Order(Login, Task):
    """What to push, and to which SFTP server."""
