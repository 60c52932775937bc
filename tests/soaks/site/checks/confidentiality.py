"""Nobody has read or listed a file that was not meant for them (promises 2 and 9 of docs/contract.md)."""

from __future__ import annotations

from tests.soaks.site.checks.evidence import QUARANTINE, Evidence
from tests.soaks.site.checks.files import Files, name_of, unnumbered
from tests.soaks.site.checks.findings import Findings
from tests.soaks.site.ledger import ACKNOWLEDGED, REFUSED, Arrival, Ledger, Listing, Read, Request, Revocation

REQUIRED = ("downloads", "refused downloads", "listed names", "arrivals", "infected or refused uploads")


def check(ledger: Ledger, evidence: Evidence, findings: Findings) -> None:
    files = Files(ledger)
    for read in ledger.all(Read):
        if read.outcome == REFUSED:
            findings.expect("refused downloads", not read.size, f"{read} was refused, but returned content")
        elif file := files.by_digest.get(read.digest):  # the delivery check reports unknown content
            findings.expect("downloads", file.is_readable_by(read.account), f"{read} returned {file}")
    for arrival in ledger.all(Arrival):
        if file := files.by_digest.get(arrival.digest):
            is_meant = arrival.server in dict(file.upload.destinations) and file.may_be_published
            findings.expect("arrivals", is_meant, f"{arrival.server} received {file}")
    published = {digest: where for where, digest in evidence.files.items() if not where.startswith(QUARANTINE)}
    published |= {row["digest"]: row["path"] for row in evidence.kept if not row["path"].startswith(QUARANTINE)}
    for file in files.all:
        if not file.may_be_published:
            where = published.get(file.upload.digest)
            findings.expect("infected or refused uploads", not where, f"{file} was published as {where}")
    _check_listings(ledger, files, findings)
    _check_revocations(ledger, findings)


def _check_listings(ledger: Ledger, files: Files, findings: Findings) -> None:
    visible_since: dict[tuple[str, str], float] = {}
    for file in files.all:
        upload = file.upload
        # A sender sees its own partial upload, even if the file is refused later.
        for account in (upload.account, *filter(file.is_readable_by, upload.readers)):
            for name in (*file.contents.values(), *(one.temporary_path for one in file.attempts)):
                visible_since.setdefault((account, name_of(name)), file.began)
    for listing in ledger.all(Listing):
        for name in listing.names:
            is_visible = any(
                visible_since.get((listing.account, one), listing.ended) < listing.ended
                for one in (name, unnumbered(name))
            )
            findings.expect("listed names", is_visible, f"{listing} showed {name}")


def _check_revocations(ledger: Ledger, findings: Findings) -> None:
    for revocation in ledger.all(Revocation):
        requests = [
            one
            for one in ledger.all(Request)
            if one.account == revocation.account and revocation.began < one.began and one.ended < revocation.ended
        ]
        findings.expect("revocations", requests, f"{revocation.account} made no request while it was revoked")
        for request in requests:
            findings.expect(
                "requests of revoked users",
                request.outcome != ACKNOWLEDGED,
                f"{request} succeeded although the user was revoked",
            )
