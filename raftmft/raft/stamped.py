"""The encoding of a command in the log: a kind, the leader's timestamp, and the envelope.

    entry = kind(u8) stamp in ms(u64, big-endian) envelope

That is kind 0. Kind 1, without further fields, is a leader's no-op. Kind 2 is a configuration (configuration.py).
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Sequence

import msgpack

from raftmft.core.commands import FILE_COMMANDS, Command, Envelope
from raftmft.core.identity.commands import SESSION_COMMANDS
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.core.rules.actions.commands import EventAction, EventEntry, EventEntryInline, EventFileAttempt, EventResult
from raftmft.core.rules.commands import EventAttempt, EventProgress
from raftmft.raft import configuration
from raftmft.raft.messages import LogEntry
from raftmft.wire.commands import VERSION, decode_envelope, encode_envelope
from raftmft.wire.frames import FrameError

NO_OP = b"\x01"
_ENVELOPE_KIND = 0
_HEAD = struct.Struct(">BQ")


def prefixes(kinds: Iterable[type[Command]]) -> tuple[bytes, ...]:
    """Returns the bytes with which the envelopes of these commands begin: an array of five, the format and the kind."""
    return tuple(sorted(b"\x95" + msgpack.packb(VERSION) + msgpack.packb(kind.wire_number) for kind in kinds))


ROUTINE = prefixes(FILE_COMMANDS | SESSION_COMMANDS)
RULE_STEPS = prefixes(
    [EventAction, EventAttempt, EventEntry, EventEntryInline, EventFileAttempt, EventProgress, EventResult]
)
"""These are frequent but not routine, because the next event in an order may belong to another member."""


def is_routine(command: bytes) -> bool:
    """Whether the entry is client traffic, which a member may receive and apply late unless it waits for it."""
    return command[0] == _ENVELOPE_KIND and command.startswith(ROUTINE, _HEAD.size)


def is_among(command: bytes, kinds: tuple[bytes, ...]) -> bool:
    """Whether the entry is one of the commands with these `prefixes`."""
    return command[0] == _ENVELOPE_KIND and command.startswith(kinds, _HEAD.size)


def head(stamp_ms: int) -> bytes:
    """Returns the bytes that precede an envelope with this timestamp."""
    return _HEAD.pack(_ENVELOPE_KIND, max(0, stamp_ms))


def command_of(envelope: Envelope, stamp_ms: int) -> bytes:
    """Returns the complete log command. Raises FrameError if the envelope cannot be encoded."""
    return head(stamp_ms) + encode_envelope(envelope)


def is_for_machine(command: bytes) -> bool:
    """Whether the entry is passed to the state machine. Raft's own no-ops and configurations are not."""
    return command != NO_OP and command[:1] != configuration.KIND


def stamp_of(command: bytes) -> int:
    """Returns the timestamp of an entry for the state machine. Raises FrameError for any other entry."""
    if len(command) < _HEAD.size:
        raise FrameError("an entry is truncated")
    kind, stamp_ms = _HEAD.unpack_from(command)
    if kind != _ENVELOPE_KIND:
        raise FrameError("unknown kind of entry")
    return int(stamp_ms)


def envelope_of(command: bytes) -> Envelope:
    """Returns the envelope of an entry. Raises FrameError if it is invalid."""
    return decode_envelope(command[_HEAD.size :])


def has_payload(command: bytes, payload: bytes) -> bool:
    """Whether the entry consists of a timestamp and this encoded envelope."""
    return command[_HEAD.size :] == payload


def decoded(log: Sequence[LogEntry]) -> list[CommittedEntry]:
    """Returns the entries for the state machine, decoded. Invalid ones are skipped, as they are on every member."""
    entries = []
    for command, index, _ in log:
        if is_for_machine(command):
            try:
                entries.append(CommittedEntry(index, stamp_of(command), envelope_of(command)))
            except FrameError:
                continue
    return entries
