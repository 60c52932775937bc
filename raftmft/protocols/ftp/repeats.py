"""Keeps the next file of a name from being taken for a block of the previous one (core/fs/blocks.py).

While an upload waits for further blocks, no rule moves it away. A client that always resumes would find it, and skip
that many bytes of its next file. A sender of blocks knows its own offset, so asking for the offset ends the wait.
"""

from __future__ import annotations

from contextlib import suppress

from raftmft.core.fs.blocks import MAX_WAITING_PER_SESSION
from raftmft.files.errors import FILE_ERRORS, CannotResume
from raftmft.protocols.ftp.session import FtpSession
from raftmft.wire.client_guesses import Guess
from raftmft.wire.worker.failures import UPLOAD
from raftmft.wire.worker.uploads import FinishBlocks


def note_stored(session: FtpSession, path: bytes) -> None:
    """Remembers an upload, so that commands for other names need no request to the node."""
    session.stored_names.append(_name(path))
    del session.stored_names[:-MAX_WAITING_PER_SESSION]


async def before_size(session: FtpSession, path: bytes) -> None:
    """Finishes the previous upload, unless the client may only be verifying it."""
    if session.data_port is not None or Guess.NEVER_VERIFIES.applies_to(session.client.software):
        await _finish(session, path, is_resume=True)


async def before_upload(session: FtpSession, path: bytes, *, truncates: bool) -> None:
    """Finishes the previous upload, unless this is its next block."""
    try:
        await _finish(session, path, is_resume=not truncates, only_after_size=not truncates)
    except CannotResume as refusal:
        await session.files.parts().failures.report(UPLOAD, path, refusal)
        raise


async def _finish(session: FtpSession, path: bytes, *, is_resume: bool, only_after_size: bool = False) -> None:
    """Returns when a rule has taken the file, if one is going to. Raises CannotResume if it is too slow."""
    user = session.files.user
    resolved = None
    if _name(path) in session.stored_names:
        with suppress(*FILE_ERRORS):  # the command itself reports a bad path
            resolved = await session.files.resolve(path)
    if resolved is not None and (not only_after_size or resolved in user.reported_sizes):
        is_in_the_way = await session.files.parts().lookup.ask(FinishBlocks(user.id, resolved))
        if is_in_the_way and is_resume:
            raise CannotResume("the previous file of this name is still being delivered")


def _name(path: bytes) -> bytes:
    return path.rpartition(b"/")[2]
