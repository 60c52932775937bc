"""The repair marker, a small file that records how much of its share this member stores (repairer.py)."""

from __future__ import annotations

import logging
import struct
import threading
from pathlib import Path
from zlib import crc32

from raftmft.cluster.certificates import write_file
from raftmft.logs.lines import fields

log = logging.getLogger(__name__)


class Marker:
    """Records the Raft index through which this member durably stores its share, and the placement epoch for it.

    The file contains a magic number, a version, the index, the placement epoch and a CRC-32, all big-endian. Any thread
    may use the marker.
    """

    _LAYOUT = struct.Struct(">8sHQQ")
    _CRC = struct.Struct(">I")
    _MAGIC = b"RMFTHELD"
    _VERSION = 1

    def __init__(self, path: Path) -> None:
        self._path = path
        self._lock = threading.Lock()
        self.index, self.placement = self._load()
        self.losses = 0
        """The number of calls to `reset`."""

    def move(self, index: int, placement: int, losses: int = 0) -> None:
        """Writes both values durably. Blocks.

        Does nothing if `reset` was called after the caller read `losses`, because the caller's walk may already have
        passed the lost copies.
        """
        with self._lock:
            if losses == self.losses:
                self._write(index, placement)

    def reset(self) -> None:
        """Durably resets the marker to the start, because an unknown set of copies was lost."""
        with self._lock:
            self.losses += 1
            self._write(0, 0)

    def stamp(self) -> tuple[int, int]:
        """Returns a value that changes whenever the file is replaced, even by another version or with equal content."""
        try:
            status = self._path.stat()
        except OSError:
            return 0, 0
        return status.st_ino, status.st_mtime_ns

    def _write(self, index: int, placement: int) -> None:
        body = self._LAYOUT.pack(self._MAGIC, self._VERSION, index, placement)
        write_file(self._path, body + self._CRC.pack(crc32(body)))
        self.index = index
        self.placement = placement

    def _load(self) -> tuple[int, int]:
        try:
            data = self._path.read_bytes()
        except FileNotFoundError:
            return 0, 0
        body = data[: self._LAYOUT.size]
        if data[self._LAYOUT.size :] == self._CRC.pack(crc32(body)):
            magic, version, index, placement = self._LAYOUT.unpack(body)
            if (magic, version) == (self._MAGIC, self._VERSION):
                return int(index), int(placement)
        # Losing the marker only causes a full walk. No chunk is lost.
        log.warning(
            "%s is not a repair marker that this version can read: checking all content from the start",
            self._path,
            extra=fields(file=self._path),
        )
        return 0, 0
