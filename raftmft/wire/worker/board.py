"""The layout of the *board*: a page of shared memory that a node writes and its workers read.

While `reads.mode` is leased, the board tells a worker whether it may answer a read from the state's SQLite file without
sending a message. That is the case if the node's read lease has not expired (raft/leases.py), and no entry that is in
the node's log but not applied yet could change the answer.

**Torn reads.** The node replaces the whole record without a lock, so that a stopped worker cannot block it. A worker
copies the record and checks its CRC. A copy that mixes two versions is discarded, in whatever order its bytes arrived.

**Memory ordering.** An intact copy could still be out of date on a CPU with weak ordering. Three orders matter, and
each is enforced by a barrier that is executed in any case:

- The node notes an entry before the system calls that sync and acknowledge it, and a worker looks after the system call
  that received the client's request. The kernel's locks order both, so a request that was sent after a commit finds the
  entry noted or applied.
- The node removes an entry from the board after SQLite's commit, and a worker looks before it begins its transaction.
  SQLite writes the two copies of its WAL index header with a full barrier between them, and reads them in the opposite
  order with another. A worker that finds the entry removed therefore reads a state that includes it.
- The node changes a generation before it changes the state, and a worker compares the generations again after its
  transaction. The same two barriers ensure that a worker that has read the changed state also finds the new generation.
"""

from __future__ import annotations

import struct
import zlib
from typing import NamedTuple

FILTER_BITS = 2048
"""With 32 unapplied uploads, about one in 15 reads of other files is sent to the node unnecessarily."""
_BODY = struct.Struct(f"<dQQQ?{FILTER_BITS // 8}s")
_CRC_BYTES = 4
RECORD_BYTES = _BODY.size + _CRC_BYTES


class BoardRecord(NamedTuple):
    """The content of the board."""

    expires_s: float
    """The time of CLOCK_BOOTTIME until which workers may answer reads. It is 0 if they may answer none, because there
    is no lease or an unapplied entry could change any answer.
    """
    file_generation: int
    """Changes when the state's file is replaced by a snapshot, so that it must be opened again."""
    configuration_generation: int
    """Changes when anything that is cached from the state, such as options and profiles, must be dropped."""
    applied: int
    """The last applied Raft index. An answer that was valid under a record is valid under an equal one."""
    is_all_applied: bool
    """Whether the whole log is applied. Any entry advances the state's time, and so may expire a partial upload."""
    uploads: int
    """A Bloom filter of the names, files and directories that unapplied PutFile entries change, or 0 without any."""

    def may_change(self, name: bytes, inode: int, nlink: int) -> bool:
        """Whether an unapplied upload may change what a path leads to, provided that no symbolic link was followed.

        `name` is the last name of the path. `inode` and `nlink` describe the published file, link or directory, and are
        0 if there is none. The entries of a directory are not covered: a listing needs `uploads` to be 0.
        """
        uploads = self.uploads
        return bool(uploads and (nlink > 1 or uploads & name_bit(name) or (inode and uploads & inode_bit(inode))))


def name_bit(name: bytes) -> int:
    """Returns the bit of `BoardRecord.uploads` for a name, in any directory."""
    return 1 << zlib.crc32(name) % FILTER_BITS


def inode_bit(inode: int) -> int:
    """Returns the bit of `BoardRecord.uploads` for the ID of a file or directory."""
    return 1 << inode % FILTER_BITS


def encode(record: BoardRecord) -> bytes:
    """Returns the RECORD_BYTES that represent a record."""
    body = _BODY.pack(*record[:-1], record.uploads.to_bytes(FILTER_BITS // 8, "little"))
    return body + zlib.crc32(body).to_bytes(_CRC_BYTES, "little")


def decode(data: bytes) -> BoardRecord | None:
    """Returns the record in a copy of the board, or None if the node was writing while the copy was made."""
    body = data[: _BODY.size]
    if zlib.crc32(body) != int.from_bytes(data[_BODY.size :], "little"):
        return None
    expires_s, file_generation, configuration_generation, applied, is_all_applied, uploads = _BODY.unpack(body)
    return BoardRecord(
        expires_s, file_generation, configuration_generation, applied, is_all_applied, int.from_bytes(uploads, "little")
    )
