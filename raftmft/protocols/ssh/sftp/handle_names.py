"""The opaque names by which an SFTP client refers to its open files and directories."""

from __future__ import annotations

import secrets

from raftmft.files.errors import FileError, Reason
from raftmft.files.handles import Handle


class HandleNames:
    """The handles of one channel by name. A name is meaningless on any other channel."""

    def __init__(self) -> None:
        self._by_name: dict[bytes, Handle] = {}
        self._count = 0

    def add(self, handle: Handle) -> bytes:
        """Returns a new name for the handle."""
        self._count += 1
        name = self._count.to_bytes(4, "big") + secrets.token_bytes(4)
        self._by_name[name] = handle
        return name

    def get(self, name: bytes) -> Handle | None:
        """Returns the handle with this name, if it is open."""
        return self._by_name.get(name)

    def known(self, name: bytes) -> Handle:
        """Returns the handle with this name. Raises FileError if it is not open."""
        handle = self._by_name.get(name)
        if handle is None:
            raise FileError(Reason.FAILED)
        return handle

    def take(self, name: bytes) -> Handle | None:
        """Like `get`, and forgets the name."""
        return self._by_name.pop(name, None)
