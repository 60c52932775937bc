"""What workers and the leader tell each other of bandwidth (coordination/bandwidth.py). A worker's node passes it on.

WANT, of a worker: all that its channels want, in place of what it said before, and what they give back.
LEASE, to a worker: what they get.
LIMITED, of a node to its worker: {"sessions": [[session, user, direction], ...]}, all that have a limit.

Nothing is answered, and any WANT or LEASE may be lost.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import msgpack

from raftmft.wire.frames import FrameError, unpack

WANT, LEASE, LIMITED = "rate.want", "rate.lease", "rate.limited"
UP, DOWN = DIRECTIONS = 0, 1
MAX_AMOUNTS = 4096
"""In each list of a note: with the longest names both fit into a frame of a worker's link."""


class Amount(NamedTuple):
    """Bytes of a channel, by its worker's number for it."""

    channel: int
    user: str
    direction: int
    size: int


class Note(NamedTuple):
    """A WANT or a LEASE. `asked_s` is when it was wanted, by the clock of the worker, which alone reads it."""

    worker: str
    asked_s: float
    amounts: list[Amount]
    unused: list[Amount]


def encode(note: Note) -> bytes:
    """The body of a message between members; on a worker's link it is the argument "note"."""
    return bytes(msgpack.packb(note))


def decode(body: bytes) -> Note:
    """The inverse; FrameError."""
    match unpack(body):
        case [str(worker), float(asked_s), list(amounts), list(unused)]:
            if max(len(amounts), len(unused)) <= MAX_AMOUNTS:
                return Note(worker, asked_s, [*map(_amount, amounts)], [*map(_amount, unused)])
    raise FrameError("a note of bandwidth of no known shape")


def _amount(value: Any) -> Amount:
    match value:
        case [int(channel), str(user), int(direction), int(size)] if direction in DIRECTIONS and size >= 0:
            return Amount(channel, user, direction, size)
    raise FrameError("an amount of bandwidth of no known shape")
