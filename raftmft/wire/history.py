"""What members tell each other about their history when they open a control link. The module does no I/O.

After the Hello and the Welcome, each side sends a HistoryAccount, and then its HistoryVerdict on the other's
(raft/history.py). Each is a msgpack array, to which later versions may append fields. Decoders raise FrameError.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Any, NamedTuple

from raftmft.core.members.timeline import MARK
from raftmft.wire.frames import FrameError

MAX_RUNS = 64
MAX_SAMPLES = 8
ID_BYTES = 8


class LogPosition(NamedTuple):
    """A term and a log index."""

    term: int
    entry: int


class Run(NamedTuple):
    """One start of a member's node, with the term and the last entry that it found on its disk.

    `origin` is the id of the first recorded run, from which `number` counts.
    """

    origin: bytes
    number: int
    id: bytes
    term: int
    entry: int


class EntrySample(NamedTuple):
    """The index and term of a log entry, and a digest of its content."""

    entry: int
    term: int
    digest: bytes


class HistoryAccount(NamedTuple):
    """A member's description of its own history.

    `nonce` identifies this greeting, and `runs` ends with the current run. The log has the entries after `base` up to
    `last`. `timeline` (core/members/timeline.py) is that of the state at `applied`.
    """

    nonce: bytes
    is_reverted: bool
    term: int
    base: int
    commit: int
    last: int
    applied: int
    timeline: bytes
    runs: tuple[Run, ...]
    samples: tuple[EntrySample, ...]


class Finding(IntEnum):
    """What a member concludes from another's account. If the two sides differ, the greater value applies."""

    CONSISTENT = 0
    MISMATCH = 1
    """Entries with the same index and term differ, but are not known to be committed on both sides."""
    REVERTED = 2
    UNDECIDED = 3
    FORKED = 4
    CLONE = 5


class HistoryVerdict(NamedTuple):
    """A finding, and whether the sender has a quorum that does not depend on the receiver."""

    finding: Finding
    can_readmit: bool


def decode_position(value: object) -> LogPosition:
    """Decodes a LogPosition."""
    return LogPosition(*_typed(value, int, int))


def decode_run(value: object) -> Run:
    """Decodes a Run."""
    run = Run(*_typed(value, bytes, int, bytes, int, int))
    if not len(run.origin) == len(run.id) == ID_BYTES:
        raise FrameError("a malformed run id")
    return run


def decode_account(value: object) -> HistoryAccount:
    """Decodes a HistoryAccount."""
    raw = HistoryAccount(*_typed(value, bytes, bool, int, int, int, int, int, bytes, list, list))
    if not 0 < len(raw.runs) <= MAX_RUNS or len(raw.samples) > MAX_SAMPLES or len(raw.timeline) % MARK.size:
        raise FrameError("a history of the wrong length")
    return raw._replace(
        runs=tuple(map(decode_run, raw.runs)),
        samples=tuple(EntrySample(*_typed(sample, int, int, bytes)) for sample in raw.samples),
    )


def decode_verdict(value: object) -> HistoryVerdict:
    """Decodes a HistoryVerdict. A finding of a later version refuses the link without any other consequence."""
    finding, can_readmit = _typed(value, int, bool)
    return HistoryVerdict(Finding(finding) if finding <= max(Finding) else Finding.UNDECIDED, can_readmit)


def _typed(value: object, *types: type) -> list[Any]:
    if type(value) is not list or tuple(map(type, value[: len(types)])) != types:
        raise FrameError("a malformed history")
    known = value[: len(types)]
    if any(type(item) is int and item < 0 for item in known):
        raise FrameError("a history with a negative number")
    return known
