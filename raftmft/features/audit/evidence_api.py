"""Admin API operations for auditors: signed checkpoints, proofs, the syslog receiver and folder access reports."""

from __future__ import annotations

from typing import Any

import trio
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from raftmft.cluster.certificates import SealBroken
from raftmft.core.audit.commands import AuditKeySet, SyslogSet
from raftmft.core.audit.formats import iso
from raftmft.core.audit.log import AuditLog
from raftmft.core.audit.proofs import prove
from raftmft.core.audit.query import AuditQuery
from raftmft.core.audit.removed import too_old
from raftmft.core.identity.access.catalog import missing
from raftmft.core.identity.access.fields import FOLDER
from raftmft.core.outcome import Code
from raftmft.errors import ConfigError
from raftmft.features.audit.access import NEVER, NOTHING, account_of, who_did, who_may
from raftmft.features.audit.api import RECORD, REMOVED, TIMES, removal
from raftmft.features.audit.model import MAX_PEM_CHARS, Syslog
from raftmft.features.audit.reading import AuditReader
from raftmft.features.audit.signing import SIGNED, public_line, sign
from raftmft.features.audit.syslog import IDENTITY, tls_context
from raftmft.node.api.fields import Field, fields_of, read_resource
from raftmft.node.api.operations import V1, ApiOperation, Call
from raftmft.node.config.view import open_view
from raftmft.node.host.clock import now_ms
from raftmft.node.keys.vault import Vault
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.node.runtime.state import ReplicatedState

AUDIT_KEY = "audit key"
_TEXT = (str, None)
PROOF = {
    "checkpoint": {**SIGNED, "signature": str},
    "proofs": [
        {
            "record": {name: shape for name, shape in RECORD.items() if name != "hash"} | {"time": int},
            "salt": str,
            "siblings": [[str]],
        }
    ],
}
_SYSLOG = {"address": _TEXT, "format": _TEXT, "sent_index": (int, None), "last_index": int, "error": _TEXT}
_ACCESS = {
    "folder": str,
    "users": [
        {
            "user": str,
            "account": str,
            "may_read": [str],
            "except": [str],
            "groups": [str],
            "opens": int,
            "in_place": int,
            "first": _TEXT,
            "last": _TEXT,
        }
    ],
    **REMOVED,
}


class EvidenceApi:
    """The operations behind those `raftmft audit` commands that sign, export or summarize the log."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, reader: AuditReader, vault: Vault) -> None:
        self._machine = state.machine
        self._epoch = epoch
        self._reader = reader
        self._vault = vault

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        key = f"{V1}/audit/key"
        syslog = f"{V1}/audit/syslog"
        return [
            ApiOperation("GET", key, "Get the public key that verifies audit checkpoints", self._public, {"key": str}),
            ApiOperation("POST", key, "Replace the key that signs audit checkpoints", self._renew, {"key": str}),
            ApiOperation(
                "GET",
                f"{V1}/audit/proof",
                "Get a signed checkpoint of the audit log, optionally with proofs",
                self._proof,
                PROOF,
                query=(
                    Field("index", "whole", "include an inclusion proof for each record with this index"),
                    Field("records", "whole", "cover only this many records from the start of the log", low=1),
                ),
            ),
            ApiOperation(
                "GET",
                f"{V1}/audit/access",
                "Report who can read a shared folder, and who has read from it",
                self._access,
                _ACCESS,
                query=(Field("folder", "text", "the folder's name", required=True), *TIMES),
            ),
            ApiOperation(
                "GET", syslog, "Show the syslog receiver and the last index that it has received", self._syslog, _SYSLOG
            ),
            ApiOperation(
                "PUT",
                syslog,
                "Send the audit log to a syslog receiver",
                self._set_syslog,
                _SYSLOG,
                body=(
                    *fields_of(Syslog),
                    Field("identity", "text", "a client certificate and its key, in PEM format", most=MAX_PEM_CHARS),
                    Field(
                        "after",
                        "whole",
                        "send the records after this index; default: continue after the last record "
                        "sent, or start with new records if there was no receiver",
                    ),
                ),
            ),
            ApiOperation("DELETE", syslog, "Stop sending the audit log to syslog", self._remove_syslog, _SYSLOG),
        ]

    async def _public(self, call: Call) -> Any:
        return {"key": public_line(await self.signing_key(call.actor))}

    async def _renew(self, call: Call) -> Any:
        return {"key": public_line(await self.signing_key(call.actor, renew=True))}

    async def signing_key(self, actor: str, *, renew: bool = False) -> Ed25519PrivateKey:
        """Waits for a barrier and returns the signing key. The first key is created on first use."""
        await self._epoch.barrier()
        if renew or not self._machine.audit_archive.sealed_key:
            key = Ed25519PrivateKey.generate()
            sealed = await self._vault.seal(AUDIT_KEY, key.private_bytes_raw())
            await self._epoch.value(AuditKeySet(public_line(key), sealed, renew, actor))
        try:
            return Ed25519PrivateKey.from_private_bytes(
                self._vault.open(AUDIT_KEY, self._machine.audit_archive.sealed_key)
            )
        except SealBroken:
            raise Rejected(
                Code.CONFLICT,
                "the audit key cannot be decrypted after a restore without a key export; "
                "create a new one with raftmft audit key --renew",
            ) from None

    async def _proof(self, call: Call) -> Any:
        key = await self.signing_key(call.actor)
        index = call.query.get("index", -1)
        count = self._machine.audit.count
        settings = self._machine.settings
        if (records := call.query.get("records", count)) > count:
            raise Rejected(
                Code.NOT_FOUND,
                f"the audit log has only {count} records, not {records}; either this is "
                "a different cluster, or the newest records were lost",
            )
        if records < (removed := self._machine.audit.removed).records:
            raise Rejected(Code.NOT_FOUND, too_old(removed, records))
        root, proofs = await self._reader.read(lambda audit: prove(audit, records, index))
        if index >= 0 and not proofs:
            hint = removed.notice if removed.affects(index - 1) else "see raftmft audit query"
            raise Rejected(Code.NOT_FOUND, f"no audit record has the index {index}; {hint}")
        return {
            "checkpoint": sign(
                key,
                cluster=settings.cluster,
                cluster_id=settings.cluster_id,
                time=iso(now_ms()),
                records=records,
                root=root.hex(),
            ),
            "proofs": proofs,
        }

    async def _access(self, call: Call) -> Any:
        await self._epoch.barrier()
        folder = call.query["folder"]
        users = []

        def scan(audit: AuditLog) -> dict[str, dict[str, Any]]:
            with open_view(self._machine.path) as view:
                view.db.rollback()  # a transaction for the whole scan would delay checkpoints
                view.context.state.cache.deactivate()
                return who_did(audit, AuditQuery(kind="open", **call.query), view.account_names)

        reads = await self._reader.scan(scan)
        if not reads and not self._machine.catalog.has(FOLDER, folder):
            raise Rejected(Code.NOT_FOUND, missing(FOLDER, folder))
        readers = await who_may(self._machine, folder)
        for user in sorted(readers | reads):
            await trio.lowlevel.checkpoint()
            users.append(
                {
                    "user": user,
                    "account": account_of(self._machine, user, now_ms()),
                    **readers.get(user, NOTHING),
                    **reads.get(user, NEVER),
                }
            )
        return {"folder": folder, "users": users, **removal(self._machine.audit.removed, call.query)}

    async def _syslog(self, _: Call) -> Any:
        await self._epoch.barrier()
        status = {**dict.fromkeys(_SYSLOG), "last_index": self._machine.audit.last_index}
        if (to := self._machine.audit_archive.receiver()) is None:
            return status
        return {**status, "address": to.address, "format": to.format, "sent_index": to.sent, "error": to.error or None}

    async def _set_syslog(self, call: Call) -> Any:
        body = call.body | read_resource(Syslog, call.body)
        identity = call.body.get("identity", "").encode()
        try:
            await trio.to_thread.run_sync(tls_context, body["ca"], identity)
        except ConfigError as error:
            raise BadRequest(str(error)) from None
        sealed = identity and await self._vault.seal(IDENTITY, identity)
        await self._epoch.value(
            SyslogSet(body["address"], body["ca"], sealed, body.get("format", "json"), body.get("after"), call.actor)
        )
        return await self._syslog(call)

    async def _remove_syslog(self, call: Call) -> Any:
        await self._epoch.value(SyslogSet("", actor=call.actor))
        return await self._syslog(call)
