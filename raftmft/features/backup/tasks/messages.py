"""The messages between a node and its backup process.

Each is a 32-bit length and a msgpack array. The node first sends the process's setup, as a map. After that, both sides
make requests and answer the other side's:

    node to process    [CALL, call, "module:function", arguments, is_background]
    process to node    [ASK, question, call, name, values]      `call` is 0 for a question that belongs to no call
    both               [RESULT, call or question, value]
    both               [ERROR, call or question, line]          0 ends all calls, because the process is exiting
"""

from __future__ import annotations

import struct
from typing import Any

import msgpack

CALL, ASK, RESULT, ERROR = range(4)
RESOLVE = "resolve"
"""The question for the addresses that may be dialed for a host and port."""
LENGTH = struct.Struct(">I")
MAX_MESSAGE_BYTES = 64 << 20


def encode(message: Any) -> bytes:
    """Returns a message with its length. Text may contain the surrogates of undecodable file names."""
    body = msgpack.packb(message, unicode_errors="surrogateescape")
    return LENGTH.pack(len(body)) + body


def decode(body: bytes | bytearray) -> Any:
    """Decodes a message without its length."""
    return msgpack.unpackb(body, unicode_errors="surrogateescape")
