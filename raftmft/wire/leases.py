"""The bandwidth messages between workers and the leader (coordination/bandwidth.py). A worker's node relays them.

- WANT, from a worker: what its channels request, which replaces its previous request, and what they return unused.
- LEASE, to a worker: what its channels are granted.

Neither is acknowledged, and either may be lost.
"""

from __future__ import annotations

from typing import NamedTuple

import msgpack

from raftmft.wire.frames import FrameError, unpack

WANT = "rate.want"
LEASE = "rate.lease"
UP, DOWN = DIRECTIONS = 0, 1
MAX_AMOUNTS = 4096
"""The limit for each list in a note. Even with the longest names, both lists fit in one frame of a worker's link."""


class Amount(NamedTuple):
    """A number of bytes for one channel, which is identified by its number within the worker."""

    channel: int
    user: str
    direction: int
    size: int


class Note(NamedTuple):
    """A WANT or a LEASE. `asked_s` is the time of the request on the worker's clock. Only that worker interprets it."""

    worker: str
    asked_s: float
    amounts: list[Amount]
    unused: list[Amount]


def encode(note: Note) -> bytes:
    """Returns the body of a message between members."""
    return bytes(msgpack.packb(note))


def decode(body: bytes) -> Note:
    """Returns the note in a message between members. Raises FrameError."""
    match unpack(body):
        case [str(worker), float(asked_s), list(amounts), list(unused)]:
            if max(len(amounts), len(unused)) <= MAX_AMOUNTS:
                return checked(Note(worker, asked_s, [*map(_amount, amounts)], [*map(_amount, unused)]))
    raise FrameError("a note of bandwidth of no known shape")


def checked(note: Note) -> Note:
    """Returns a note that has arrived. Raises FrameError if it is too long or an amount is out of range."""
    if max(len(note.amounts), len(note.unused)) > MAX_AMOUNTS:
        raise FrameError("a note of bandwidth has too many amounts")
    if any(amount.direction not in DIRECTIONS or amount.size < 0 for amount in note.amounts + note.unused):
        raise FrameError("an amount of bandwidth is out of range")
    return note


def _amount(value: object) -> Amount:
    match value:
        case [int(channel), str(user), int(direction), int(size)]:
            return Amount(channel, user, direction, size)
    raise FrameError("an amount of bandwidth of no known shape")
