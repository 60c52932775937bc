"""What a FileSession has open: published versions, uploads and directories. Protocols treat these as opaque."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from raftmft.core.fs import downloads
from raftmft.core.fs.commands import UploadTarget
from raftmft.core.fs.namespace import S_IFREG
from raftmft.core.fs.ranges import Ranges
from raftmft.core.manifest import CHUNK_SIZE
from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.files.attrs import FileAttrs, attrs_of
from raftmft.files.errors import FileError, Reason, Refused
from raftmft.files.node_link import NodeLink
from raftmft.files.paths import Path
from raftmft.files.read.content import ChunkReader, Content, places_of
from raftmft.files.user_session import UserSession
from raftmft.files.write.buffers import Budget
from raftmft.files.write.completeness import Evidence
from raftmft.files.write.upload import Upload
from raftmft.wire.worker.names import Page, Row
from raftmft.wire.worker.reads import Opened, ReadEnded
from raftmft.wire.worker.uploads import Published

MAX_HANDLES = 4096
"""Limits the open handles of a login, over all channels. It exceeds the state machine's limit on open files."""


class WriteMode(NamedTuple):
    """How a file is opened for writing. The fields correspond to the flags of open(2)."""

    read: bool = False
    write: bool = True
    append: bool = False
    create: bool = False
    truncate: bool = False
    exclusive: bool = False
    follows_barrier: bool = False
    """Not a flag of open(2): the same request of the client has already passed a read barrier."""
    is_unacknowledged: bool = False
    """Nor this: the client gets no reply before the commit, so it cannot know whether the open has happened."""
    checked_size: int | None = None
    """Nor this: the open is refused if a file of this size could not be published. It needs `follows_barrier`."""


REPLACE = WriteMode(create=True, truncate=True)
"""Uploads a whole file, whether or not one exists."""
MAX_FETCHED_AT_OPEN = 128 << 10
"""A file of up to this size is fetched from another member while the reply to its open travels to the client."""


class ReadFile:
    """A published version that is open for reading."""

    evidence: None = None

    def __init__(self, link: NodeLink, reader: ChunkReader, session: int, opened: Opened, path: Path = ()) -> None:
        self.size = opened.content.size
        self.path = path
        self.attrs: FileAttrs = attrs_of(opened.entry)
        self.file = opened.file
        self.open = opened.open
        self.digest = opened.digest
        self.version = opened.version
        self.digests: dict[str, str] = dict(opened.digests)
        """The known digests of the whole content, in hex, by algorithm."""
        if self.digest:
            self.digests["blake3"] = self.digest
        self._link = link
        self._session = session
        self.content = Content(reader, opened.content, places_of(opened.places))
        self.is_checksum_only = opened.checksum_only
        """Set for the sender's own upload if a rule has taken it, or if the sender may not download it."""
        self._bytes = 0
        self._ranges = Ranges()
        self._has_met_end = False
        self.is_ok = True
        self.began_s = time.monotonic()
        self._next = self._users = 0
        self._read_s = self.began_s
        self._ending = ""
        if self.size <= MAX_FETCHED_AT_OPEN and opened.places == [None] and not self.is_checksum_only:
            self.content.fetch_early(0)

    def try_read(self, offset: int, length: int) -> list[memoryview] | None:
        """Returns the bytes as views, or None if a chunk is not in memory. It returns fewer only at the end of the
        file.
        """
        if self.is_checksum_only:
            raise FileError(Reason.NOT_FOUND)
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
            if offset == self._next and self.size > CHUNK_SIZE:  # a sequential reader will need the next chunk
                self.content.ahead((end - 1) // CHUNK_SIZE + 1)
            self._next = end
        elif offset == self.size:
            self._has_met_end = True
        return pieces

    async def read(self, offset: int, length: int) -> list[memoryview]:
        """Like `try_read`, but loads chunks as needed. Raises RaftmftError if one cannot be loaded."""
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

    async def load(self, offset: int) -> None:
        """Loads the chunk at an offset without counting it as sent. Raises like `read`."""
        try:
            if self.content.peek(offset // CHUNK_SIZE) is None:
                await self.content.chunk(offset // CHUNK_SIZE)
        except RaftmftError:
            self.is_ok = False
            raise

    def pin(self) -> None:
        """Keeps the version open until `unpin`, even if the handle is closed."""
        self._users += 1

    def unpin(self) -> None:
        """Undoes one `pin`."""
        self._users -= 1
        if self._ending and not self._users:
            self._report_end()

    def close(self, ending: str) -> None:
        """Reports the end of the read (core/fs/downloads.py) to the node, as soon as the file is no longer pinned."""
        self.content.close()
        if not self.is_ok:
            ending = downloads.FAILED
        elif self.is_checksum_only:
            ending = downloads.CHECKSUM
        elif ending == downloads.LOST and time.monotonic() - self._read_s >= downloads.STALL_S:
            ending = downloads.STALLED
        self._ending = ending
        if not self._users:
            self._report_end()

    def _report_end(self) -> None:
        ranges = self._ranges.largest(downloads.MAX_REPORTED_RANGES)
        if not ranges and self._has_met_end:  # a resume that had nothing left to fetch
            ranges = ((self.size, self.size),)
        self._link.notify(ReadEnded(self._session, self.open, self._bytes, self.size, self._ending, ranges))


class WriteHandle:
    """A handle on an upload. Only a handle that was opened for writing (`is_owner`) publishes and ends it."""

    evidence: Evidence | None = None

    def __init__(self, upload: Upload, *, readable: bool, writable: bool, is_owner: bool) -> None:
        self.upload = upload
        self.readable = readable
        self.writable = writable
        self.is_owner = is_owner
        self.began_s = time.monotonic()
        self.opened = upload.joins
        """The value of `upload.joins` when this handle was opened."""
        self.written = -1
        """The value of `upload.joins` at this handle's last change, or -1 if it has no unpublished changes."""
        self.retried_at: int | None = None
        """The offset at which a client that `resumes_overwrites` repeats an interrupted upload."""


class InlineHandle:
    """A handle on an inline upload (inline.py). Once the upload is registered, `ordinary` takes its place."""

    evidence: Evidence | None = None
    """It stays on this handle, which the protocol keeps, when the upload is registered."""
    staging_limit: int | None = None
    """The size up to which the upload may be staged, once the node has been asked."""
    staged_at_s: float | None = None
    """When its close began to store the chunk."""
    announced_size = 0
    reports_version = False
    published_version = 0
    """The version that a commit has published. It is set only with `reports_version`."""

    def __init__(self, target: UploadTarget, path: Path, max_size: int, *, readable: bool) -> None:
        self.target = target
        self.path = path
        self.max_size = max_size
        self.readable = readable
        self.data = bytearray()
        self.size = 0
        self.attrs: dict[str, int] = {}
        self.began_s = time.monotonic()
        self.touched_s = time.time()
        self.is_inline = True
        """False from the moment that the upload begins to be registered, fails or ends."""
        self.is_synced = False
        self.lock = asyncio.Lock()
        """Held during a request to the node, because a registration may begin at any time."""
        self.registration: asyncio.Task[None] | None = None
        self.ordinary: WriteHandle | None = None
        self.failure: RaftmftError | None = None

    def continue_from(self, published: Published) -> None:
        """Binds the upload to the version that a sync has published."""
        self.target = replace(self.target, file=published.file, base=published.version, mode=published.mode)
        self.attrs = {}
        self.touched_s = published.mtime
        self.is_synced = True

    def present_attrs(self, uid: int) -> FileAttrs:
        """Returns the attributes that the writing session sees."""
        if self.ordinary is not None:
            return self.ordinary.upload.present_attrs(uid)
        attrs = self.attrs
        touched = int(self.touched_s)
        return FileAttrs(
            self.size,
            uid,
            uid,
            S_IFREG | attrs.get("mode", self.target.mode),
            attrs.get("atime", touched),
            attrs.get("mtime", touched),
        )


DOTS = (b".", b"..")


class DirectoryHandle:
    """A directory that is being listed: "." and "..", pages of published names, then the session's own uploads."""

    evidence: None = None

    def __init__(self, path: Path, first_page: Page) -> None:
        self.path = path
        self.entries: list[Row] = first_page.rows
        self.has_more = first_page.more
        self.last = self.entries[-1][0] if len(self.entries) > len(DOTS) else b""
        """The name after which the next page begins."""
        self.last_sent = b""
        """The last published name that was sent to the client."""
        self.attrs = FileAttrs(*self.entries[0][1:])
        self.own = dict(first_page.uploads)

    def add_page(self, page: Page) -> None:
        """Appends the next page of names."""
        self.entries.extend(page.rows)
        self.has_more = page.more and bool(page.rows)
        if self.entries:
            self.last = self.entries[-1][0]

    def take(self, count: int) -> None:
        """Removes the first `count` entries, which were sent to the client."""
        if count and self.entries[count - 1][0] not in DOTS:
            self.last_sent = self.entries[count - 1][0]
        del self.entries[:count]

    def apply_budget(self, budget: Budget) -> None:
        """Discards the unsent names if the worker's budget has no space for them.

        They are fetched again when needed.
        """
        if budget.worker is None:
            return
        if not self.entries:
            budget.worker.forget_listing(self)
        elif not budget.worker.may_keep(self):
            dots = [entry for entry in self.entries[: len(DOTS)] if entry[0] in DOTS]
            self.entries = dots
            self.has_more = True
            self.last = self.last_sent


OrdinaryHandle = ReadFile | WriteHandle | DirectoryHandle
Handle = OrdinaryHandle | InlineHandle


def check_readable(handle: Handle) -> None:
    """Raises FileError, with the reason that OpenSSH gives, unless the handle can be read from."""
    if isinstance(handle, DirectoryHandle):
        raise FileError(Reason.FAILED)
    if not isinstance(handle, ReadFile) and not handle.readable:
        raise FileError(Reason.NOT_FOUND)


def readable(handle: OrdinaryHandle) -> ReadFile | WriteHandle:
    """Returns the handle if it can be read from. Raises like `check_readable`."""
    check_readable(handle)
    assert not isinstance(handle, DirectoryHandle)
    return handle


def writable(handle: OrdinaryHandle) -> Upload:
    """Returns the upload that a handle writes to, and marks the handle as having written. Raises like `readable`."""
    if isinstance(handle, DirectoryHandle):
        raise FileError(Reason.FAILED)
    if isinstance(handle, ReadFile) or not handle.writable:
        raise FileError(Reason.NOT_FOUND)
    handle.written = handle.upload.joins
    return handle.upload


def acknowledgment_delay(handle: Handle) -> Callable[[], Awaitable[None]] | None:
    """Returns what to await before the latest write is acknowledged, or None if it may be acknowledged now.

    Further writes may run during the wait. If it raises one of FILE_ERRORS, the write has failed.
    """
    ordinary = handle.ordinary if type(handle) is InlineHandle else handle
    if type(ordinary) is not WriteHandle:
        return None
    upload = ordinary.upload
    end = upload.prefix.end
    return None if upload.checkpoints.may_acknowledge(end) else partial(upload.until_acknowledgeable, end)


class OpenHandles:
    """The open handles of one FileSession. They count against the limits of the login and of the worker."""

    def __init__(self, user: UserSession) -> None:
        self._budget = user.budget
        self._open: dict[Handle, None] = {}
        user.channels.add(self)

    def check_limit(self) -> None:
        """Raises Refused unless another handle may be opened."""
        if self._budget.handles >= MAX_HANDLES or not self._budget.has_handle():
            raise Refused(Code.LIMIT, "too many open handles; close some first")

    def add[H: Handle](self, handle: H) -> H:
        """Records a new handle and returns it."""
        self._open[handle] = None
        self._budget.handles += 1
        return handle

    def remove(self, handle: Handle) -> None:
        """Forgets a handle, which must be open."""
        del self._open[handle]
        self._budget.handles -= 1

    def replace(self, handle: InlineHandle, ordinary: WriteHandle) -> None:
        """Puts an ordinary handle in the place of an inline one, which must be open."""
        del self._open[handle]
        self._open[ordinary] = None

    def inline(self) -> list[InlineHandle]:
        """Returns the handles of inline uploads."""
        return [handle for handle in self._open if isinstance(handle, InlineHandle)]

    def remove_all(self) -> list[Handle]:
        """Forgets all handles and returns them."""
        handles = list(self._open)
        for handle in handles:
            self.remove(handle)
        return handles

    def is_reading(self, file: int) -> bool:
        """Returns whether a published version of the file is open."""
        return any(isinstance(handle, ReadFile) and handle.file == file for handle in self._open)

    def uploads(self) -> list[Upload]:
        """Returns the uploads that these handles write to."""
        return list({handle.upload for handle in self._writers()})

    def writers_of(self, upload: Upload) -> list[WriteHandle]:
        """Returns the handles that write to this upload."""
        return [handle for handle in self._writers() if handle.upload is upload]

    def _writers(self) -> list[WriteHandle]:
        return [handle for handle in self._open if isinstance(handle, WriteHandle) and handle.is_owner]
