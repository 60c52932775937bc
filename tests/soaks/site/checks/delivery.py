"""Every acknowledged file has reached its destinations, identical and in order, or is reported as failed and still
exists (promises 1, 2, 4, 10, 11, 12 and 14 of docs/contract.md).
"""

from __future__ import annotations

from posixpath import dirname

from raftmft.core.audit.kinds import ActionStep
from tests.soaks.site.checks.evidence import ARCHIVE, ERRORS, QUARANTINE, Evidence
from tests.soaks.site.checks.files import NEVER, File, Files, name_of, unnumbered
from tests.soaks.site.checks.findings import Findings, grouped
from tests.soaks.site.ledger import (
    ACKNOWLEDGED,
    REFUSED,
    UNKNOWN,
    Arrival,
    Deletion,
    Draft,
    Ledger,
    Listing,
    Read,
    Suspension,
)

REQUIRED = (
    "contents",
    "deliveries to servers",
    "deliveries to users",
    "archive copies",
    "reported failures",
    "ordered arrivals",
    "markers",
    "whole batches",
)
SERVERS = ("bank", "retailer")
OVERWRITTEN = ("lists/", "exports/")
"""In these remote directories, not even the retry of a failed event may put an older file after a newer one."""


def check(ledger: Ledger, evidence: Evidence, findings: Findings) -> None:
    deliveries = _Deliveries(ledger, evidence, findings)
    deliveries.check_contents()
    deliveries.check_order()
    for suspension in ledger.all(Suspension):
        deliveries.check_suspension(suspension)
    for file in deliveries.files.all:
        if file.acknowledged < NEVER and not file.upload.is_infected:
            deliveries.check_file(file)
        if file.upload.announces:
            deliveries.check_batch(file)


def _failed_files(files: Files, evidence: Evidence) -> set[str | None]:
    """The digests of the files whose event, or batch, was ever reported as failed."""
    published = {one["index"]: files.digest_in(one) for one in evidence.audit if one["kind"] == "publish"}
    actions = (one for one in evidence.audit if one["kind"] == "action")
    steps = [(step, one["outcome"]) for one in actions if (step := ActionStep.parse(one["target"]))]
    failed_events = {step.event for step, outcome in steps if outcome.startswith("failed")}
    return {published.get(step.cause) for step, _ in steps if step.event in failed_events}


class _Deliveries:
    def __init__(self, ledger: Ledger, evidence: Evidence, findings: Findings) -> None:
        self.files = files = Files(ledger)
        self.expect = findings.expect
        self.arrivals = grouped(ledger.all(Arrival), lambda one: one.digest)
        self.reads = grouped((one for one in ledger.all(Read) if one.outcome == ACKNOWLEDGED), lambda one: one.digest)
        self.deletions = grouped((one for one in ledger.all(Deletion) if one.outcome != REFUSED), lambda one: one.path)
        self.versions = grouped(files.all, lambda file: (file.upload.account, file.upload.path))
        self.locations = grouped(evidence.files, evidence.files.get)
        self.kept = grouped(evidence.kept, files.digest_in)
        self.transfers = grouped((row for row in evidence.transfers if row["kind"] == "upload"), files.digest_in)
        self.late_renames = {
            (one.digest, name_of(one.path))
            for one in ledger.all(Draft)
            if one.is_continued and not one.is_continued_in_time
        }
        self.unknown = set(evidence.unknown)
        self.failed = _failed_files(files, evidence)
        self.listings = grouped(
            (one for one in ledger.all(Listing) if one.outcome == ACKNOWLEDGED), lambda one: (one.account, one.path)
        )

    def check_contents(self) -> None:
        for seen in (self.arrivals, self.reads, self.locations):
            for digest, places in seen.items():
                for place in places:
                    # wholeness.py decides whether a piece may arrive.
                    is_known = digest in self.files.by_digest or (seen is self.arrivals and digest in self.files.pieces)
                    self.expect("contents", is_known, f"{place} has content that nobody sent")

    def check_file(self, file: File) -> None:
        upload = file.upload
        if upload.is_unprocessable:
            self.expect("unprocessable files", not self.arrivals[upload.digest], f"{file} was delivered")
            if not upload.is_withdrawn:
                self._check_failure(file, "cannot be processed")
            return
        for receiver, path in upload.destinations:
            if receiver in SERVERS:
                self._check_push(file, receiver, path)
            else:
                for digest in [digest for _, digest in upload.entries] or [upload.digest]:
                    self._check_pickup(file, digest, receiver, path)
        if upload.is_archived:
            if copies := [where for where in self.locations[upload.digest] if where.startswith(ARCHIVE)]:
                self.expect("archive copies", len(copies) <= file.max_publications, f"{file} is archived as {copies}")
            else:
                self._check_failure(file, "is not in the archive")

    def _check_push(self, file: File, server: str, path: str) -> None:
        arrivals = [one for one in self.arrivals[file.upload.digest] if (one.server, one.path) == (server, path)]
        if not arrivals:
            # A rename succeeds until the rule has deleted the file, and causes no second event.
            if not any(
                (one.digest, name_of(one.path)) in self.late_renames for one in self.arrivals[file.upload.digest]
            ):
                self._check_failure(file, f"has not reached {server}")
            return
        # An AS2 partner recognizes a repetition by its Message-ID. A sender that got no answer may cause a second one.
        count = len({one.message_id or one for one in arrivals})
        is_once = count <= 1 + sum(one.outcome == UNKNOWN for one in file.attempts[:-1])
        if file.upload.digest in self.unknown:
            self.expect(f"unknown outcomes with {'one arrival' if is_once else 'a repetition'}", True, "")
        else:
            self.expect("deliveries to servers", is_once, f"{file} has reached {server} {count} times")
        if path.startswith(OVERWRITTEN):
            corrected = min((self._arrived(one.upload.digest) for one in self._successors(file)), default=NEVER)
            self.expect("overwriting pushes", arrivals[-1].began < corrected, f"{file} has replaced its correction")

    def _check_pickup(self, file: File, digest: str, account: str, path: str) -> None:
        name = file.contents[digest]
        reads = [one for one in self.reads[digest] if one.account == account]
        waiting = [
            where
            for where in self.locations[digest]
            if not where.startswith((ARCHIVE, ERRORS, QUARANTINE))
            and name in (name_of(where), unnumbered(name_of(where)))
        ]
        keeps_name = not file.upload.entries and file.upload.protocol not in ("pull", "as2")  # others get numbers
        is_replaced = keeps_name and self._successors(file)
        paths = {one.path for one in reads} | ({path} if keeps_name else set())
        is_deleted = any(one.ended > file.began for where in paths for one in self.deletions[where])
        if waiting or is_replaced or is_deleted:
            self.expect("deliveries to users", len(waiting) <= file.max_publications, f"{file} is stored as {waiting}")
        else:
            self._check_failure(file, f"is missing from {dirname(path)} of {account}")
        if keeps_name:
            self._check_visibility(file, account, path)

    def _check_visibility(self, file: File, account: str, path: str) -> None:
        """A file is visible from its acknowledgment until it is deleted or replaced, and no longer.

        Without this, tomorrow's file of the same name would hide the loss of today's.
        """
        replaced = min(
            (one.acknowledged for one in self._successors(file) if one.began > file.upload.ended), default=NEVER
        )
        deleted = min((one.began for one in self.deletions[path] if one.ended > file.began), default=NEVER)
        for read in self.reads[file.upload.digest]:
            if (read.account, read.path) == (account, path):
                self.expect("current versions", read.began < replaced, f"{read} still returned {file}")
        for listing in self.listings[account, dirname(path)]:
            if file.acknowledged < listing.began and listing.ended < min(deleted, replaced):
                self.expect("listings", name_of(path) in listing.names, f"{listing} lacks {file}")

    def _check_failure(self, file: File, problem: str) -> None:
        states = {row["delivery"] for row in self.transfers[file.upload.digest]}
        if file.upload.is_unprocessable:
            is_reported = "failed" in states
        else:  # the administrator has retried the failed events of good files, so only a correction can stop one
            is_corrected = any(self.arrivals[one.upload.digest] for one in self._successors(file))
            is_reported = "superseded" in states and is_corrected
        self.expect(
            "reported failures",
            is_reported and self._exists(file.upload.digest),
            f"{file} {problem}, and {'no longer exists' if is_reported else f'is reported as {states}'}",
        )

    def check_batch(self, marker: File) -> None:
        """The bank takes the payments that it has received since the previous marker as the batch."""
        if (end := self._arrived(marker.upload.digest)) == NEVER:
            return
        markers = {file.upload.digest for file in self.files.all if file.upload.announces}
        start = max((time for digest in markers if (time := self._arrived(digest)) < end), default=-NEVER)
        taken = {
            digest
            for digest in self.arrivals.keys() - markers
            if start < self._arrived(digest) < end and self._is_payment(digest)
        }
        announced = set(marker.upload.announces)
        self.expect(
            "whole batches",
            taken == announced,
            f"the batch of {marker} lacks {len(announced - taken)} files, and has {len(taken - announced)} others",
        )

    def _is_payment(self, digest: str) -> bool:
        return digest in self.files.by_digest and self.files.by_digest[digest].upload.sequence == "payments"

    def check_order(self) -> None:
        delivered = sorted(
            (file for file in self.files.all if self._arrived(file.upload.digest) < NEVER),
            key=lambda file: self._arrived(file.upload.digest),
        )
        newest: dict[str, File] = {}
        for file in delivered:
            upload = file.upload
            if upload.announces:
                self.expect(
                    "markers",
                    max(map(self._arrived, upload.announces)) < self._arrived(upload.digest),
                    f"{file} has arrived before the files that it announces",
                )
            if upload.sequence:
                ahead = newest.get(upload.sequence, file)
                # A failed event does not block later ones.
                self.expect(
                    "ordered arrivals",
                    ahead.began < file.last_acknowledged or upload.digest in self.failed,
                    f"{file} arrived after {ahead}",
                )
                newest[upload.sequence] = max(ahead, file, key=lambda one: one.began)

    def check_suspension(self, suspension: Suspension) -> None:
        for file in self.files.all:
            if file.upload.sequence in suspension.sequences and file.began < suspension.began:
                times = [one.began for one in self.arrivals[file.upload.digest] if one.began > suspension.began]
                if times:
                    is_held = min(times) > suspension.ended
                    self.expect("files of disabled rules", is_held, f"{file} arrived while its rule was disabled")

    def _arrived(self, digest: str) -> float:
        return min((one.began for one in self.arrivals[digest]), default=NEVER)

    def _exists(self, digest: str) -> bool:
        return bool(self.locations[digest] or self.kept[digest])

    def _successors(self, file: File) -> list[File]:
        return [
            one
            for one in self.versions[file.upload.account, file.upload.path]
            if one.began > file.began and one.may_be_published
        ]
