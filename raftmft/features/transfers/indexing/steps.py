"""The kinds of stored steps. A step is stored as facts, and its sentence is composed when a timeline is read."""

from __future__ import annotations

from typing import NamedTuple

from raftmft.features.transfers.indexing.values import FAILED, OK, PENDING, RETRYING, SUPERSEDED

ARRIVES = 1
LEAVES = 2


class StepKind(NamedTuple):
    """`step` and `state` are the API's words. With ARRIVES in `effect`, the file is at the step's location afterwards.
    With LEAVES, it is no longer at the step's source or, if there is none, at its location.
    """

    step: str
    state: str
    text: str
    effect: int = 0


STEP_KINDS = {
    "published": StepKind("uploaded", OK, "Published at {location}", ARRIVES),
    "pulled": StepKind("uploaded", OK, "Fetched {detail}"),
    "continued": StepKind("uploaded", OK, "The upload continued, up to {detail}"),
    "resumed": StepKind("uploaded", OK, "Resumed and completed by {who}"),
    "resumes": StepKind("uploaded", OK, "This upload resumed an interrupted one after {detail}"),
    "partial kept": StepKind("interrupted", PENDING, "The first {detail} were kept, so that the client can resume"),
    "partial discarded": StepKind("expired", OK, "The partial upload was discarded"),
    "partial expired": StepKind("expired", OK, "The partial upload expired"),
    "held": StepKind("scanned", PENDING, "Waiting for inspection by {detail}"),
    "accepted": StepKind("scanned", OK, "Inspection: {detail}"),
    "undecided": StepKind("scanned", RETRYING, "Inspection failed and will be retried: {detail}"),
    "rejected": StepKind("scanned", FAILED, "Inspection: {detail}"),
    "quarantined": StepKind("moved", FAILED, "Quarantined as {location}", ARRIVES),
    "dropped": StepKind("deleted", FAILED, "Never published: {detail}"),
    "refused": StepKind("refused", FAILED, "An operation by {who} was refused ({detail})"),
    "renamed pending": StepKind("renamed", OK, "Renamed from {source} to {location} by {who}"),
    "renamed": StepKind("renamed", OK, "Renamed from {source} to {location} by {who}", ARRIVES | LEAVES),
    "moved": StepKind("moved", OK, "Moved from {source} to {location} by {who}", ARRIVES | LEAVES),
    "directory": StepKind("moved", OK, "Moved to {location} when {who} renamed the directory {detail}"),
    "user renamed": StepKind("renamed", OK, "Now at {location}, because {who} renamed its user"),
    "archived": StepKind(
        "expired", OK, "Expired, and moved from {source} to the archive at {location}", ARRIVES | LEAVES
    ),
    "linked": StepKind("copied", OK, "Linked as {location} by {who}", ARRIVES),
    "copied": StepKind("copied", OK, "Copied to {location} by {who}", ARRIVES),
    "converted": StepKind("copied", OK, "Converted to {location} ({detail}) by {who}", ARRIVES),
    "unpacked": StepKind("copied", OK, "Unpacked to {location} ({detail}) by {who}", ARRIVES),
    "copied by client": StepKind("copied", OK, "Copied to {location} by {who}"),
    "replaced": StepKind("replaced", OK, "Replaced at {location} by {who}", LEAVES),
    "deleted": StepKind("deleted", OK, "Deleted from {location} by {who}", LEAVES),
    "recalled": StepKind("deleted", OK, "Removed from {location} by {who}{detail}", LEAVES),
    "redirected": StepKind("moved", OK, "Moved from {source} to {location} by {who}{detail}", ARRIVES | LEAVES),
    "hidden": StepKind("deleted", OK, "The retained version was hidden from users by {who}{detail}"),
    "erased": StepKind("deleted", OK, "Erased from {location} by {who}{detail}", LEAVES),
    "version erased": StepKind("deleted", OK, "The retained version was erased by {who}{detail}"),
    "sending deleted": StepKind("deleted", OK, "Deleted from {location} {detail}", LEAVES),
    "discarded": StepKind("deleted", FAILED, "Deleted from {location}, because {detail}", LEAVES),
    "tree removed": StepKind("deleted", OK, "Deleted from {location} when {who} removed the {detail}"),
    "expired": StepKind("expired", OK, "Expired, and deleted from {location}", LEAVES),
    "kept": StepKind("deleted", OK, "Retention keeps it as version {detail}, which can be restored"),
    "purged": StepKind("expired", OK, "The retained version {detail} was purged"),
    "restored": StepKind("restored", OK, "Restored to {location} by {who}", ARRIVES),
    "run": StepKind("requested", OK, "Rule {detail} was run on {location} by {who}"),
    "resent": StepKind("resent", OK, "Sent again through rule {detail} by {who}"),
    "forced": StepKind("resent", OK, "Sent again through rule {detail} by {who}, regardless of corrections"),
    "put back": StepKind("resent", OK, "Put back at {location} for another download by {who}", ARRIVES),
    "found": StepKind("copied", OK, "Already at {location}, so {who} has left that file as it is", ARRIVES),
    "sent": StepKind("shared", OK, "Sent by {who} to {detail}"),
    "shared": StepKind("shared", OK, "Shared by {who} through link {detail}"),
    "link changed": StepKind("shared", OK, "Link {detail}"),
    "action ok": StepKind("action", OK, "{detail}"),
    "action sent": StepKind("action", PENDING, "{detail}"),
    "action retrying": StepKind("action", RETRYING, "{detail}"),
    "action skipped": StepKind("action", SUPERSEDED, "{detail}"),
    "action failed": StepKind("action", FAILED, "{detail}"),
}
ARRIVALS = frozenset(what for what, kind in STEP_KINDS.items() if kind.effect & ARRIVES)
