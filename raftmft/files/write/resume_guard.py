"""Keeps an upload from joining bytes that do not belong together. See files/sender_view.py for what its client knows.

An open that does not truncate may be a resume, an append, or a change in place. Only its first write shows which. After
an unfinished overwrite, a resume and an append even send the same requests: both ask for the size, get an error, and
write at 0. Their content differs, however, because a resume repeats the first bytes of the overwrite. The cluster
therefore keeps a *fingerprint* of those. Whatever remains ambiguous is refused, which leaves the old file.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum, auto
from typing import NamedTuple

from blake3 import blake3

from raftmft.core.values import Overwrite
from raftmft.errors import RaftmftError
from raftmft.files.errors import CannotResume
from raftmft.files.node_link import NodeLink
from raftmft.wire.worker.names import OLD_VERSION, PARTIAL, TAKEN
from raftmft.wire.worker.uploads import NoteOverwrite, Overwritten

FINGERPRINTED_BYTES = 1024
"""How many of the first bytes a fingerprint covers."""
LEAST_CONCLUSIVE_BYTES = 256
"""A shorter match could be a header line that an append repeats."""
NO_BYTES = bytes(2)
"""A fingerprint that matches nothing. An empty one is reserved for an open that truncates (core/fs/attempts.py)."""
NOTE_AFTER_S = 0.5
"""An overwrite that finishes sooner needs no log entry for its fingerprint."""
UNFINISHED = "an upload that replaces this file has not finished, and another version is in place"
REPLACED = "the file has been replaced since its size was requested"
DELIVERED = "the file was already delivered and cannot be resumed"


class Reported(NamedTuple):
    """A size in bytes that a client was told. `kind` is that of the entry's Caveat, or ""."""

    size: int
    kind: str


HIDDEN = Reported(0, OLD_VERSION)
"""A size query that has returned the progress 0, or has failed, which a client may take for the same."""
SAVED_OVERWRITE = "saved overwrite"
"""The kind of a size that is the real progress of an overwrite."""


class Intent(Enum):
    """How an upload continues after its first write."""

    AS_OPENED = auto()
    START_OVER = auto()
    """It discards the content that it was opened with."""
    START_OVER_IF_SIZED = auto()
    """The same, but it is published only once the client has set its size, as scp does in place of TRUNC."""
    APPEND_TO_PARTIAL = auto()
    """It continues a partial upload at the reported size, and ignores the client's offsets."""


def fingerprint_of(data: memoryview) -> bytes:
    """Returns the number of the first bytes, followed by their hash."""
    first = bytes(data[:FINGERPRINTED_BYTES])
    return len(first).to_bytes(2, "big") + blake3(first).digest(16)


class OverwriteRecord:
    """Updates the cluster's row (core/fs/attempts.py) for one upload, once that is slow or has ended unpublished."""

    def __init__(self, link: NodeLink, session: int, overwritten: Overwritten, age_s: float = 0.0) -> None:
        """`age_s` is how long the upload may have had its first bytes."""
        self._delay_s = NOTE_AFTER_S - age_s
        self._link = link
        self._session = session
        self._overwritten = overwritten
        self._note: NoteOverwrite | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._sending: asyncio.Task[None] | None = None

    def schedule(self, fingerprint: bytes, *, hides_size: bool = True) -> None:
        """Sends a note after NOTE_AFTER_S."""
        self.cancel()
        self._note = NoteOverwrite(self._session, self._overwritten, hides_size, fingerprint)
        self._timer = asyncio.get_running_loop().call_later(self._delay_s, self._start)

    async def flush(self) -> None:
        """Sends a scheduled note now, and waits for it. Raises nothing: without a fingerprint, a resume is refused."""
        self._start()
        if self._sending is not None:
            await asyncio.wait([self._sending])

    def cancel(self) -> None:
        """Drops a scheduled note."""
        self._note = None
        if self._timer is not None:
            self._timer.cancel()

    def _start(self) -> None:
        if self._note is not None:
            self._sending = asyncio.get_running_loop().create_task(self._send(self._note))
            self.cancel()

    async def _send(self, note: NoteOverwrite) -> None:
        with suppress(RaftmftError):
            await self._link.request(note)


@dataclass(slots=True)
class ResumeGuard:
    """Decides on the first write of an upload.

    `record` is set if the upload changes a published file, and `overwrite` if an unfinished upload guards that
    file's name. `taken_size` is the size of a file that a rule has just taken from the name.
    """

    record: OverwriteRecord | None
    overwrite: Overwrite | None = None
    reported: Reported | None = None
    taken_size: int = 0
    has_listed: bool = False
    is_append: bool = False
    is_readable: bool = False
    has_withheld_size: bool = False
    resumes_overwrite: bool = False
    """Whether the upload was opened with the partial upload of an overwrite."""
    may_be_scp: bool = False
    """Whether OpenSSH was told the progress, and has opened the file only to write, without APPEND."""
    is_emptied: bool = False
    """Whether the client has truncated the upload to 0, so that no old bytes are left to continue."""

    @property
    def expects_empty(self) -> bool:
        """Whether the client got an error or 0 in place of the size of the old version."""
        return not self.is_emptied and (self.has_withheld_size or self.reported == HIDDEN)

    def synced(self) -> None:
        """Records that the upload was published before its first write, which has ended a partial upload."""
        if self.reported is not None and self.reported.kind == PARTIAL:
            self.reported = None

    def before_size_of_handle(self) -> None:
        """Raises CannotResume if FSTAT would give an appending client its only size, and make its write ambiguous.

        paramiko sends it with every such open, and writes at 0 if it fails.
        """
        knows_size = self.has_listed or self.reported not in (None, HIDDEN)
        if self.overwrite is not None and self.is_append and not (knows_size or self.is_readable or self.is_emptied):
            self.has_withheld_size = True
            raise CannotResume(UNFINISHED)

    async def first_write(self, offset: int, data: memoryview, size: int, *, is_published: bool) -> Intent:
        """Returns what the client means. `size` is that of the upload. Raises CannotResume."""
        if self.may_be_scp and not (offset or self.is_emptied or self._repeats(data)):
            await self._replaces(NO_BYTES)
            return Intent.START_OVER_IF_SIZED
        if self.resumes_overwrite and not self.is_emptied:
            if self.reported is None or not self.reported.size == offset <= size:
                raise CannotResume(UNFINISHED)
            return Intent.AS_OPENED
        if self.is_emptied or not (offset or size):
            self._check_reported(offset, size, is_published)
            await self._replaces(NO_BYTES if offset else fingerprint_of(data))
            return Intent.AS_OPENED
        if self.overwrite is not None and self._is_restart(self.overwrite, offset, data):
            await self._replaces(fingerprint_of(data))
            return Intent.START_OVER
        self._check_reported(offset, size, is_published)
        if not offset and self.is_append and self.reported is not None and self.reported.kind == PARTIAL:
            return Intent.APPEND_TO_PARTIAL
        if not (offset or self.is_append or self.is_readable):  # some clients overwrite without truncating
            await self._replaces(NO_BYTES, hides_size=self.overwrite is not None and self.overwrite.hides_size)
        return Intent.AS_OPENED

    def check_unwritten(self, size: int, *, is_published: bool) -> None:
        """Raises CannotResume if a client that has written nothing may believe that the server has its whole file."""
        is_unfinished = self.resumes_overwrite or (self.overwrite is not None and size)
        if is_unfinished and not (self.is_readable or self.is_emptied):
            raise CannotResume(UNFINISHED)
        if self.reported is not None and self.reported.kind in (PARTIAL, TAKEN):
            self._check_reported(self.reported.size, size, is_published)

    def _repeats(self, data: memoryview) -> bool:
        """Returns whether the data certainly begins like the user's unfinished overwrite."""
        known = self.overwrite.fingerprint if self.overwrite and not self.overwrite.is_foreign else b""
        length = int.from_bytes(known[:2], "big")
        return length >= LEAST_CONCLUSIVE_BYTES and fingerprint_of(data[:length]) == known

    def _is_restart(self, overwrite: Overwrite, offset: int, data: memoryview) -> bool:
        """Returns whether a write repeats the unfinished overwrite. Raises CannotResume if it may continue it."""
        length = int.from_bytes(overwrite.fingerprint[:2], "big")
        is_repeated = fingerprint_of(data[:length]) == overwrite.fingerprint
        if not offset:
            if not (self.is_append or self.expects_empty):
                return False
            if self._repeats(data):
                return True
            may_repeat = is_repeated if length else overwrite.hides_size or self.expects_empty
            if self.is_append and not (may_repeat or self.reported or self.has_listed):
                return False  # the client knows no size that it could have skipped, so this is an append
        raise CannotResume(UNFINISHED)

    def _check_reported(self, offset: int, size: int, is_published: bool) -> None:
        """Raises CannotResume if the write continues something other than what the upload has."""
        if offset and offset == self.taken_size:
            raise CannotResume(DELIVERED)
        if self.reported is None or not self.reported.size:
            return
        expected, kind = self.reported
        is_own = kind in (PARTIAL, TAKEN, SAVED_OVERWRITE)
        if offset != expected and not (is_own and self.is_append):
            return
        if kind == TAKEN:
            raise CannotResume(DELIVERED)
        if is_own and is_published:
            raise CannotResume(REPLACED)
        if expected > size and not (self.is_append and is_published):
            raise CannotResume(f"cannot resume at byte {expected}, because the server has {size} bytes")

    async def _replaces(self, fingerprint: bytes, *, hides_size: bool = True) -> None:
        if self.record is not None:
            self.record.schedule(fingerprint, hides_size=hides_size)
            if self.overwrite is not None:  # the row must name this session, so that its publish deletes the row
                await self.record.flush()
