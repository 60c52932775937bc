"""The kinds of audit records, and the structured texts in their fields.

A record has a fixed set of fields, which are hashed. The kinds below therefore put further details into `target` and
`outcome`. Each format is defined here once, for the handler that writes it and for the readers that parse it. The texts
are part of the hash chain, so they must not change.

| Kind               | `user`      | `path`               | `target`             | `outcome`                 |
|--------------------|-------------|----------------------|----------------------|---------------------------|
| `upload_failed`    | the user    | as the user sees it  | /:FOLDER/path, if so | a `Failure`               |
| `download_failed`  | the user    | as the user sees it  | /:FOLDER/path, if so | a `Failure`               |
| `operation_failed` | the user    | as the user sees it  | /:FOLDER/path, if so | a `Failure`               |
| `client`           | the user    |                      | the client software  | ok                        |
| `action`           | rule:NAME   | the file's location  | an `ActionStep`      | an `ActionResult`         |
| `expectation`      | its sender  | the file, if any     | the name             | "missed: ...", and others |
| `locations`        | the user    | the source location  | the target location  | ok                        |
| `protocol`         | the user    |                      | the protocol         | ok                        |
| `pull`             | the user    | as the user sees it  | a `PullOrigin`       | ok, held or refused       |
| `import`           | the admin   | the entry's location | a link's target      | "file created" and others |

A *location* is a path that does not depend on a user's view: /USER/path or /:FOLDER/path. The record of a client's
rename or link has two paths as the user sees them. If either is in a shared folder, `locations` precedes it.
"""

from __future__ import annotations

import re
from typing import NamedTuple

UPLOAD_FAILED = "upload_failed"
DOWNLOAD_FAILED = "download_failed"
OPERATION_FAILED = "operation_failed"
CLIENT = "client"
ACTION = "action"
EXPECTATION = "expectation"
LOCATIONS = "locations"
PROTOCOL = "protocol"
"""Follows a login through another protocol than SSH; see protocols.py."""
SHARE_LINK = "share_link"
"""The creation, use or end of a share link; see links/records.py."""
PULL = "pull"
"""Says where a pull job has fetched a file. It follows the record of the publication or inspection in its entry."""
IMPORT = "import"
"""An entry that an administrator has imported. It is no transfer, and no rule or expectation sees it."""
AS2 = "as2"
"""A change of an AS2 message; see as2/messages.py."""
PUSH = "push"
"""From level 16, follows the `action` record of a push to a connection. It names no sender or rule, for receipts."""
FAILURE_KINDS = (UPLOAD_FAILED, DOWNLOAD_FAILED, OPERATION_FAILED)
KINDS = (
    "login",
    "login_refused",
    "logout",
    "open",
    "read_end",
    "publish",
    "partial",
    "rename",
    "remove",
    "mkdir",
    "rmdir",
    "setstat",
    "symlink",
    "link",
    "copy",
    "session_expired",
    "session_killed",
    "inspect",
    "retention",
    "admin",
    *FAILURE_KINDS,
    CLIENT,
    ACTION,
    EXPECTATION,
    LOCATIONS,
    PROTOCOL,
    SHARE_LINK,
    PULL,
    IMPORT,
    AS2,
    PUSH,
)

ENDED_BY_SERVER = "ended by server"
"""The reason for a transfer whose session the server has ended. The log has it from feature level 16."""
REASONS = (
    "name not allowed",
    "too large",
    "quota",
    "permission",
    "scan result",
    "retention",
    "not found",
    "exists",
    "conflict",
    "limit",
    "no space",
    "unavailable",
    "connection lost",
    ENDED_BY_SERVER,
    "invalid",
    "error",
)
SUCCEEDED = "ok"
RETRYING = "retrying"
GAVE_UP = "failed"
ON_FAILURE = "failure action "
"""Precedes the name of a failure action in its records."""
SKIPPED = "skipped"
"""From feature level 14, the state of an action that was not performed because its file was superseded."""
SENT = "sent"
"""From feature level 14, the state of an action that has sent its file, and waits for a confirmation."""
DROPPED = "dropped"
"""If an event is dropped, its last `action` record has the state GAVE_UP and an answer that begins with this word."""
WITHDRAWN = "withdrawn"
"""The state in an `EventChange` of a provisional event that was deleted, because its upload was not finished."""
HAS_CONFIRMED = " has confirmed that it was delivered"
"""Ends the reason of an `EventChange` if an administrator has said that the event's connections have the file."""
FILE_ADDED = "file added"
FILE_REMOVED = "file removed"
BATCH_CLOSED = "closed"
BATCH_DONE = "done"
SENT_BY = "; sent by "
"""Precedes the senders in the record of a closed batch, unless there is only the user of its event."""
ALREADY_THERE = "ok: the target already has this content"
"""The outcome of a `copy` record for which a resend has written nothing."""

# What a `Recall` has done. HIDDEN and ERASED_VERSION concern a former version or a trash entry.
REMOVED = "removed"
MOVED = "moved"
HIDDEN = "hidden"
ERASED = "erased"
ERASED_VERSION = "version erased"

# The following texts are parts of stored records, which readers of the log recognize. They cannot be reworded.
# The outcomes of `open`, or how they begin.
TO_WRITE = "ok, to write"
FOR_CHECKSUM = "ok, for a checksum"
AS_OF_INDEX = "ok, as of index "
# How the outcomes of `remove` begin.
NO_EFFECT = "no effect"
FINAL_RENAME_REFUSED = "its final rename was refused"
# How the outcomes of `retention` begin.
REFUSED_COMMAND = "refused "
RESTORED = "restored"
REMOVED_BY_RESTORE = "removed by a restore"
KEPT_VERSION = "kept version "
PURGED_VERSION = "purged version "
# How the outcomes of `inspect` begin.
HELD_AS = "held as "
STILL_HELD = "still held: "
ACCEPTED = "accepted"
RELEASED = "released"
REFUSED_BY = "refused by "
QUARANTINED_BY = "quarantined by "
NOT_INSPECTED_BY = "not inspected by "
DROPPED_BY = "dropped by "
# The outcomes of `inspect` for what a client does to its pending file.
WHILE_HELD = " while held"
RENAMED_WHILE_HELD = f"renamed{WHILE_HELD}"
REMOVED_WHILE_HELD = f"removed{WHILE_HELD}"
ATTRIBUTES_SET_WHILE_HELD = f"attributes set{WHILE_HELD}"
# How the targets of `admin` begin.
FEATURE_LEVEL = "feature level "
CONFIG_SET = "config set "
USER_ADD = "user add "
RULE_RUN = "rule run "

_RECALL = re.compile(r"(removed|moved|hidden|erased|version erased) by an administrator(?:: (.*))?", re.DOTALL)
_BATCH = re.compile(r"batch (\d+), index (\d+): (.*)")
_EVENT_CHANGE = re.compile(r"event (\d+), index (\d+): (\w+)(?:; connections: (.*))?")
_FAILURE = re.compile(r"(?P<reason>[a-z ]+?)(?: \((?P<count>\d+) times\))?(?:: (?P<detail>.*))?", re.DOTALL)
_STEP = re.compile(r"event (\d+) of index (\d+), step (\d+) of (\d+), attempt (\d+): (.*)", re.DOTALL)
_UNPACKED = re.compile(r"ok: unpacked by event (\d+) of index (\d+)")
_RESENT = re.compile(r"transfer resend ([\d.]+)(?: --rule (\S+))?( --force)?: the file of record (\d+)")
_RENAMED = re.compile(r"user rename ([^:]+): to ([^:]+)")
_ORIGIN = re.compile(r"job ([^ ,]+), connection ([^ :]+): (.*)", re.DOTALL)
SENDING_REMOVED = "removed with the"
"""Begins the outcome of a `retention` record for a file whose sending is deleted without having expired."""


def with_target(operation: str, target: str) -> str:
    """Returns how the detail of an `operation_failed` record begins if the operation has a second path."""
    return f"{operation} to {target}"


class Failure(NamedTuple):
    """Why an operation failed. `reason` is one of REASONS, and `times` counts the failures that share the record."""

    reason: str
    detail: str = ""
    times: int = 1

    @property
    def text(self) -> str:
        """The record's outcome, such as "quota (3 times): the quota of 800 KiB is used up"."""
        return self.reason + (f" ({self.times} times)" if self.times > 1 else "") + (self.detail and f": {self.detail}")

    @classmethod
    def parse(cls, outcome: str) -> Failure:
        """Reverses `text`. An outcome in another format becomes the detail of the reason "error"."""
        if (match := _FAILURE.fullmatch(outcome)) is None:
            return cls("error", outcome)
        return cls(match["reason"], match["detail"] or "", int(match["count"] or 1))


class ActionStep(NamedTuple):
    """One attempt at one action of an event. `cause` is the Raft index of the operation that caused the event.

    `step` and `attempt` count from 1. `action` is the kind of the action and its destination, without secrets. If the
    action changes a file, its record follows the `copy`, `rename` or `remove` record in the same Raft entry.
    """

    event: int
    cause: int
    step: int
    steps: int
    attempt: int
    action: str

    @property
    def text(self) -> str:
        """The record's target."""
        return (
            f"event {self.event} of index {self.cause}, step {self.step} of {self.steps}, "
            f"attempt {self.attempt}: {self.action}"
        )

    @staticmethod
    def entry_text(number: int, entries: int) -> str:
        """Returns the end of `action` for an attempt at one file of an archive."""
        return f" (file {number} of {entries})"

    @property
    def is_last(self) -> bool:
        """Whether neither another step nor another file of the same archive follows."""
        return self.step >= self.steps and self.is_last_file

    @property
    def is_last_file(self) -> bool:
        """Whether no other file of the same archive follows in this step."""
        entry = re.search(r" \(file (\d+) of (\d+)\)$", self.action)
        return entry is None or entry[1] == entry[2]

    @classmethod
    def parse(cls, target: str) -> ActionStep | None:
        """Reverses `text`. Returns None for a target in another format."""
        if (match := _STEP.fullmatch(target)) is None:
            return None
        event, cause, step, steps, attempt = map(int, match.groups()[:5])
        return cls(event, cause, step, steps, attempt, match[6])


class BatchChange(NamedTuple):
    """The target of an `action` record that says what has happened to a batch, or to its file from index `cause`."""

    event: int
    cause: int
    change: str

    @property
    def text(self) -> str:
        """The record's target."""
        return f"batch {self.event}, index {self.cause}: {self.change}"

    @classmethod
    def parse(cls, target: str) -> BatchChange | None:
        """Reverses `text`. Returns None for a target in another format."""
        return cls(int(match[1]), int(match[2]), match[3]) if (match := _BATCH.fullmatch(target)) else None


class EventChange(NamedTuple):
    """From feature level 16, the target of an `action` record that gives an event a state without an attempt.

    `state` is waiting, held, unknown, failed, done or WITHDRAWN. `connections` has one for each push that is still
    due. No name contains a colon. The record's outcome is an `ActionResult` whose answer is the reason, if any.
    """

    event: int
    cause: int
    state: str
    connections: tuple[str, ...] = ()

    @property
    def text(self) -> str:
        """The record's target."""
        text = f"event {self.event}, index {self.cause}: {self.state}"
        return f"{text}; connections: {': '.join(self.connections)}" if self.connections else text

    @classmethod
    def parse(cls, target: str) -> EventChange | None:
        """Reverses `text`. Returns None for a target in another format."""
        if (match := _EVENT_CHANGE.fullmatch(target)) is None:
            return None
        return cls(int(match[1]), int(match[2]), match[3], tuple(match[4].split(": ")) if match[4] else ())


class Unpacked(NamedTuple):
    """Marks a `copy` record whose target is an entry of the archive at its path. The fields are as in ActionStep."""

    event: int
    cause: int

    @property
    def text(self) -> str:
        """The record's outcome."""
        return f"ok: unpacked by event {self.event} of index {self.cause}"

    @classmethod
    def parse(cls, outcome: str) -> Unpacked | None:
        """Reverses `text`. Returns None for an outcome in another format."""
        return cls(int(match[1]), int(match[2])) if (match := _UNPACKED.fullmatch(outcome)) else None


class ActionResult(NamedTuple):
    """How an attempt ended: SUCCEEDED, RETRYING, GAVE_UP, SKIPPED or SENT, and the receiver's answer or the error."""

    state: str
    answer: str = ""

    @property
    def text(self) -> str:
        """The record's outcome, such as "retrying: HTTP 503 Service Unavailable"."""
        return self.state + (self.answer and f": {self.answer}")

    @classmethod
    def parse(cls, outcome: str) -> ActionResult:
        """Reverses `text`."""
        state, _, answer = outcome.partition(": ")
        return cls(state, answer)


class Resent(NamedTuple):
    """The `admin` record of one resent file.

    `key` is the number of its upload's first record. A download has no rule.
    """

    transfer: str
    rule: str
    is_forced: bool
    key: int

    @property
    def text(self) -> str:
        """The record's target."""
        options = (self.rule and f" --rule {self.rule}") + " --force" * self.is_forced
        return f"transfer resend {self.transfer}{options}: the file of record {self.key}"

    @classmethod
    def parse(cls, target: str) -> Resent | None:
        """Reverses `text`. Returns None for a target in another format."""
        match = _RESENT.fullmatch(target)
        return cls(match[1], match[2] or "", bool(match[3]), int(match[4])) if match else None


class UserRenamed(NamedTuple):
    """The `admin` record of a user's rename. A name may contain spaces, but no colon."""

    old: str
    new: str

    @property
    def text(self) -> str:
        """The record's target."""
        return f"user rename {self.old}: to {self.new}"

    @classmethod
    def parse(cls, target: str) -> UserRenamed | None:
        """Reverses `text`. Returns None for a target in another format."""
        return cls(match[1], match[2]) if (match := _RENAMED.fullmatch(target)) else None


class Recall(NamedTuple):
    """The `retention` record of `file remove`, `file move` or `file erase`. That of a directory has no size."""

    what: str
    reason: str

    @property
    def text(self) -> str:
        """The record's outcome."""
        return f"{self.what} by an administrator" + (self.reason and f": {self.reason}")

    @classmethod
    def parse(cls, outcome: str) -> Recall | None:
        """Reverses `text`. Returns None for an outcome in another format."""
        return cls(match[1], match[2] or "") if (match := _RECALL.fullmatch(outcome)) else None


class PullOrigin(NamedTuple):
    """Where a pulled file came from. `path` is its remote path, as text."""

    job: str
    connection: str
    path: str

    @property
    def text(self) -> str:
        """The record's target."""
        return f"job {self.job}, connection {self.connection}: {self.path}"

    @classmethod
    def parse(cls, target: str) -> PullOrigin | None:
        """Reverses `text`. Returns None for a target in another format."""
        return None if (match := _ORIGIN.fullmatch(target)) is None else cls(*match.groups())
