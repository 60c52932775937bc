"""The file `surplus.mark`, which records the surplus copies that are still to be found or deleted (surplus.py)."""

from __future__ import annotations

import logging
import struct
from pathlib import Path
from typing import NamedTuple
from zlib import crc32

from raftmft.cluster.certificates import write_file
from raftmft.core.manifest import split_ids
from raftmft.logs.lines import fields

log = logging.getLogger(__name__)

MAGIC = b"RMFTSRPL\0\1"
_HEAD = struct.Struct(">10sq?B33p")
"""MAGIC and the first four fields of the mark. The waiting ids and a CRC-32 follow."""
_CRC_BYTES = 4


class SurplusMark(NamedTuple):
    """`walks` is the number of walks over the stored chunks that are due under the placement `epoch` and the scope of
    deduplication. The first of them has reached the id `after`. `waiting` has the strays that await confirmation.
    """

    epoch: int = -1
    shares: bool = False
    walks: int = 0
    after: bytes = b""
    waiting: frozenset[bytes] = frozenset()


def read_mark(path: Path) -> SurplusMark:
    """Returns the saved mark. If there is no intact one, the result matches no placement, which causes a walk."""
    try:
        data = path.read_bytes()
    except FileNotFoundError:
        return SurplusMark()
    except OSError:
        data = b""
    body = data[:-_CRC_BYTES]
    if not body.startswith(MAGIC) or data[-_CRC_BYTES:] != crc32(body).to_bytes(_CRC_BYTES, "big"):
        log.warning("%s is unreadable: looking for surplus copies from the start", path, extra=fields(file=path))
        return SurplusMark()
    _, epoch, shares, walks, after = _HEAD.unpack_from(body)
    return SurplusMark(epoch, shares, walks, after, frozenset(split_ids(body[_HEAD.size :])))


def write_mark(path: Path, mark: SurplusMark) -> None:
    """Saves the mark durably. Blocks, and raises OSError."""
    body = _HEAD.pack(MAGIC, mark.epoch, mark.shares, mark.walks, mark.after) + b"".join(mark.waiting)
    write_file(path, body + crc32(body).to_bytes(_CRC_BYTES, "big"))
