"""The names in one reply to READDIR, each with a line in the format of `ls -l`."""

from __future__ import annotations

import time

from raftmft.files.attrs import FileAttrs
from raftmft.protocols.long_names import longname

MAX_NAMES_PER_REPLY = 100
"""The same as OpenSSH's server."""
MAX_LISTING_BYTES = 34_000
"""The Node.js client ssh2 1.2 and 1.3 rejects longer packets from a server other than OpenSSH."""
_HEADER_BYTES = 9
"""The packet type, the request id and the number of names."""
_ROW_BYTES = 8 + 32
"""For each name: two lengths and the attributes."""


class ListingReply:
    """Collects the rows of one reply. `owner` is shown as the user and group of every name."""

    def __init__(self, owner: bytes) -> None:
        self._owner = owner
        self._bytes = _HEADER_BYTES
        self._now_s = time.time()
        self.rows: list[tuple[bytes, bytes, FileAttrs]] = []

    def add(self, name: bytes, attrs: FileAttrs) -> bool:
        """Adds a name. Returns False, without adding it, if the reply is full."""
        line = longname(name, attrs, self._owner, self._now_s)
        self._bytes += len(name) + len(line) + _ROW_BYTES
        if len(self.rows) == MAX_NAMES_PER_REPLY or self._bytes > MAX_LISTING_BYTES:
            return False
        self.rows.append((name, line, attrs))
        return True
