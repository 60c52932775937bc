"""The file `raft/history`, which stores a member's runs and what it has seen of the others (raft/history.py).

    "RMFTHIST" | u32 version | u32 CRC-32 of the body | msgpack [cluster id, member id, standing, runs, sightings]

A file that is missing, damaged, of another version or of another identity is replaced. That loses evidence, but never
causes a member to be refused.
"""

from __future__ import annotations

import logging
import secrets
import struct
import zlib

import msgpack

from raftmft.cluster.certificates import write_file
from raftmft.errors import MemberCloned, PromisesLost
from raftmft.logs.lines import fields
from raftmft.node.host.datadir import DataDir, Seed
from raftmft.raft.history import HistoryRecord, HistoryStanding, Sighting
from raftmft.raft.journal import Journal
from raftmft.wire.frames import FrameError, unpack
from raftmft.wire.history import ID_BYTES, decode_position, decode_run

log = logging.getLogger(__name__)

MAGIC = b"RMFTHIST"
VERSION = 1
_HEAD = struct.Struct(">8sII")


class HistoryFile:
    """Reads and writes the record of the member in `seed`. All methods block, and may raise OSError."""

    def __init__(self, data_dir: DataDir, seed: Seed) -> None:
        self._path = data_dir.history
        self._identity = [seed.cluster_id, seed.me]

    def open(self) -> HistoryRecord:
        """Returns the record. Raises MemberCloned or PromisesLost if this member must not run again."""
        record = self._read()
        if record.standing is HistoryStanding.CLONE:
            raise MemberCloned
        if record.standing is HistoryStanding.REJOINING:
            raise PromisesLost("its data directory has gone back in time, as after a revert to a snapshot")
        return record

    def begin_run(self, record: HistoryRecord, journal: Journal) -> None:
        """Durably adds this process's run."""
        for leftover in self._path.parent.glob(f".{self._path.name}.*"):
            leftover.unlink()
        record.begin_run(secrets.token_bytes(ID_BYTES), journal)
        self.write(record)

    def write(self, record: HistoryRecord) -> None:
        """Replaces the file atomically and durably."""
        body = msgpack.packb([*self._identity, record.standing.value, record.runs, list(record.sightings.items())])
        write_file(self._path, _HEAD.pack(MAGIC, VERSION, zlib.crc32(body)) + body)

    def _read(self) -> HistoryRecord:
        try:
            data = self._path.read_bytes()
            body = data[_HEAD.size :]
            if _HEAD.unpack_from(data) != (MAGIC, VERSION, zlib.crc32(body)):
                raise ValueError("wrong version or checksum")
            *identity, standing, runs, sightings = unpack(body)
            if identity == self._identity:
                seen = {member: Sighting(decode_run(run), decode_position(at)) for member, (run, at) in sightings}
                return HistoryRecord(tuple(map(decode_run, runs)), seen, HistoryStanding(standing))
        except FileNotFoundError:
            pass
        except (OSError, struct.error, FrameError, ValueError, TypeError) as error:
            log.warning(
                "%s cannot be read (%s); it will be rewritten", self._path, error, extra=fields(file=self._path)
            )
        return HistoryRecord()
