"""For uploads whose names are generated outside the state machine: by STOU, or by "Keep both" in the web client."""

from __future__ import annotations

from raftmft.files.errors import FILE_ERRORS
from raftmft.files.session import FileSession
from raftmft.wire.worker.failures import UPLOAD
from raftmft.wire.worker.uploads import NoteSentName


async def note_sent_name(files: FileSession, path: bytes, sent: bytes) -> None:
    """Makes limits, inspection and rules judge the coming upload to `path` also by the name that its client gave.

    Raises one of FILE_ERRORS, and reports it for the audit log.
    """
    parts = files.parts()
    parts.begin()
    try:
        await parts.lookup.ask(NoteSentName(files.user.id, await parts.lookup.resolve(path), sent))
    except FILE_ERRORS as error:
        await parts.failures.report(UPLOAD, path, error)
        raise
