"""What a sender is told about a name, on every protocol (docs/contract.md, "What a sender sees").

A client resumes by asking for the size of a name, skipping that many bytes of its own file, and sending the rest. If
the size is that of its whole file, it reports success and sends nothing. Such a *size query* (STAT in SFTP, SIZE in
FTP) must therefore never return a size that is not the progress of that upload. The node adds a `Caveat` to the three
kinds of entries whose size could mislead (wire/worker/sender_facts.py):

- The old version of a file that the user has begun to replace has the progress 0, unless its writer is still connected.
  A client that `resumes_overwrites` gets the real progress, less one byte.
- A partial upload may have all bytes, and still has to be published. One byte less is reported.
- A file that a rule has taken exists for the run of the client that uploaded it, and not for the next one.

Readers depend on LSTAT, FSTAT, listings and HTTP's HEAD, so those describe the published file. A client that takes its
offset from them is refused when it writes (write/resume_guard.py), for which the login remembers what it was told.

A *mount* (sshfs) has the version string of OpenSSH, but may send a size query for every lookup, and reads no more than
the result. A channel that has shown itself to be one gets the real size of an old version.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from enum import Enum, auto

from raftmft.core.fs.overwrites import Overwrite
from raftmft.errors import RaftmftError
from raftmft.files.errors import FileError, Reason
from raftmft.files.handles import WriteMode
from raftmft.files.lookup import Lookup
from raftmft.files.paths import Path
from raftmft.files.user_session import UserSession
from raftmft.files.write.resume_guard import HIDDEN, SAVED_OVERWRITE, OverwriteRecord, Reported, ResumeGuard
from raftmft.files.write.upload import Upload
from raftmft.wire.worker.names import OLD_VERSION, PARTIAL, TAKEN, Found
from raftmft.wire.worker.uploads import Begun, ProbeWriter

MAX_REPORTED = 64
"""How many sizes a login remembers."""
MAX_PROBES = 3
STALE_SIZE = "the size that was reported for this file is that of an interrupted upload; open it again"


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
        self._lookup, self._user, self._reported = lookup, user, user.reported_sizes
        self.is_mount = False

    def note_query_of_open_file(self, path: Path) -> None:
        """Recognizes a mount by the size query that follows each of its opens for reading.

        Raises FileError, which fails that open, while the mount may have cached a size that is too small.
        """
        self.is_mount = True
        if self._was_told_progress(path):
            raise FileError(Reason.FAILED, STALE_SIZE)

    def _was_told_progress(self, path: Path) -> bool:
        reported = self._reported.get(path)
        return reported is not None and (reported == HIDDEN or reported.kind == SAVED_OVERWRITE)

    async def report(self, path: Path, found: Found, query: Query) -> Found:
        """Returns what the client is told about a lookup, and remembers it. Raises one of FILE_ERRORS."""
        is_size_query = query is not Query.ATTRIBUTES
        if query is Query.NO_SIZE or found.upload or (not is_size_query and self._was_told_progress(path)):
            return found
        if is_size_query and found.caveat is not None:
            found = await self.settled(path, found)
        entry, caveat = found.entry, found.caveat
        self._reported.pop(path, None)
        if entry is None or entry.kind != "file":
            return found
        if caveat is not None and caveat.kind == OLD_VERSION and self.is_mount:
            caveat = replace(caveat, progress=entry.size)
        elif caveat is not None and is_size_query and caveat.saved > 1 and self._user.resumes_overwrites:
            caveat = replace(caveat, kind=SAVED_OVERWRITE, progress=caveat.saved - 1)
        if caveat is not None and (is_size_query or caveat.kind == PARTIAL):
            if caveat.progress is None or (caveat.kind == TAKEN and query is Query.SIZE_BEFORE_TRANSFER):
                raise FileError(Reason.NOT_FOUND)
            entry = replace(entry, size=caveat.progress)
            found = replace(found, entry=entry)
        if len(self._reported) >= MAX_REPORTED:
            del self._reported[next(iter(self._reported))]
        self._reported[path] = Reported(entry.size, caveat.kind if caveat else "")
        return found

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
        if overwrite is not None and overwrite.writer and reported != HIDDEN:
            with suppress(RaftmftError):
                if (await self.settled(upload.path, await self._lookup.look(upload.path))).caveat is None:
                    overwrite = None
        elif overwrite is None and reported == HIDDEN:  # the file has been replaced since
            overwrite = Overwrite(0, hides_size=False, fingerprint=b"")
        if overwrite or reported or begun.taken_size or begun.overwritten:
            record = OverwriteRecord(upload.link, upload.session, begun.overwritten) if begun.overwritten else None
            upload.guard = ResumeGuard(record, overwrite, reported, begun.taken_size, has_listed=self._user.has_listed,
                                       is_append=how.append, is_readable=how.read, is_emptied=how.truncate)
