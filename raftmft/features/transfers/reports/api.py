"""Admin API operations for the documents that partners get: receipts and reports."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from typing import Any

import trio
from blake3 import blake3
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from starlette.responses import Response

from raftmft.core.audit.formats import iso
from raftmft.core.audit.log import AuditLog
from raftmft.core.audit.proofs import prove_records
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.manifest import Manifest
from raftmft.core.outcome import Code
from raftmft.features.audit.evidence_api import PROOF
from raftmft.features.audit.reading import AuditReader
from raftmft.features.audit.signing import sign
from raftmft.features.transfers.api import ID, no_such_transfer
from raftmft.features.transfers.model import OK, PENDING, UPLOAD, Transfer
from raftmft.features.transfers.reports import formats, receipts
from raftmft.features.transfers.reports.periods import DAY, PERIODS, period_of
from raftmft.features.transfers.reports.pushes import last_push
from raftmft.features.transfers.reports.records import origin_of, push_records, records_of
from raftmft.features.transfers.reports.totals import connection_report, report_of
from raftmft.features.transfers.service import Transfers
from raftmft.node.api.fields import Field, validating
from raftmft.node.api.large_json import listing
from raftmft.node.api.operations import V1, ApiOperation, Call
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.node.runtime.state import ReplicatedState

MAX_HASHED_BYTES = 4 << 30
"""The largest file that is read to compute the digest for a receipt."""
MAX_HASHING = 2
_RECEIPT = {"format": str, "transfer": receipts.TRANSFER, "key": str, **PROOF, "page_sha256": str, "signature": str}
_FILES: dict[str, tuple[Callable[[formats.Report], str], str]] = {
    "csv": (formats.as_csv, "text/csv"),
    "html": (formats.as_html, "text/html"),
}
_REPORT_QUERY = (
    Field("user", "text", "report on this user; default: every user with a transfer or a miss in the period"),
    Field("group", "text", "instead of user: report on each member of this group"),
    Field("connection", "text", "instead of user: list the files that were pushed to it, and the undelivered ones"),
    Field("period", "text", "a calendar day or month, or a week from Monday to Sunday; default: day", choices=PERIODS),
    Field("date", "text", "a day in the period, like 2026-01-31; default: the last period that has ended", most=64),
    Field("zone", "text", "the time zone in which days begin, like Europe/Berlin; default: UTC", most=64),
    Field("totals_only", "flag", "leave each partner's `days` empty, which makes a large report much smaller"),
    Field("format", "text", "csv and html return a file instead of JSON; default: json", choices=("json", *_FILES)),
)


class ReportsApi:
    """The operations behind `raftmft transfer receipt` and `report`.

    `key` returns the audit key for an actor, and `read` yields the content of a manifest.
    """

    def __init__(
        self,
        state: ReplicatedState,
        transfers: Transfers,
        reader: AuditReader,
        key: Callable[[str], Awaitable[Ed25519PrivateKey]],
        read: Callable[[Manifest], AsyncGenerator[bytes]],
    ) -> None:
        self._machine = state.machine
        self._transfers = transfers
        self._reader = reader
        self._key = key
        self._read = read
        self._hashing = trio.Semaphore(MAX_HASHING)

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [
            ApiOperation(
                "GET",
                f"{V1}/transfers/{{id}}/receipt",
                "Get the signed receipt of a successful transfer",
                self._receipt,
                {"receipt": _RECEIPT, "html": str, "filename": str},
                where=(ID,),
                query=(Field("connection", "text", "prove the last push of the file to this connection instead"),),
                managers=True,
            ),
            ApiOperation(
                "GET",
                f"{V1}/reports/transfers",
                "Report each partner's volumes, failures and misses",
                self._report,
                formats.REPORT,
                query=_REPORT_QUERY,
                managers=True,
            ),
        ]

    async def _receipt(self, call: Call) -> Any:
        transfer = await self._transfers.get(call.path["id"])
        if transfer is None or (timeline := await self._transfers.timeline(transfer.id, actor=call.actor)) is None:
            raise no_such_transfer(call.path["id"], self._machine.audit.removed)
        _check_success(transfer)
        push = await self._push_of(transfer, connection) if (connection := self._connection_of(call)) else None
        computed = None if push else await self._compute_digest(transfer)
        key = await self._key(call.actor)

        def prove(audit: AuditLog) -> tuple[int, bytes, list[dict[str, Any]]]:
            records = push_records(audit, push[0]) if push else records_of(audit, transfer, timeline.steps)
            return audit.count, *prove_records(audit, records)

        (count, root, proofs), settings = await self._reader.read(prove), self._machine.settings
        checkpoint = sign(
            key,
            cluster=settings.cluster,
            cluster_id=settings.cluster_id,
            time=iso(now_ms()),
            records=count,
            root=root.hex(),
        )
        if push:
            return receipts.issue_for_push(key, transfer.id, checkpoint, proofs, connection, push[1])._asdict()
        origin = None if timeline.is_limited else await self._reader.read(lambda audit: origin_of(audit, transfer))
        return receipts.issue(
            key,
            transfer.id,
            checkpoint,
            proofs,
            computed,
            transfer.protocol,
            transfer.link,
            origin,
            transfer.visitor_email,
            transfer.visitor_name,
        )._asdict()

    def _connection_of(self, call: Call) -> str:
        connection = composed(call.query.get("connection", ""))
        if connection and self._machine.managers.part_of(call.actor) is not None:
            raise Rejected(Code.PERMISSION, "a manager cannot see the pushes to a connection; ask an administrator")
        return connection

    async def _push_of(self, transfer: Transfer, connection: str) -> tuple[int, str]:
        if push := await self._transfers.read(lambda db: last_push(db, transfer.id, connection)):
            return push
        raise Rejected(Code.CONFLICT, f"it was not pushed to {connection}; see raftmft transfer show {transfer.id}")

    async def _compute_digest(self, transfer: Transfer) -> str | None:
        """Returns the digest of an upload that recorded none, if its version is still stored. Raises RaftmftError."""
        if transfer.kind != UPLOAD or transfer.digest:
            return None
        manifest = self._machine.namespace.content_of_version(transfer.record_index)
        if manifest is None or manifest.size > MAX_HASHED_BYTES:
            return None
        digest = blake3()
        async with self._hashing, aclosing(self._read(manifest)) as content:
            async for chunk in content:
                await trio.to_thread.run_sync(digest.update, chunk)
        return digest.hexdigest()

    async def _report(self, call: Call) -> Any:
        query = call.query
        which = {name: composed(query[name]) for name in ("user", "group", "connection") if name in query}
        if len(which) > 1:
            raise BadRequest(f"give a {' or a '.join(list(which)[:2])}, not both")
        with validating():
            period = period_of(query.get("period", DAY), query.get("zone", "UTC"), now_ms(), query.get("date", ""))
        form = query.get("format")
        by_day = form != "csv" and not query.get("totals_only")
        if "connection" in which:
            report = await connection_report(self._machine, self._transfers, period, self._connection_of(call))
        else:
            report = await report_of(self._machine, self._transfers, period, actor=call.actor, by_day=by_day, **which)
        if form not in _FILES:
            return await listing("partners", report.pop("partners"), lambda partner: partner, report)
        formatter, media_type = _FILES[form]
        name = formats.filename_of(report, next(iter(which.values()), "all"), form)
        return Response(
            await trio.to_thread.run_sync(formatter, report),
            media_type=media_type,
            headers={"content-disposition": f'attachment; filename="{name}"', "x-content-type-options": "nosniff"},
        )


def _check_success(transfer: Transfer) -> None:
    if transfer.result == PENDING:
        raise Rejected(
            Code.CONFLICT,
            f"transfer {transfer.id} has no receipt yet, because it is pending; see raftmft "
            f"transfer show {transfer.id}",
        )
    if transfer.result != OK:
        raise Rejected(
            Code.CONFLICT,
            f"transfer {transfer.id} has no receipt, because it has failed"
            f"{transfer.reason and f' ({transfer.reason})'}; see raftmft transfer show {transfer.id}",
        )
