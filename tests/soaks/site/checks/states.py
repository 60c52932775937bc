"""Each rule's state of a transfer agrees with what the partners have received, and `status` counts the same events.

This check also works while deliveries wait, if no client is active.
"""

from __future__ import annotations

from collections import Counter

from tests.soaks.site.checks.delivery import SERVERS
from tests.soaks.site.checks.evidence import Evidence, Row
from tests.soaks.site.checks.files import NEVER, File, Files
from tests.soaks.site.checks.findings import Findings, grouped
from tests.soaks.site.ledger import Arrival, Ledger

REQUIRED = ("received files", "searched transfers", "counts")
ALERTS = "alerts"
"""A transfer also lists this rule if it has reported a failure."""
UNFINISHED = ("waiting", "retrying", "held", "unknown")
UNDELIVERED = (*UNFINISHED, "failed")
COUNTED_AS = {
    "waiting": "retrying-events",
    "retrying": "retrying-events",
    "disabled": "disabled-rules",
    "held": "held-events",
    "unknown": "held-events",
    "failed": "failed-events",
}
"""The entry of `status` that counts the events in each state. Here, events wait only for a partner that is down."""


def check(ledger: Ledger, evidence: Evidence, findings: Findings) -> None:
    files = Files(ledger)
    arrived = {one.digest for one in ledger.all(Arrival)}
    stored = (row for row in evidence.transfers if (row["kind"], row["result"]) == ("upload", "ok"))
    uploads = grouped(stored, files.digest_in)
    for file in files.all:
        if any(receiver in SERVERS for receiver, _ in file.upload.destinations):
            rows = uploads[file.upload.digest]
            deliveries = [one for row in rows for one in row["deliveries"] if one["rule"] != ALERTS]
            if file.upload.digest in arrived:
                _check_received(file, deliveries, evidence, findings)
            else:
                _check_missing(file, deliveries, findings)
    _check_unfinished(ledger, evidence, findings)
    _check_search(evidence, findings)
    _check_counts(evidence, findings)


def _check_received(file: File, deliveries: list[Row], evidence: Evidence, findings: Findings) -> None:
    """A file that its sender has repeated has several transfers, of which one must have delivered it."""
    states = {one["state"] for one in deliveries}
    # The rest of its batch may wait, or the partner's answer may have been lost.
    possible = {"done", "superseded", *UNFINISHED}
    if file.upload.digest in evidence.unknown:
        possible.add("failed")
    findings.expect("received files", states & possible, f"{file} has arrived, but is reported as {states}")


def _check_missing(file: File, deliveries: list[Row], findings: Findings) -> None:
    states = {one["state"] for one in deliveries}
    is_true = "done" not in states and (states or file.acknowledged == NEVER)
    findings.expect("missing files", is_true, f"{file} has not arrived, but is reported as {states}")
    servers = set(dict(file.upload.destinations))
    for one in deliveries:
        if one["state"] in UNFINISHED:
            findings.expect("awaited partners", set(one["connections"]) == servers, f"{file} is reported as {one}")


def _check_unfinished(ledger: Ledger, evidence: Evidence, findings: Findings) -> None:
    """A settled site has no events. The administrator decides each unknown outcome before a check, except after
    `resume`.
    """
    events = {one["id"] for one in evidence.events}
    for row in evidence.transfers:
        for one in row["deliveries"]:
            what = f"transfer {row['id']} of {row['path']} is {one['state']} for rule {one['rule']}"
            if one["state"] in UNFINISHED:
                findings.expect("unfinished deliveries", one["event"] in events, f"{what}, but its event has ended")
            if one["state"] == "unknown":
                findings.expect("unknown outcomes", ledger.has_reached("restored"), f"{what}, without a restore")


def _check_search(evidence: Evidence, findings: Findings) -> None:
    found = {row["id"] for row in evidence.undelivered}
    for row in evidence.transfers:
        states = {one["state"] for one in row["deliveries"]}
        is_found = row["id"] in found
        findings.expect(
            "searched transfers",
            is_found != states.isdisjoint(UNDELIVERED),
            f"--undelivered {'finds' if is_found else 'omits'} transfer {row['id']}, which is {states}",
        )


def _check_counts(evidence: Evidence, findings: Findings) -> None:
    """The files of a batch share one event. A transfer stays failed after its event was dropped."""
    states = {one["event"]: one["state"] for row in evidence.undelivered for one in row["deliveries"]}
    expected = Counter[str]()
    for event in evidence.events:
        state = states.get(event["id"], "")
        if event["facts"]["event"] != "upload":  # an alert or a failure action, which may have no transfer
            state = event["hold"] or ("failed" if event["state"] == "failed" else "")
        elif (state, event["state"]) == ("held", "waiting"):
            state = "disabled"
        expected[COUNTED_AS.get(state, "")] += 1
    for kind in dict.fromkeys(COUNTED_AS.values()):
        count = evidence.counts.get(kind, 0)
        findings.expect(
            "counts",
            count == expected[kind],
            f"status counts {count} as {kind}, but the undelivered transfers have {expected[kind]} such events",
        )
