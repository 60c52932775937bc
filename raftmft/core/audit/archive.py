"""Applies the audit commands, which manage the log's packs, its signing key and its syslog receiver."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

from raftmft.core.audit.commands import AuditKeySet, AuditPack, SyslogSent, SyslogSet
from raftmft.core.audit.log import AuditLog, AuditWriter
from raftmft.core.audit.packs import fitting
from raftmft.core.command import AUTOMATION, Handlers
from raftmft.core.manifest import Manifest
from raftmft.core.outcome import Code
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State


class Receiver(NamedTuple):
    """The syslog receiver and the delivery progress, as stored by SyslogSet and SyslogSent."""

    version: int
    address: str
    ca: str
    sealed_identity: bytes
    format: str
    sent: int
    error: str


class AuditArchive:
    """The handlers of the audit commands.

    Packing and forwarding are not audited, since each record would cause more.
    """

    def __init__(
        self,
        state: State,
        settings: ClusterSettings,
        check_content: Callable[[Manifest, int], None],
        audit: AuditWriter,
    ) -> None:
        self._state = state
        self._settings = settings
        self._check_content = check_content
        self._audit = audit
        self.handlers: Handlers = {
            AuditPack: self._pack,
            AuditKeySet: self._set_key,
            SyslogSet: self._set_receiver,
            SyslogSent: self._sent,
        }

    @property
    def records(self) -> int:
        """The number of records in the log. This is cheap enough to read after every batch."""
        return self._state.audit_count

    @property
    def sealed_key(self) -> bytes:
        """The sealed signing key, or b"" until one is first needed."""
        return self._settings.get("sealed_audit_key", b"")

    def receiver(self) -> Receiver | None:
        """Returns the syslog receiver, or None if none is configured."""
        row = self._state.db.execute("SELECT * FROM syslog").fetchone() if self._settings.level >= AUTOMATION else None
        return None if row is None else Receiver(*row)

    def _pack(self, command: AuditPack) -> dict[str, Any]:
        state = self._state
        content = command.content
        records = command.records
        self._check_content(content, command.placement)
        if records < 1 or content.depth or content.chunk_count != 1 or not command.bloom:
            raise Refuse(Code.INVALID, "a pack is one chunk of records, with a filter")
        start, previous = AuditLog(state.db).packed()
        first, last = (
            state.db.execute(
                "SELECT idx, n, time, hash FROM audit ORDER BY idx, n LIMIT 1 OFFSET ?", (offset,)
            ).fetchone()
            for offset in (0, records - 1)
        )
        if last is None or last[3] != command.head or records != fitting(start, records):
            raise Refuse(Code.CONFLICT, "these are not the audit records that are to be packed next")
        state.db.execute(
            "INSERT INTO audit_packs VALUES (?,?,?,?,?,?,?,?,?,?,?,?)",
            (
                state.index,
                start,
                records,
                first[0],
                last[0],
                first[2],
                last[2],
                previous,
                command.head,
                command.root,
                content.size,
                content.ids,
            ),
        )
        state.db.execute("INSERT INTO audit_blooms VALUES (?,?)", (state.index, command.bloom))
        state.db.execute("DELETE FROM audit WHERE (idx, n) <= (?, ?)", last[:2])
        return {}

    def _set_key(self, command: AuditKeySet) -> dict[str, Any]:
        if command.renew or not self.sealed_key:
            self._settings.put("sealed_audit_key", command.sealed)
            self._audit.admin(f"audit key {command.public}", actor=command.actor)
        return {}

    def _set_receiver(self, command: SyslogSet) -> dict[str, Any]:
        state = self._state
        before = self.receiver()
        if before is None and not command.address:
            raise Refuse(Code.NOT_FOUND, "no receiver is set; see raftmft audit syslog set")
        sent = command.after if command.after is not None else before.sent if before else state.index - 1
        if not 0 <= sent < state.index:
            raise Refuse(Code.INVALID, f"the log ends at index {state.index - 1}; give that, or an earlier one")
        state.db.execute("DELETE FROM syslog")
        if command.address:
            state.db.execute(
                "INSERT INTO syslog VALUES (?,?,?,?,?,?,'')",
                (state.index, command.address, command.ca, command.sealed_identity, command.format, sent),
            )
        what = f"set {command.address}" if command.address else "remove"
        self._audit.admin(f"audit syslog {what}, after index {sent}", actor=command.actor)
        return {}

    def _sent(self, command: SyslogSent) -> dict[str, Any]:
        self._state.db.execute(
            "UPDATE syslog SET sent = max(sent, ?), error = ? WHERE version = ?",
            (command.through, command.error, command.version),
        )
        return {}
