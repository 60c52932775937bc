"""Declares the audit log: its archive, its evidence and its syslog receiver. The state machine writes the records."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import nullcontext
from typing import Any

from raftmft.errors import RaftmftError
from raftmft.features.audit import document
from raftmft.features.audit.api import AuditApi, OpenPackFilter
from raftmft.features.audit.evidence_api import EvidenceApi
from raftmft.features.audit.expirer import Expirer
from raftmft.features.audit.impact import add_resumed_work
from raftmft.features.audit.model import SyslogInFile
from raftmft.features.audit.packer import Packer
from raftmft.features.audit.reading import AuditReader
from raftmft.features.audit.syslog import IDENTITY, Sender
from raftmft.features.base import Feature, Node
from raftmft.node.api.attention import AttentionEntry, clipped_error, count_of
from raftmft.node.api.expiries import ExpirySearch, certificates_of
from raftmft.node.api.operations import ApiOperation
from raftmft.node.config.sections import SECRETS, Export, Section
from raftmft.node.runtime.tasks import Task

GAUGES = {
    "audit_records": "Records in the cluster's audit log",
    "syslog_failing": "1 if the last attempt to send audit records to the syslog receiver failed, otherwise 0",
}


class AuditFeature(Feature):
    """`reader` serves the admin API. The tasks have their own reader, so that long queries cannot delay them."""

    sections = {
        "syslog": Section(
            SyslogInFile,
            "the syslog receiver of the audit log",
            document.export_receiver,
            needs_admin=True,
            is_named=False,
        )
    }
    exported_tables = ("syslog",)
    gauges = GAUGES
    plan = staticmethod(document.plan_all)
    preview_resume = staticmethod(add_resumed_work)

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self.reader = AuditReader(self._machine.path, node.fetcher.read)
        self.evidence = EvidenceApi(node.state, node.epoch, self.reader, node.vault)
        self.pack_filter: OpenPackFilter = nullcontext
        own = AuditReader(self._machine.path, node.fetcher.read)
        self._packer = Packer(node.state, node.epoch, own, node.contents, node.is_leader)
        node.reserve.on_tight = self._packer.fit
        self._expirer = Expirer(node.state, node.epoch, own, self._packer, node.is_leader)
        self._sender = Sender(node.state, node.epoch, own, node.vault, node.is_leader)
        self._sender.share_with_members(node.failover, node)

    def tasks(self) -> list[Task]:
        return [
            Task("audit-packing", self._packer.run),
            Task("audit-expiry", self._expirer.run),
            Task("audit-syslog", self._sender.run),
        ]

    async def find_expiries(self, search: ExpirySearch) -> None:
        if (receiver := self._machine.audit_archive.receiver()) is None:
            return
        pem = receiver.ca
        try:
            if receiver.sealed_identity:
                pem += self._node.vault.open(IDENTITY, receiver.sealed_identity).decode()
        except RaftmftError as error:
            search.unchecked.append(f"the client certificate for syslog: {error}")
        search.add(certificates_of("syslog", "", pem, "raftmft audit syslog set"))

    def operations(self) -> list[ApiOperation]:
        node = self._node
        return [
            *AuditApi(node.state, node.epoch, self.reader, self.pack_filter).operations(),
            *self.evidence.operations(),
        ]

    def attention(self, now_ms: int) -> Iterator[AttentionEntry]:
        receiver = self._machine.audit_archive.receiver()
        if receiver is not None and receiver.error:
            yield AttentionEntry(
                "syslog",
                1,
                f"Audit records cannot be sent to the syslog receiver {receiver.address}: "
                f"{clipped_error(receiver.error)}",
                "raftmft audit syslog show",
            )

    def measure(self, status: Mapping[str, Any]) -> Mapping[str, float]:
        return {"audit_records": self._machine.audit.count, "syslog_failing": count_of(status, "syslog")}

    @staticmethod
    def omitted_secrets(export: Export) -> Iterator[str]:
        if (receiver := export.stored.receiver) is not None and receiver.sealed_identity:
            yield f"the client certificate and key for syslog: for another cluster, provide {SECRETS}/syslog"
        if export.stored.settings.get("sealed_audit_key", b""):
            yield "the key that signs audit checkpoints: another cluster generates its own"
