"""Commands that pack, sign and forward the audit log."""

from __future__ import annotations

from raftmft.core.command import FIFTH, Command, command
from raftmft.core.manifest import Manifest


@command(160, FIFTH)
class AuditPack(Command):
    """The oldest records in the state leave it for the chunk of `content`; see audit/packs.py. Rejected(CONFLICT)
    unless the last of them has the hash `head`. Value: {}.
    """

    records: int
    head: bytes
    root: bytes
    bloom: bytes
    content: Manifest
    placement: int


@command(161, FIFTH)
class AuditKeySet(Command):
    """The key that signs from now on. One that is there stays, unless `renew`. Value: {}."""

    public: str
    sealed: bytes
    renew: bool = False
    actor: str = ""


@command(162, FIFTH)
class SyslogSet(Command):
    """Where records are sent; an empty `address` ends that. They are those behind the index `after`; without one,
    those that were not sent yet, or else new ones. Value: {}.
    """

    address: str
    ca: str = ""
    sealed_identity: bytes = b""
    format: str = "json"
    after: int | None = None
    actor: str = ""


@command(163, FIFTH)
class SyslogSent(Command):
    """The receiver that was set at index `version` has read all through this index, or else gave `error`. Value: {}."""

    version: int
    through: int
    error: str = ""
