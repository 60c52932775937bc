"""The commands that pack, sign and forward the audit log, and the tables that they write."""

from __future__ import annotations

from dataclasses import dataclass

from raftmft.core.command import Command
from raftmft.core.manifest import Manifest


@dataclass(frozen=True, slots=True)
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


@dataclass(frozen=True, slots=True)
class AuditKeySet(Command):
    """The key that signs from now on. One that is there stays, unless `renew`. Value: {}."""

    public: str
    sealed: bytes
    renew: bool = False
    actor: str = ""


@dataclass(frozen=True, slots=True)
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


@dataclass(frozen=True, slots=True)
class SyslogSent(Command):
    """The receiver that was set at index `version` has read all through this index, or else gave `error`. Value: {}."""

    version: int
    through: int
    error: str = ""


EVIDENCE_COMMANDS: dict[int, type[Command]] = {160: AuditPack, 161: AuditKeySet, 162: SyslogSet, 163: SyslogSent}

LAYOUT = (
    """CREATE TABLE audit_packs (
        version INTEGER PRIMARY KEY, start INTEGER NOT NULL, records INTEGER NOT NULL, first INTEGER NOT NULL,
        last INTEGER NOT NULL, first_ms INTEGER NOT NULL, last_ms INTEGER NOT NULL, previous BLOB NOT NULL,
        head BLOB NOT NULL, root BLOB NOT NULL, size INTEGER NOT NULL, ids BLOB NOT NULL)""",
    "CREATE TABLE audit_blooms (version INTEGER PRIMARY KEY, bloom BLOB NOT NULL)",
    """CREATE TABLE syslog (
        version INTEGER PRIMARY KEY, address TEXT NOT NULL, ca TEXT NOT NULL, sealed_identity BLOB NOT NULL,
        format TEXT NOT NULL, sent INTEGER NOT NULL, error TEXT NOT NULL)""",
)
TABLES = {"audit_packs": "version", "audit_blooms": "version", "syslog": "version"}
