"""The encoding of a command in the log: a kind, the leader's timestamp, and the envelope.

    entry = kind(u8) stamp in ms(u64, big-endian) envelope

Kind 1, without further fields, is a leader's no-op. Kind 2 is a configuration (configuration.py).
"""

from __future__ import annotations

import struct
from collections.abc import Sequence

from raftmft.core.commands import Envelope
from raftmft.core.machine.state_machine import Entry
from raftmft.raft import configuration
from raftmft.raft.messages import LogEntry
from raftmft.wire.commands import decode_envelope, encode_envelope
from raftmft.wire.frames import FrameError

NO_OP = b"\x01"
_HEAD = struct.Struct(">BQ")


def head(stamp_ms: int) -> bytes:
    """Returns the bytes that precede an envelope with this timestamp."""
    return _HEAD.pack(0, max(0, stamp_ms))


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
    if kind != 0:
        raise FrameError("unknown kind of entry")
    return int(stamp_ms)


def envelope_of(command: bytes) -> Envelope:
    """Returns the envelope of an entry. Raises FrameError if it is invalid."""
    return decode_envelope(command[_HEAD.size :])


def decoded(log: Sequence[LogEntry]) -> list[Entry]:
    """Returns the entries for the state machine, decoded. Invalid ones are skipped, as they are on every member."""
    entries = []
    for command, index, _ in log:
        if is_for_machine(command):
            try:
                entries.append(Entry(index, stamp_of(command), envelope_of(command)))
            except FrameError:
                continue
    return entries
