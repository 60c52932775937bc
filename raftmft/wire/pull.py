"""The frames that the fetch process of a pull job exchanges with a worker.

Both run the same version on one host. A frame is a kind, a 32-bit length and a body, which is file content for
DATA and otherwise msgpack. One file passes to the worker as follows:

    process to worker    OFFER                        an Offer
    worker to process    READY                        the offset from which it needs the content
    process to worker    DATA, ...
    process to worker    PUBLISH, SUSPEND, DISCARD    the content is complete and unchanged, is cut off, is wrong,
                         or WITHDRAW                  or was stored earlier
    worker to process    RESULT                       a Result

READY says that the user's rights and limits allow the file. The process opens the remote file only then.

The worker sends exactly one RESULT for each offer. If it fails, it sends that early, in place of READY or while content
still arrives. In the second case, it ignores the content up to the frame that ends it.

FILES has the offers and the content of several small files, which the node has admitted. The worker stores them in
order, and its one RESULT is that of the first failure.
"""

from __future__ import annotations

import struct
from enum import IntEnum
from typing import Any, NamedTuple

import msgpack

HEAD = struct.Struct(">BI")
MAX_DATA_BYTES = 256 << 10
MAX_BODY_BYTES = 16 << 20


class PullFrameKind(IntEnum):
    """The kinds of frames."""

    OFFER = 1
    READY = 2
    DATA = 3
    PUBLISH = 4
    SUSPEND = 5
    DISCARD = 6
    RESULT = 7
    WITHDRAW = 8
    FILES = 9


class Offer(NamedTuple):
    """The resumable upload of a remote file. `path` is in the user's view; the state machine may number its name.

    `size` is the listed size. The content may be shorter or longer.
    """

    key: bytes
    path: bytes
    size: int
    overwrite: bool
    metadata: str


class Result(NamedTuple):
    """How an offer has ended. `reason` is "" for success, and otherwise one of REASONS in core/audit/kinds.py."""

    reason: str = ""
    text: str = ""


def encode(kind: PullFrameKind, value: object = None) -> bytes:
    """Returns a frame other than DATA."""
    body = msgpack.packb(value, unicode_errors="replace")
    return HEAD.pack(kind, len(body)) + bytes(body)


def decode(body: bytes | bytearray) -> Any:
    """Returns the value in the body of a frame other than DATA. Raises ValueError."""
    return msgpack.unpackb(body)


def head_of(head: bytes | bytearray) -> tuple[PullFrameKind, int]:
    """Returns the kind and the length of the body. Raises ValueError."""
    kind, length = HEAD.unpack(head)
    if length > MAX_BODY_BYTES:
        raise ValueError(f"a frame has {length} bytes")
    return PullFrameKind(kind), length
