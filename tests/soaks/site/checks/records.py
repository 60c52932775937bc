"""Transfers, receipts and the audit log agree with the ledger in both directions (promise 5 of docs/contract.md).

An acknowledged request has exactly one record of success, a refused one has none, and any other has at most one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import replace
from posixpath import normpath

from tests.soaks.site.checks.evidence import Evidence, Row
from tests.soaks.site.checks.files import Files, unnumbered
from tests.soaks.site.checks.findings import Findings, grouped
from tests.soaks.site.ledger import (
    ACKNOWLEDGED,
    REFUSED,
    UNKNOWN,
    Deletion,
    Draft,
    Ledger,
    Read,
    Request,
    Upload,
)

REQUIRED = (
    "listed uploads",
    "audited uploads",
    "listed downloads",
    "audited opens",
    "audited deletions",
    "owners of transfers",
    "receipts",
    "verifications",
)
RECEIPT_FIELDS = ("id", "kind", "user", "protocol")
OTHER_OPENS = ("ok, to write", "ok, for a checksum")
"""A sender can still open the file that a rule has just taken, but only for a checksum. Its download is refused."""


def check(ledger: Ledger, evidence: Evidence, findings: Findings) -> None:
    files = Files(ledger)
    audit = grouped((one for one in evidence.audit if _is_of_client(one)), lambda one: one["kind"])
    _check_uploads(ledger, files, evidence.transfers, audit["publish"], findings)
    _check_failed_uploads(ledger, evidence.transfers, findings)
    _check_downloads(ledger, files, evidence.transfers, audit, findings)
    _reconcile(
        findings,
        "audited deletions",
        ledger.all(Deletion),
        lambda one: (one.user, one.path),
        [(one["user"], one["path"]) for one in audit["remove"]],
    )
    _check_owners(ledger, files, evidence, findings)
    _check_receipts(files, evidence, findings)
    for what, error in evidence.verifications.items():
        findings.expect("verifications", not error, f"verifying {what} failed: {error}")


def _is_of_client(record: Row) -> bool:
    return bool(record["session"]) and not (record["user"] or "").startswith("rule:")


def _reconcile(
    findings: Findings,
    subject: str,
    requests: Sequence[Request],
    key: Callable[..., Hashable],
    recorded: Iterable[Hashable],
) -> None:
    by_key = grouped(requests, key)
    counts = Counter(recorded)
    for one in dict.fromkeys((*by_key, *counts)):
        outcomes = Counter(request.outcome for request in by_key[one])
        least = outcomes[ACKNOWLEDGED]
        most = outcomes[ACKNOWLEDGED] + outcomes[UNKNOWN]
        if any(request.protocol == "as2" for request in by_key[one]):  # a repeated message is not stored again
            least = min(least, 1)
            most = min(most, 1)
        findings.expect(
            subject,
            least <= counts[one] <= most,
            f"there are {counts[one]} {subject} of {one}, but the client saw {dict(outcomes)}",
        )


def _check_uploads(
    ledger: Ledger, files: Files, transfers: list[Row], published: list[Row], findings: Findings
) -> None:
    uploads = ledger.all(Upload)
    drafts = ledger.all(Draft)
    pieces = [one for one in drafts if one.is_piece]
    _reconcile(
        findings,
        "audited uploads",
        [*(replace(one, path=one.temporary_path or one.path) for one in uploads), *pieces],
        lambda one: (one.user, one.path, one.size, one.digest),
        [(one["user"], unnumbered(one["path"]), one["size"], files.digest_in(one)) for one in published],
    )
    # An upload keeps its temporary name if the client was interrupted before the rename.
    final = {(one.temporary_path, one.digest): one.path for one in uploads if one.outcome == UNKNOWN}
    # It also does if the rename was late, and a piece is an upload of its own unless it was continued in time.
    left_alone = [one for one in drafts if not one.is_continued_in_time]
    final |= {(one.path, one.digest): files.by_digest[one.digest].upload.path for one in left_alone if not one.is_piece}
    _reconcile(
        findings,
        "listed uploads",
        [*uploads, *(replace(one, outcome=UNKNOWN) for one in left_alone if one.is_piece)],
        lambda one: (one.user, one.protocol, one.path, one.size, one.digest),
        [
            (
                row["user"],
                row["protocol"],
                final.get((row["path"], files.digest_in(row)), unnumbered(row["path"])),
                row["size"],
                files.digest_in(row),
            )
            for row in transfers
            if (row["kind"], row["result"]) == ("upload", "ok")
        ],
    )


def _check_failed_uploads(ledger: Ledger, transfers: list[Row], findings: Findings) -> None:
    """The record of a failure may be lost with its node, but none may be invented. Pull jobs repeat unobserved."""
    seen = Counter(
        (one.user, path)
        for one in ledger.all(Upload)
        if one.outcome != ACKNOWLEDGED
        for path in (one.path, one.temporary_path)
    )
    listed = Counter(
        (row["user"], unnumbered(row["path"]))
        for row in transfers
        if row["kind"] == "upload" and row["result"] != "ok" and row["path"] and row["protocol"] != "pull"
    )
    for key, count in listed.items():
        findings.expect(
            "failed uploads",
            count <= seen[key],
            f"there are {count} failed uploads of {key}, but the client saw {seen[key]}",
        )


def _check_downloads(
    ledger: Ledger, files: Files, transfers: list[Row], audit: dict[Hashable, list[Row]], findings: Findings
) -> None:
    reads = ledger.all(Read)
    _reconcile(
        findings,
        "audited opens",
        reads,
        lambda one: (one.user, normpath(one.path)),
        [(one["user"], one["path"]) for one in audit["open"] if one["outcome"] not in OTHER_OPENS],
    )
    rows = grouped(
        (row for row in transfers if row["kind"] == "download"), lambda row: (row["user"], row["protocol"], row["path"])
    )
    requests = grouped(
        (one for one in reads if one.outcome != REFUSED), lambda one: (one.user, one.protocol, normpath(one.path))
    )
    for key in dict.fromkeys((*requests, *rows)):
        received = Counter(one.digest for one in requests[key] if one.outcome == ACKNOWLEDGED)
        listed = Counter(files.digest_in(row) for row in rows[key] if row["result"] == "ok")
        # If a node or the connection fails at the end of a download, only one side knows that it was complete.
        interrupted = sum(row["reason"] in ("connection lost", "ended by server") for row in rows[key])
        unknown = len(requests[key]) - received.total()
        missing = received - listed
        surplus = listed - received
        findings.expect(
            "listed downloads",
            missing.total() <= interrupted and surplus.total() <= unknown,
            f"the downloads of {key} lack {list(missing)}, and wrongly include {list(surplus)}",
        )


def _check_owners(ledger: Ledger, files: Files, evidence: Evidence, findings: Findings) -> None:
    for row in evidence.transfers:
        if (row["kind"], row["result"]) == ("upload", "ok") and (file := files.by_digest.get(files.digest_in(row))):
            findings.expect(
                "owners of transfers",
                row["account"] in (ledger.user_of(file.upload.account), None),
                f"{file} is attributed to {row['account']}",
            )


def _check_receipts(files: Files, evidence: Evidence, findings: Findings) -> None:
    """The transfers have been compared with the ledger, so a receipt must state the same."""
    for row in evidence.transfers:
        if receipt := evidence.receipts.get(row["id"]):
            digest = files.digest_in(row)
            file = files.by_digest.get(digest)
            paths = (receipt.get("uploaded_as"), receipt.get("path"))
            # After a late rename, only the receipt has the final name.
            is_renamed = file and row["path"] == file.upload.temporary_path and paths == (row["path"], file.upload.path)
            agrees = (
                (receipt.get("path") == row["path"] or is_renamed)
                and all(receipt.get(name) == row[name] for name in (*RECEIPT_FIELDS, "size"))
                and (file or digest in files.pieces)
                and files.digest_in(receipt) == digest
            )
            findings.expect("receipts", agrees, f"the receipt of {row} states {receipt}")
