"""Commands that pack, sign and forward the audit log."""

from __future__ import annotations

from raftmft.core.command import FIFTH, Command, command
from raftmft.core.manifest import Manifest


@command(160, FIFTH)
class AuditPack(Command):
    """Moves the oldest `records` out of the state and into the pack `content` (packs.py).

    Rejected with CONFLICT unless the last of these records has the hash `head`. Value: {}.
    """

    records: int
    head: bytes
    root: bytes
    bloom: bytes
    content: Manifest
    placement: int


@command(161, FIFTH)
class AuditKeySet(Command):
    """Sets the signing key. An existing key is replaced only if `renew` is set. Value: {}."""

    public: str
    sealed: bytes
    renew: bool = False
    actor: str = ""


@command(162, FIFTH)
class SyslogSet(Command):
    """Sets the syslog receiver, or removes it if `address` is empty.

    Forwarding starts after the Raft index `after`. If that is None, it continues where the previous receiver stopped
    or, if there was none, starts with new records. Value: {}.
    """

    address: str
    ca: str = ""
    sealed_identity: bytes = b""
    format: str = "json"
    after: int | None = None
    actor: str = ""


@command(163, FIFTH)
class SyslogSent(Command):
    """Records the delivery progress of the receiver that was configured at Raft index `version`.

    It has received all records up to the index `through`. `error` describes a failed delivery. Value: {}.
    """

    version: int
    through: int
    error: str = ""
