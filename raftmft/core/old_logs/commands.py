"""Commands that later ones have replaced. handlers.py names the successors."""

from __future__ import annotations

from raftmft.core.command import (
    AUTOMATION,
    BASELINE,
    RELEASE_0_5,
    SHARING,
    WEB_ACCESS,
    Command,
    Frees,
    Proof,
    TypedCommand,
    command,
)
from raftmft.core.manifest import Manifest
from raftmft.core.values import NoValue


@command(12, BASELINE)
class UserRemove(Command):
    """Removes a user, their home and its contents, and ends their sessions. Value: {"sessions": [ids]}."""

    name: str
    actor: str = ""


@command(31, BASELINE, Frees.ENDS_READS)
class ReadEnd(TypedCommand[NoValue]):
    """Records a batch of finished reads in the audit log. Each is (session, open, bytes_read, digest_ok)."""

    ends: tuple[tuple[int, int, int, bool], ...]


@command(36, BASELINE, Frees.NEVER)
class RecordOpens(TypedCommand[NoValue]):
    """Records opens for reading that `member` has already answered, because `audit.opens` is relaxed.

    Each item of `opens` is (number, session, user, address, file, version, path, size, digest, at), oldest first.
    `number` is the member's sequence number for such opens, and ensures that each is recorded only once. `at` is the
    Raft index of the state that was read. No open that is recorded later reads a state older than `reads_from`.
    """

    member: str
    opens: tuple[tuple[int, int, str, str, int, int, str, int, str, int], ...]
    reads_from: int


@command(123, SHARING)
class Guessed(Command):
    """Reports failed logins, as (address, user) pairs, to brute-force protection. Value: {}."""

    attempts: tuple[tuple[str, str], ...]


@command(132, AUTOMATION)
class EventStep(Command):
    """Reports the result of the action that was started in the event's `turn`. Value: {}.

    After an `error`, the action is retried in `delay_ms`, or the event fails if that is 0. The command is rejected as
    STALE_COMMAND if the turn is over.
    """

    event: int
    turn: int
    error: str = ""
    delay_ms: int = 0


@command(133, AUTOMATION)
class EventFile(Command):
    """Performs an action on the event's file, and completes the step, in one log entry.

    `verb` is copy, move, rename or delete, or "write" to publish `content`. Value: {"again": True} if only a missing
    directory of `target` was created, in which case the command must be proposed again; otherwise {}.
    """

    event: int
    turn: int
    verb: str
    target: str = ""
    overwrite: bool = False
    content: Manifest | None = None
    digest: str = ""
    placement: int = 0


@command(151, AUTOMATION, Frees.NEVER)
class RetentionTick(Command):
    """Advances the retention clock and finds the trees in which work is due.

    Value: {"due": [up to `most` trees that need a RetentionStep], "wait_ms": the time until one may need it}. From
    feature level 7, the value also has "full": [trees whose kept content exceeds their limit], if there are any.
    """

    most: int = 100


@command(306, WEB_ACCESS, Frees.NEVER)
class ShareLinkCodeIssue(Command):
    """Stores the hash of a code that `member` is about to send to one of the link's addresses. Value: {}."""

    link: int
    member: str
    address: str
    email: str
    code_hash: str


@command(1090, RELEASE_0_5, Frees.RARELY)
class As2Verdict(Command):
    """Sets an outgoing message with this `mic` to CONFIRMED, SENT or FAILED. A delivery is never undone. Value: the
    message's `state`.
    """

    message: int
    mic: str
    state: str
    detail: str = ""
    mdn: Proof | None = None
