"""Identifies the source of an imported entry, so that `--sync` removes only what that source has lost.

A source is a host, a directory with its destination, and the mount point that contains the entry. While a file system
is not mounted, the files that came from it therefore belong to another source, and do not count as deleted.
"""

from __future__ import annotations

import os
import re
import socket
from hashlib import blake2b
from pathlib import Path

MOUNT_TABLE = "/proc/self/mounts"


class SourceIds:
    """The sources below a local `directory` that is imported to the path `top` of a home or folder."""

    def __init__(self, directory: str, top: bytes) -> None:
        self._directory = os.fsencode(os.path.realpath(directory)).rstrip(b"/")
        local = self._directory.split(b"/")
        remote = top.split(b"/")
        while local and remote and local[-1] == remote[-1]:  # importing /srv/a/in to /a/in is a part of /srv/a to /a
            del local[-1], remote[-1]
        self._name = b"\0".join(
            [os.fsencode(socket.gethostname()), _read("/etc/machine-id"), b"/".join(local), b"/".join(remote), b""]
        )
        self.read_mounts()

    def read_mounts(self) -> None:
        """Reads the current mount points."""
        points = [
            re.sub(rb"\\([0-7]{3})", lambda escape: bytes([int(escape[1], 8)]), line.split(b" ")[1])
            for line in _read(MOUNT_TABLE).split(b"\n")
            if line
        ]
        self._ids = {point: blake2b(self._name + point, digest_size=8).hexdigest() for point in [b"", *points]}

    def of(self, path: bytes) -> str:
        """Returns the source of a path below the directory."""
        point = self._directory + b"/" + path if path else self._directory
        while point not in self._ids:
            point = point.rpartition(b"/")[0]
        return self._ids[point]


def _read(path: str) -> bytes:
    try:
        return Path(path).read_bytes()
    except OSError:
        return b""
