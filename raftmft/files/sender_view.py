"""What a sender is told about a name, on every protocol (docs/reference/uploads.md, "What a sender sees").

A client resumes by asking for the size of a name, skipping that many bytes of its own file, and sending the rest. If
the size is that of its whole file, it reports success and sends nothing. Such a *size query* (STAT in SFTP, SIZE in
FTP) must therefore never return a size that is not the progress of that upload. The node adds a `Caveat` to the three
kinds of entries whose size could mislead (wire/worker/sender_facts.py):

- The old version of a file is not shown to the sender that has failed to replace it. The query fails, or returns the
  saved progress, less one byte, to a client that `resumes_overwrites`. Everyone else gets the true size.
- A partial upload may have all bytes, and still has to be published. One byte less is reported.
- A file that a rule has taken exists for the run of the client that uploaded it, and not for the next one.

Readers depend on LSTAT, FSTAT, listings and HTTP's HEAD, so those describe the published file. A client that takes its
offset from them is refused when it writes (write/resume_guard.py), for which the login remembers what it was told.
The exception is lftp's HEAD (`WholeFiles.check_size_query`).

A program may read no more than the size that it was told. A login therefore never has both the progress and a handle
for reading that version: whichever it asks for second is refused.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from enum import Enum, auto

from raftmft.core.values import Overwrite
from raftmft.errors import RaftmftError
from raftmft.files.errors import CannotResume, FileError, Reason
from raftmft.files.handles import WriteMode
from raftmft.files.lookup import Lookup
from raftmft.files.paths import Path
from raftmft.files.user_session import UserSession
from raftmft.files.write.resume_guard import HIDDEN, SAVED_OVERWRITE, UNFINISHED, OverwriteRecord, Reported, ResumeGuard
from raftmft.files.write.upload import Upload
from raftmft.wire.worker.names import GUARDED, OLD_VERSION, PARTIAL, TAKEN, Entry, Found
from raftmft.wire.worker.uploads import Begun, ProbeWriter

MAX_REPORTED = 64
"""How many sizes a login remembers."""
MAX_PROBES = 3
MAX_OLD_VERSIONS = 4096
"""For how many files a login is told the progress. Further size queries fail."""


class Query(Enum):
    """What a protocol passes on of a lookup."""

    NO_SIZE = auto()
    ATTRIBUTES = auto()
    """The size, among the attributes of the published file."""
    SIZE = auto()
    """The size from which the protocol's clients resume, and by which they verify an upload."""
    SIZE_BEFORE_TRANSFER = auto()
    """The same, if the protocol shows that the client is not verifying."""


class SenderView:
    """The view of one FileSession."""

    def __init__(self, lookup: Lookup, user: UserSession) -> None:
        self._lookup = lookup
        self._user = user
        self._reported = user.reported_sizes
        self.is_mount = False
        self.told_progress: set[tuple[int, int]] = set()
        """Like that of the login. Another channel's query does not correct what this one knows."""
        self._downloads: set[int] = set()
        """The files whose next size query is taken for that of a download (Guess.DOWNLOAD)."""

    async def report(self, path: Path, found: Found, query: Query) -> Found:
        """Returns what the client is told about a lookup, and remembers it. Raises one of FILE_ERRORS."""
        if query is Query.NO_SIZE or found.upload:
            return found
        is_size_query = query is not Query.ATTRIBUTES
        if found.entry is not None and found.caveat is not None and found.caveat.kind == OLD_VERSION:
            if self._gets_true_size(found.entry.id, is_size_query):
                found = replace(found, caveat=replace(found.caveat, kind=GUARDED))
            else:
                found = await self.settled(path, found)
        earlier = self._reported.pop(path, None)
        entry = found.entry
        caveat = found.caveat
        if entry is None or entry.kind != "file":
            return found
        if not is_size_query and earlier is not None and earlier.kind in (OLD_VERSION, SAVED_OVERWRITE):
            self._reported[path] = earlier
            return found
        if len(self._reported) >= MAX_REPORTED:
            self._user.has_listed |= bool(self._reported.pop(next(iter(self._reported))).kind)
        size = entry.size
        kind = caveat.kind if caveat else ""
        if caveat is not None and kind == OLD_VERSION:
            self._reported[path] = HIDDEN
            size = self._disclose(entry, caveat.progress)
            kind = SAVED_OVERWRITE if size else OLD_VERSION
        elif caveat is not None and (kind == PARTIAL or (kind == TAKEN and is_size_query)):
            if caveat.progress is None or (kind == TAKEN and query is Query.SIZE_BEFORE_TRANSFER):
                raise FileError(Reason.NOT_FOUND)
            size = caveat.progress
        elif is_size_query and (self.told_progress or self._user.told_progress):
            self.told_progress.discard((entry.id, entry.version))
            self._user.told_progress.discard((entry.id, entry.version))
        self._reported[path] = Reported(size, kind)
        return found if size == entry.size else replace(found, entry=replace(entry, size=size))

    def _gets_true_size(self, file: int, is_size_query: bool) -> bool:
        if file in self._downloads and is_size_query:
            self._downloads.remove(file)
            return True
        if not is_size_query and self._user.resumes_overwrites and len(self._downloads) < MAX_OLD_VERSIONS:
            self._downloads.add(file)
        return self.is_mount or not is_size_query

    def _disclose(self, old: Entry, progress: int | None) -> int:
        """Returns the progress of an overwrite. Raises CannotResume if there is none, or if it could shorten a read."""
        user = self._user
        if (
            progress is None
            or max(len(user.told_progress), len(self.told_progress)) >= MAX_OLD_VERSIONS
            or any(handles.is_reading(old.id) for handles in user.channels)
        ):
            raise CannotResume(UNFINISHED)
        self.told_progress.add((old.id, old.version))
        user.told_progress.add((old.id, old.version))
        return progress

    async def settled(self, path: Path, found: Found) -> Found:
        """Returns a lookup without its caveat if the overwrite is in progress, or else without the caveat's writer.

        A client usually reconnects before the server has noticed that its network or its node has failed, so the writer
        is probed. If it has gone, it may have just finished, so the path is looked up again.
        """
        absent = set[int]()
        while (caveat := found.caveat) is not None and caveat.writer:
            if caveat.writer in absent:
                return replace(found, caveat=replace(caveat, writer=0))
            if len(absent) == MAX_PROBES or await self._is_connected(caveat.writer):
                return replace(found, caveat=None)
            absent.add(caveat.writer)
            found = await self._lookup.look(path)
        return found

    async def _is_connected(self, writer: int) -> bool:
        with suppress(RaftmftError):
            return await self._lookup.ask(ProbeWriter(self._user.id, writer))
        return False

    async def guard(self, upload: Upload, begun: Begun, how: WriteMode, reported: Reported | None) -> None:
        """Makes an upload check its first write. `reported` is the size that the client may continue at."""
        overwrite = None if how.truncate else begun.overwrite
        if overwrite is not None and overwrite.is_foreign and self.is_mount:
            overwrite = None
        elif overwrite is not None and overwrite.writer and reported != HIDDEN:
            with suppress(RaftmftError):
                if (await self.settled(upload.path, await self._lookup.look(upload.path))).caveat is None:
                    overwrite = None
        elif overwrite is None and reported == HIDDEN:  # the file has been replaced since
            overwrite = Overwrite(0, hides_size=False, fingerprint=b"")
        if overwrite or reported or begun.taken_size or begun.overwritten:
            record = OverwriteRecord(upload.link, upload.session, begun.overwritten) if begun.overwritten else None
            upload.guard = ResumeGuard(
                record,
                overwrite,
                reported,
                begun.taken_size,
                has_listed=self._user.has_listed,
                is_append=how.append,
                is_readable=how.read,
                is_emptied=how.truncate,
            )
