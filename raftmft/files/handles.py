"""What a session has open: files to read, uploads, directories, and their handles.

A `UserSession` belongs to one login, and may have several SFTP channels; each channel has a `Handles` of its own, while
uploads are known to all channels of the session, since the writing session sees its own unpublished bytes
(docs/contract.md, "What each session sees of a name"). Which name leads to which upload the node says: others may
rename it.
"""

from __future__ import annotations

import asyncio
import re
import secrets
import time
from collections.abc import Iterator
from typing import Any

from raftmft.core.fs import downloads
from raftmft.core.fs.ranges import Ranges
from raftmft.core.manifest import CHUNK_SIZE, Manifest
from raftmft.errors import RaftmftError
from raftmft.files.attrs import FileAttrs, attrs_of
from raftmft.files.node_link import NodeLink
from raftmft.files.paths import Path
from raftmft.files.read.content import ChunkReader, Content, places_of
from raftmft.files.write.buffers import Budget
from raftmft.files.write.upload import Upload
from raftmft.protocols.ssh.sftp import status
from raftmft.protocols.ssh.sftp.status import Answer

MAX_HANDLES = 4096
"""Open handles of one session, over all its channels: more than the state machine lets it have open files."""


class UserSession:
    """One authenticated session, as its node knows it by `id`."""

    def __init__(self, number: int, user: str, uid: int, address: str, budget: Budget) -> None:
        self.id, self.user, self.uid, self.address = number, user, uid, address
        self.user_bytes = user.encode("utf-8", "replace")
        self.owner_bytes = re.sub(r"\s", "_", user).encode("utf-8", "replace")
        """The user in listings, whose columns are told apart by blanks."""
        self.budget = budget
        self._uploads: dict[int, Upload] = {}
        self.ended = asyncio.Event()
        self.sends_link_first = False
        """Whether the client's SYMLINK names the link before its target, as in the draft; OpenSSH's does not."""

    @property
    def about(self) -> dict[str, Any]:
        """This session in the fields of a log line."""
        return {"session": self.id, "user": self.user, "address": self.address}

    @property
    def handle_count(self) -> int:
        """Open handles, over all channels."""
        return self.budget.handles

    def upload(self, number: int) -> Upload | None:
        """The session's own open upload of this id."""
        return self._uploads.get(number)

    def uploads(self) -> list[Upload]:
        """All of them."""
        return list(self._uploads.values())

    def opened(self, upload: Upload) -> None:
        """An upload was begun."""
        self._uploads[upload.id] = upload

    def closed(self, upload: Upload) -> None:
        """An upload ended; its name shows what is published again."""
        self._uploads.pop(upload.id, None)

    def removed(self, ids: list[Any]) -> None:
        """The name of these uploads was removed: they go on as files without a name."""
        for number in ids:
            upload = self._uploads.pop(number, None)
            if upload is not None:
                upload.is_removed = True
                upload.saves.changed.ring()


class ReadFile:
    """A published version, open to read."""

    def __init__(self, link: NodeLink, reader: ChunkReader, session: int, opened: dict[str, Any]) -> None:
        """`opened` is the node's answer to fs.open."""
        self.size = int(opened["size"])
        self.attrs: FileAttrs = attrs_of(opened["attrs"])
        self.file, self.open, self.digest = int(opened["file"]), int(opened["open"]), str(opened["digest"])
        self.version = int(opened["version"])
        self.digests: dict[str, str] = dict(opened.get("digests") or {})
        """Of the whole content, in hex, by algorithm, as far as they are known."""
        if self.digest:
            self.digests["blake3"] = self.digest
        self._link, self._session = link, session
        self.content = Content(reader, Manifest(self.size, int(opened["depth"]), bytes(opened["ids"])),
                                places_of(opened.get("locations") or []))
        self.is_checksum_only = bool(opened.get("checksum_only"))
        """It is a sender's upload that a rule has taken, or that the sender may not download."""
        self._bytes, self._ranges, self._has_met_end = 0, Ranges(), False
        self.is_ok, self.began_s = True, time.monotonic()
        self._next = self._users = 0
        self._read_s, self._ending = self.began_s, ""

    def try_read(self, offset: int, length: int) -> list[memoryview] | None:
        """The bytes as views, fewer only at the end of the file; None if a chunk is not at hand. [] at the end."""
        if self.is_checksum_only:
            raise Answer(status.NO_SUCH_FILE)
        end = min(self.size, offset + length)
        pieces: list[memoryview] = []
        at = offset
        while at < end:
            slot, position = divmod(at, CHUNK_SIZE)
            data = self.content.peek(slot)
            if data is None:
                return None
            pieces.append(memoryview(data)[position : position + end - at])
            at += len(pieces[-1])
        if pieces:
            self._bytes += end - offset
            self._ranges.add(offset, end)
            self._read_s = time.monotonic()
            if offset == self._next:  # a reader that goes on will want the next chunk
                self.content.ahead((end - 1) // CHUNK_SIZE + 1)
            self._next = end
        elif offset == self.size:
            self._has_met_end = True
        return pieces

    async def read(self, offset: int, length: int) -> list[memoryview]:
        """As try_read, reading chunks as need be. RaftmftError if one cannot be had."""
        end = min(self.size, offset + length)
        while (pieces := self.try_read(offset, length)) is None:
            try:
                first = offset // CHUNK_SIZE
                for slot in range(first, (end - 1) // CHUNK_SIZE + 1):
                    if slot == first and offset == self._next:
                        self.content.ahead(slot + 1)
                    await self.content.chunk(slot)
            except RaftmftError:
                self.is_ok = False
                raise
        return pieces

    def hold(self) -> None:
        """Until `release` the version stays open, although the handle may be closed."""
        self._users += 1

    def release(self) -> None:
        """Undoes one `hold`."""
        self._users -= 1
        if self._ending and not self._users:
            self._tell_end()

    def close(self, ending: str) -> None:
        """Reports the end of the read (core/fs/downloads.py) to the node, as soon as nobody uses the file any more."""
        self.content.close()
        if not self.is_ok:
            ending = downloads.FAILED
        elif self.is_checksum_only:
            ending = downloads.CHECKSUM
        elif ending == downloads.LOST and time.monotonic() - self._read_s >= downloads.STALL_S:
            ending = downloads.STALLED
        self._ending = ending
        if not self._users:
            self._tell_end()

    def _tell_end(self) -> None:
        ranges = self._ranges.largest(downloads.MAX_REPORTED_RANGES)
        if not ranges and self._has_met_end:  # a resume that had nothing left to fetch
            ranges = ((self.size, self.size),)
        self._link.notify("read.end", {"session": self._session, "open": self.open, "bytes": self._bytes,
                                       "size": self.size, "ending": self._ending, "ranges": list(map(list, ranges))})


class WriteHandle:
    """A handle on an upload. Only those that write to it publish and end it (`is_owner`)."""

    def __init__(self, upload: Upload, *, readable: bool, writable: bool, is_owner: bool) -> None:
        self.upload, self.readable, self.writable, self.is_owner = upload, readable, writable, is_owner
        self.began_s = time.monotonic()
        self.opened, self.written = upload.joins, -1
        """How many handles had joined the upload when it was opened, and when it last changed something; -1: nothing
        that is not published.
        """


DOTS = (b".", b"..")


class Directory:
    """A directory being listed: the dots, pages of published names, then the session's own unpublished ones."""

    def __init__(self, path: Path, first_page: dict[str, Any]) -> None:
        self.path = path
        self.entries: list[list[Any]] = list(first_page["entries"])
        """Each a name, and then the fields of FileAttrs."""
        self.has_more = bool(first_page["more"])
        self.last: bytes | None = self.entries[-1][0] if self.entries else None
        self.told: bytes | None = None
        """The last published name that the client was told."""
        self.entries[:0] = first_page["dots"]
        self.attrs = FileAttrs(*self.entries[0][1:])
        self.own: dict[bytes, int] = dict(first_page["uploads"])

    def add_page(self, page: dict[str, Any]) -> None:
        """The next page came."""
        self.entries.extend(page["entries"])
        self.has_more = bool(page["more"]) and bool(page["entries"])
        if self.entries:
            self.last = self.entries[-1][0]

    def take(self, count: int) -> None:
        """The client was told so many entries."""
        if count and self.entries[count - 1][0] not in DOTS:
            self.told = self.entries[count - 1][0]
        del self.entries[:count]

    def weigh(self, budget: Budget) -> None:
        """Keeps the names that were not told yet only while there is room for that; they can be asked for again."""
        if budget.worker is None:
            return
        if not self.entries:
            budget.worker.keeps_none(self)
        elif not budget.worker.may_keep(self):
            dots = [entry for entry in self.entries[: len(DOTS)] if entry[0] in DOTS]
            self.entries, self.has_more, self.last = dots, True, self.told


Handle = ReadFile | WriteHandle | Directory


def readable(handle: Handle) -> ReadFile | WriteHandle:
    """The handle, if it can be read from; Answer as `Handles.known`."""
    if isinstance(handle, Directory):
        raise Answer(status.FAILURE)
    if isinstance(handle, WriteHandle) and not handle.readable:
        raise Answer(status.NO_SUCH_FILE)
    return handle


class Handles:
    """One channel's handles by their opaque names, which mean nothing in any other channel."""

    def __init__(self, session: UserSession) -> None:
        self._session = session
        self._by_name: dict[bytes, Handle] = {}
        self._count = 0

    def has_room(self) -> bool:
        """Whether one more may be opened."""
        return self._session.handle_count < MAX_HANDLES and self._session.budget.has_handle()

    def add(self, handle: Handle) -> bytes:
        """The handle's new name."""
        self._count += 1
        self._session.budget.handles += 1
        name = self._count.to_bytes(4, "big") + secrets.token_bytes(4)
        self._by_name[name] = handle
        return name

    def get(self, name: bytes) -> Handle | None:
        """The handle of this name."""
        return self._by_name.get(name)

    def known(self, name: bytes) -> Handle:
        """The handle of this name. What is not open, or not for that, is refused as by OpenSSH's server: Answer."""
        handle = self._by_name.get(name)
        if handle is None:
            raise Answer(status.FAILURE)
        return handle

    def writable(self, name: bytes) -> Upload:
        """The upload that a handle writes to; Answer as `known`."""
        handle = self.known(name)
        if isinstance(handle, Directory):
            raise Answer(status.FAILURE)
        if isinstance(handle, ReadFile) or not handle.writable:
            raise Answer(status.NO_SUCH_FILE)
        handle.written = handle.upload.joins
        return handle.upload

    def take(self, name: bytes) -> Handle | None:
        """The handle of this name, which is no longer open."""
        handle = self._by_name.pop(name, None)
        if handle is not None:
            self._session.budget.handles -= 1
        return handle

    def uploads(self) -> list[Upload]:
        """The uploads that this channel writes."""
        return list({handle.upload for handle in self.writers()})

    def writers(self) -> list[WriteHandle]:
        """The open handles that write, several perhaps to one upload."""
        return [handle for handle in self._by_name.values() if isinstance(handle, WriteHandle) and handle.is_owner]

    def writers_of(self, upload: Upload) -> list[WriteHandle]:
        """Those of them that write to this upload."""
        return [handle for handle in self.writers() if handle.upload is upload]

    def take_all(self) -> Iterator[Handle]:
        """Every handle, none of which is open afterwards."""
        for name in list(self._by_name):
            handle = self.take(name)
            if handle is not None:
                yield handle
