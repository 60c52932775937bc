"""The messages that Raft replicas exchange, and their encoding.

A body is one msgpack array: [format, kind, term, fields...]. Every message carries its sender's term. The sender's
identity comes from its certificate, never from the message. Bodies come from the network, so `decode` accepts only what
`encode` produces, limits every size, and raises FrameError for anything else.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import repeat
from typing import Any

import msgpack

from raftmft.immutable import immutable
from raftmft.raft import configuration
from raftmft.wire.commands import MAX_COMMAND
from raftmft.wire.frames import FrameError, unpack

FORMAT = 1
MAX_PAYLOAD_BYTES = MAX_COMMAND
"""The limit for one encoded envelope. It is below half of MAX_BATCH_BYTES, so an entry always fits in one message."""
MAX_COMMAND_BYTES = MAX_PAYLOAD_BYTES + 9
"""An envelope with its kind and timestamp (stamped.py)."""
MAX_BATCH_BYTES = 1 << 20
"""The limit for the total size of the commands in one AppendEntries or ForwardedCommands."""
MAX_BATCH_COUNT = 8192
MAX_BODY_BYTES = 2 << 20
ROOT_BYTES = 32
_CONFIGURATION_KIND = configuration.KIND[0]
MAX_NUMBER = 1 << 53
"""The limit for terms, indexes and request ids. A correct cluster never reaches it."""
RANDOM_BITS = 48
"""The size of random numbers in messages, such as nonces and first round numbers. They stay far below MAX_NUMBER."""
_HEAD_ITEMS = 3
"""The format, the kind and the term."""
_MAX_ITEMS = 8
_PACKER = msgpack.Packer(use_bin_type=True)
"""Reused, because each new Packer allocates a large buffer. Only the event loop's thread encodes messages."""

LogEntry = tuple[bytes, int, int]
"""(command, index, term), as pysyncobj stores an entry."""


def within_bytes(entries: list[LogEntry], max_bytes: int) -> tuple[list[LogEntry], int]:
    """Returns the first entries whose commands fit in `max_bytes`, but at least one, and the size of those commands."""
    size_bytes = 0
    for count, (command, _, _) in enumerate(entries):
        grown = size_bytes + len(command)
        if grown > max_bytes and size_bytes:
            return entries[:count], size_bytes
        size_bytes = grown
    return entries, size_bytes


@dataclass(slots=True)
class AppendEntries:
    """The leader of `term` sends the entries that follow (prev_index, prev_term), and its commit index."""

    term: int
    commit_index: int
    prev_index: int
    prev_term: int
    entries: list[LogEntry]
    size_bytes: int = field(default=0, compare=False, repr=False)
    """The size of the commands. Only the sender sets it."""
    body: bytes = field(default=b"", compare=False, repr=False, init=False)
    """The encoding, which the sender keeps so that a message for several followers is encoded once."""


@dataclass(slots=True)
class AppendReply:
    """The reply to the AppendEntries with this `prev_index`. If `ok`, all entries below `next_index` match the leader's
    and are on the sender's disk. Otherwise, `next_index` is the index to try next. `clock_ms` is the sender's wall
    clock (clocks.py).
    """

    term: int
    ok: bool
    prev_index: int
    next_index: int
    clock_ms: int = field(default=0, compare=False)


@immutable
class RequestVote:
    """A candidate requests a vote and reports the end of its log. `handed_over` marks a leadership transfer."""

    term: int
    last_index: int
    last_term: int
    handed_over: bool = False


@immutable
class Vote:
    """Grants the sender's vote in `term`. It is sent only after the vote is on disk."""

    term: int


@immutable
class ForwardedCommands:
    """A follower's commands for the leader, as (request id, encoded envelope). Ids increase within one `boot`."""

    term: int
    boot: int
    commands: list[tuple[int, bytes]]


@immutable
class ForwardReply:
    """Where the leader appended forwarded commands, as (request id, index). Index 0 means that it refused one."""

    term: int
    placed: list[tuple[int, int]]


@immutable
class TimeoutNow:
    """The leader asks a follower that has its whole log to start an election immediately (Ongaro, 3.10)."""

    term: int


@immutable
class PreVote:
    """A member asks whether it would get a vote in a later term. This changes no state, not even the term."""

    term: int
    round: int
    last_index: int
    last_term: int


@immutable
class PreVoteReply:
    """The reply to the PreVote of that `round`."""

    term: int
    round: int
    granted: bool


@immutable
class SnapshotOffer:
    """The leader has compacted entries that the receiver needs, and offers its snapshot at (index, index_term).

    `root` is the snapshot's root hash (snapshots.py). The reply is an AppendReply whose prev_index is `index`.
    """

    term: int
    index: int
    index_term: int
    root: bytes


@immutable
class ReadIndexRequest:
    """Asks the leader which index the sender must apply before it reads. readindex.py explains this message and the
    next three.
    """

    term: int
    question: int


@immutable
class ReadIndexReply:
    """The index that must be applied before the read, or 0 if the sender of this reply is not the leader."""

    term: int
    question: int
    index: int


@immutable
class Confirm:
    """The leader asks whether `term` is still the receiver's current term."""

    term: int
    round: int


@immutable
class Confirmed:
    """Reports the term that the sender had when the Confirm of that `round` arrived."""

    term: int
    round: int


@immutable
class CommitIndexRequest:
    """A ReadIndexRequest whose sender has the term confirmed by a majority of the voters with this digest."""

    term: int
    question: int
    voters_digest: int


@immutable
class LeaseCall:
    """The leader begins a round of read leases. lease_grants.py explains this message and the next two, which are sent
    only while `reads.mode` is leased.
    """

    term: int
    round: int


@immutable
class LeaseRequest:
    """Confirms the term of a LeaseCall, and asks for a lease unless `nonce` is 0."""

    term: int
    round: int
    nonce: int


@immutable
class LeaseGrant:
    """Grants a lease that ends `duration_ms` after the request with this nonce. `index` is the commit index."""

    term: int
    nonce: int
    index: int
    duration_ms: int


LeaseMessage = LeaseCall | LeaseRequest | LeaseGrant
RaftMessage = (
    AppendEntries
    | AppendReply
    | RequestVote
    | Vote
    | ForwardedCommands
    | ForwardReply
    | TimeoutNow
    | PreVote
    | PreVoteReply
    | SnapshotOffer
    | ReadIndexRequest
    | ReadIndexReply
    | Confirm
    | Confirmed
    | CommitIndexRequest
    | LeaseMessage
)


def encode(message: RaftMessage) -> bytes:
    """Returns the encoded body of a message. The first of its fields is its kind, as listed in _DECODERS."""
    fields: list[object]
    if type(message) is AppendEntries:
        runs: list[list[int]] = []  # [term, number of consecutive entries with that term]
        for _, _, term in message.entries:
            if runs and runs[-1][0] == term:
                runs[-1][1] += 1
            else:
                runs.append([term, 1])
        fields = [
            1,
            message.term,
            message.commit_index,
            message.prev_index,
            message.prev_term,
            runs,
            [command for command, _, _ in message.entries],
        ]
    elif type(message) is AppendReply:
        fields = [2, message.term, message.ok, message.prev_index, message.next_index, message.clock_ms]
    elif type(message) is RequestVote:
        fields = [3, message.term, message.last_index, message.last_term, message.handed_over]
    elif type(message) is Vote:
        fields = [4, message.term]
    elif type(message) is ForwardedCommands:
        fields = [5, message.term, message.boot, message.commands]
    elif type(message) is SnapshotOffer:
        fields = [8, message.term, message.index, message.index_term, message.root]
    elif type(message) is TimeoutNow:
        fields = [7, message.term]
    elif type(message) is PreVote:
        fields = [9, message.term, message.round, message.last_index, message.last_term]
    elif type(message) is PreVoteReply:
        fields = [10, message.term, message.round, message.granted]
    elif type(message) is ReadIndexRequest:
        fields = [11, message.term, message.question]
    elif type(message) is ReadIndexReply:
        fields = [12, message.term, message.question, message.index]
    elif type(message) is Confirm:
        fields = [13, message.term, message.round]
    elif type(message) is Confirmed:
        fields = [14, message.term, message.round]
    elif type(message) is CommitIndexRequest:
        fields = [15, message.term, message.question, message.voters_digest]
    elif type(message) is LeaseCall:
        fields = [20, message.term, message.round]
    elif type(message) is LeaseRequest:
        fields = [21, message.term, message.round, message.nonce]
    elif type(message) is LeaseGrant:
        fields = [22, message.term, message.nonce, message.index, message.duration_ms]
    else:
        assert type(message) is ForwardReply
        fields = [6, message.term, message.placed]
    body: bytes = _PACKER.pack([FORMAT, *fields])
    return body


def decode(body: bytes) -> RaftMessage:
    """Decodes an untrusted body. Raises only FrameError."""
    if len(body) > MAX_BODY_BYTES:
        raise FrameError(f"a raft message of {len(body)} bytes is over the limit of {MAX_BODY_BYTES}")
    value = unpack(body)
    if type(value) is not list or not _HEAD_ITEMS <= (count := len(value)) <= _MAX_ITEMS:
        raise _invalid("not an array of 3 to 8")
    format_, kind, term, *fields = value
    if type(format_) is not int or format_ != FORMAT:
        raise _invalid("an unknown format")
    if type(kind) is not int or kind not in _DECODERS:
        raise _invalid("an unknown kind")
    if type(term) is not int or not 0 <= term < MAX_NUMBER:
        raise _invalid("a number out of range")
    arity, decoder = _DECODERS[kind]
    if count - _HEAD_ITEMS != arity:
        raise _invalid("a wrong number of fields")
    return decoder(term, *fields)


def _invalid(text: str) -> FrameError:
    return FrameError(f"a raft message has {text}")


def _number(value: object, least: int = 0) -> int:
    if type(value) is not int or not least <= value < MAX_NUMBER:
        raise _invalid("a number out of range")
    return value


def _check_numbers(*values: object) -> None:
    """Like `_number`, but in one call, for frequent messages. It cannot narrow types, so their numbers are Any."""
    for value in values:
        if type(value) is not int or not 0 <= value < MAX_NUMBER:
            raise _invalid("a number out of range")


def _append_entries(
    term: int, commit: Any, prev_index: Any, prev_term: Any, runs: object, commands: object
) -> RaftMessage:
    _check_numbers(commit, prev_index, prev_term)
    if not prev_index:
        raise _invalid("a number out of range")
    if prev_term > term:
        raise _invalid("an entry newer than its leader")
    if type(runs) is not list or type(commands) is not list or (total := len(commands)) > MAX_BATCH_COUNT:
        raise _invalid("too many entries")
    for command in commands:
        if type(command) is not bytes or not 0 < len(command) <= MAX_COMMAND_BYTES:
            raise _invalid("a command of the wrong type or size")
        if command[0] == _CONFIGURATION_KIND:
            configuration.decode(command)  # an invalid configuration must not enter the log
    entries: list[LogEntry] = []
    newest = prev_term
    start = 0
    for run in runs:
        if type(run) is not list or len(run) != 2:
            raise _invalid("a malformed run of terms")
        run_term, count = run
        _check_numbers(run_term, count)
        if not newest <= run_term <= term:
            raise _invalid("terms that decrease or exceed the leader's")
        if not 0 < count <= total - start:
            raise _invalid("an empty run of terms, or more terms than entries")
        first = prev_index + 1 + start
        entries += zip(commands[start : start + count], range(first, first + count), repeat(run_term), strict=False)
        newest = run_term
        start += count
    if start != total:
        raise _invalid("more entries than terms")
    return AppendEntries(term, commit, prev_index, prev_term, entries)


def _append_reply(term: int, ok: object, prev_index: Any, next_index: Any, clock_ms: Any) -> RaftMessage:
    if type(ok) is not bool:
        raise _invalid("a result that is not a boolean")
    _check_numbers(prev_index, next_index, clock_ms)
    if not prev_index or not next_index:
        raise _invalid("a number out of range")
    return AppendReply(term, ok, prev_index, next_index, clock_ms)


def _request_vote(term: int, last_index: object, last_term: object, handed_over: object) -> RaftMessage:
    last_term = _number(last_term)
    if last_term >= term:
        raise _invalid("a candidate whose log is newer than its term")
    if type(handed_over) is not bool:
        raise _invalid("a transfer flag that is not a boolean")
    return RequestVote(term, _number(last_index, least=1), last_term, handed_over)


def _pre_vote(term: int, round_: object, last_index: object, last_term: object) -> RaftMessage:
    last_term = _number(last_term)
    if last_term > term:
        raise _invalid("a log that is newer than its member's term")
    return PreVote(term, _number(round_), _number(last_index, least=1), last_term)


def _pre_vote_reply(term: int, round_: object, granted: object) -> RaftMessage:
    if type(granted) is not bool:
        raise _invalid("a vote that is not a boolean")
    return PreVoteReply(term, _number(round_), granted)


def _forward(term: int, boot: object, commands: object) -> RaftMessage:
    boot = _number(boot)
    if type(commands) is not list or not 0 < len(commands) <= MAX_BATCH_COUNT:
        raise _invalid("too many or no commands")
    pairs: list[tuple[int, bytes]] = []
    previous = -1
    for pair in commands:
        if type(pair) is not list or len(pair) != 2:
            raise _invalid("a malformed command")
        request, payload = pair
        previous = _number(request, least=previous + 1)
        if type(payload) is not bytes or not 0 < len(payload) <= MAX_PAYLOAD_BYTES:
            raise _invalid("a command of the wrong type or size")
        pairs.append((request, payload))
    return ForwardedCommands(term, boot, pairs)


def _forward_reply(term: int, placed: object) -> RaftMessage:
    if type(placed) is not list or not 0 < len(placed) <= MAX_BATCH_COUNT:
        raise _invalid("too many or no log positions")
    pairs: list[tuple[int, int]] = []
    for pair in placed:
        if type(pair) is not list or len(pair) != 2:
            raise _invalid("a malformed log position")
        request, index = pair
        pairs.append((_number(request), _number(index)))
    return ForwardReply(term, pairs)


def _snapshot_offer(term: int, index: object, index_term: object, root: object) -> RaftMessage:
    index_term = _number(index_term)
    if index_term > term:
        raise _invalid("a snapshot newer than its leader")
    if type(root) is not bytes or len(root) != ROOT_BYTES:
        raise _invalid("a malformed root")
    return SnapshotOffer(term, _number(index, least=1), index_term, root)


def _numbers(kind: Callable[..., RaftMessage]) -> Callable[..., RaftMessage]:
    """Returns a decoder for a message whose fields are all numbers."""

    def decoder(term: int, *values: object) -> RaftMessage:
        _check_numbers(*values)
        return kind(term, *values)

    return decoder


_DECODERS: dict[int, tuple[int, Callable[..., RaftMessage]]] = {
    1: (5, _append_entries),
    2: (4, _append_reply),
    3: (3, _request_vote),
    4: (0, Vote),
    5: (2, _forward),
    6: (1, _forward_reply),
    7: (0, TimeoutNow),
    8: (3, _snapshot_offer),
    9: (3, _pre_vote),
    10: (2, _pre_vote_reply),
    11: (1, _numbers(ReadIndexRequest)),
    12: (2, _numbers(ReadIndexReply)),
    13: (1, _numbers(Confirm)),
    14: (1, _numbers(Confirmed)),
    15: (2, _numbers(CommitIndexRequest)),
    20: (1, _numbers(LeaseCall)),
    21: (2, _numbers(LeaseRequest)),
    22: (3, _numbers(LeaseGrant)),
}
"""Maps each kind to the number of fields after the term and to its decoder. Kind numbers are never reused."""
