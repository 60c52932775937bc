"""How open files end: a client's CLOSE publishes, everything else leaves a partial or nothing. An fsync publishes, too,
and the file stays open.

A file that was opened with APPEND, and was published by somebody else meanwhile, gets what was appended at its new end:
the bytes are written again behind the newer version and published on that (docs/contract.md, "What each session sees of
a name"). The upload stays the same one to its node, so that it is published once.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.files.errors import Refused
from raftmft.files.limits import MAX_DATA
from raftmft.files.lookup import Lookup
from raftmft.files.user_session import UserSession
from raftmft.files.write.upload import Upload
from raftmft.wire.worker.uploads import CurrentBase

LAST_CHECKPOINT_S = 4.0
"""What the last checkpoint of an interrupted upload may take; what earlier ones covered is kept anyway."""
MAX_REBASES = 32
"""Each one means that another session's version was published in between: some session always gets on."""


async def publish(lookup: Lookup, session: UserSession, upload: Upload) -> None:
    """A CLOSE: publishes what changed; on any trouble the upload ends as a partial and the trouble is raised."""
    try:
        if not upload.is_changed and upload.saves.failure is None:
            if upload.is_told_at_close and not upload.is_removed:
                await upload.commit_end(keep=False)
            elif session.uploads() == [upload]:
                upload.release()
            else:  # as long as it is listed, it would hide an older one of the same file
                await upload.end(keep=False)
            return
        published = await _publish(lookup, upload)
        if published is not upload:
            published.close()
    except RaftmftError:
        await upload.end(keep=True)
        raise
    finally:
        session.closed(upload)
        upload.ended()


async def sync(lookup: Lookup, upload: Upload) -> None:
    """An fsync: publishes what changed, as a CLOSE does, and the upload goes on from there. Trouble poisons it, and is
    raised.
    """
    upload.saves.check()
    if not upload.is_changed:
        return
    try:
        published = await _publish(lookup, upload, goes_on=True)
    except RaftmftError as trouble:
        upload.saves.poison(trouble)
        raise
    if published is not upload:
        upload.follow(published)
        published.close()


async def _publish(lookup: Lookup, upload: Upload, *, goes_on: bool = False) -> Upload:
    """What was published in the end: `upload`, or what it appended over a newer version, which is to be closed."""
    latest, attempt = upload, 0
    while True:
        try:
            await latest.publish(goes_on=goes_on)
            return latest
        except BaseException as trouble:
            is_rebased = isinstance(trouble, Refused) and trouble.code == Code.CONFLICT and (
                latest.appended_from is not None and attempt < MAX_REBASES)
            if not is_rebased:
                if latest is not upload:
                    latest.close()
                raise
        before, attempt = latest, attempt + 1
        try:
            latest = await _rebase(lookup, before)
        finally:
            if before is not upload:
                before.close()


async def _rebase(lookup: Lookup, upload: Upload) -> Upload:
    """The same upload over the file's present version, with what was appended at its end."""
    start = upload.appended_from
    assert start is not None
    fresh = upload.over_base(await lookup.ask(CurrentBase(upload.session, upload.id)))
    try:
        while start < upload.size:
            data = await upload.read(start, MAX_DATA)
            await fresh.write(0, memoryview(data))  # an appending upload writes at its end
            start += len(data)
    except BaseException:
        fresh.close()
        raise
    return fresh


async def drop(session: UserSession, upload: Upload) -> None:
    """Ends an upload whose bytes are known to be wrong: nothing of it stays, and nothing is raised."""
    with suppress(RaftmftError):
        await upload.checkpoints.stop()
    await upload.end(keep=False)
    session.closed(upload)
    upload.ended()


async def let_go(session: UserSession, upload: Upload) -> None:
    """Any other end: the latest bytes become the partial's, if that is possible; nothing is raised."""
    if not upload.file and not upload.is_removed:
        # What earlier checkpoints covered is kept anyway, and there is nobody left to tell of trouble.
        with suppress(RaftmftError, TimeoutError):
            async with asyncio.timeout(LAST_CHECKPOINT_S):
                await upload.checkpoints.now()
    await upload.end(keep=True)
    session.closed(upload)
    upload.ended()
