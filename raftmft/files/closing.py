"""Ends uploads. A commit publishes, and any other ending leaves a partial upload or nothing. A sync publishes too, and
leaves the upload open.

If another session publishes a file while it is open for appending, the upload is *rebased*: its appended bytes are
written again after the end of the newer version (docs/reference/uploads.md, "What each session sees of a name"). The
upload keeps its id, so that the node publishes it exactly once.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from raftmft.core.outcome import Code
from raftmft.errors import FailureCondition, NoQuorum, OutcomeUnknown, RaftmftError
from raftmft.files.errors import Refused
from raftmft.files.limits import MAX_DATA
from raftmft.files.lookup import Lookup
from raftmft.files.user_session import UserSession
from raftmft.files.write.upload import Upload
from raftmft.wire.worker.uploads import CurrentBase

MAX_REBASES = 32
"""Each rebase means that another session has published a version, so some session always makes progress."""
END_WITHOUT_QUORUM_S = 0.05
"""How long a commit that has already waited for a quorum waits for the upload's end (docs/contract.md, promise 7)."""
_ENDING: set[asyncio.Task[None]] = set()


async def publish(lookup: Lookup, session: UserSession, upload: Upload) -> None:
    """Publishes the upload if it has changed, and ends it. On an error, keeps a partial upload and raises the error."""
    earlier_failure = upload.saves.failure
    try:
        if upload.guard is not None and upload.saves.failure is None:
            upload.guard.check_unwritten(upload.size, is_published=bool(upload.file))
        if not upload.is_changed and upload.saves.failure is None:
            if upload.reports_close and not upload.is_removed:
                await upload.commit_end(keep=False)
            elif session.uploads() == [upload]:
                upload.release()
            else:  # wait for the end, because until then it would hide an older upload of the same file
                await upload.end(keep=False)
            return
        published = await _publish(lookup, upload)
        if published is not upload:
            published.close()
    except RaftmftError as error:
        if earlier_failure is None and _lacks_quorum(error):
            _ENDING.add(ending := asyncio.create_task(upload.end(keep=True)))
            ending.add_done_callback(_ENDING.discard)
            await asyncio.wait([ending], timeout=END_WITHOUT_QUORUM_S)
        else:
            await upload.end(keep=not (upload.file and isinstance(error, Refused)))
        raise
    finally:
        session.closed(upload)
        upload.ended()


def _lacks_quorum(error: RaftmftError) -> bool:
    return isinstance(error, NoQuorum | OutcomeUnknown) or error.condition == FailureCondition.TOO_FEW_REACHABLE


async def sync(lookup: Lookup, upload: Upload) -> None:
    """Publishes the upload if it has changed, and leaves it open. An error poisons the upload and is raised."""
    upload.saves.check()
    if not upload.is_changed:
        return
    try:
        published = await _publish(lookup, upload, goes_on=True)
    except RaftmftError as error:
        upload.saves.poison(error)
        raise
    if published is not upload:
        upload.follow(published)
        published.close()


async def _publish(lookup: Lookup, upload: Upload, *, goes_on: bool = False) -> Upload:
    """Publishes the upload, rebasing it if necessary.

    Returns `upload`, or a rebased copy that the caller must close.
    """
    latest = upload
    attempt = 0
    while True:
        try:
            await latest.publish(goes_on=goes_on)
            return latest
        except BaseException as error:
            is_rebased = (
                isinstance(error, Refused)
                and error.code == Code.CONFLICT
                and (latest.appended_from is not None and latest.saves.failure is None and attempt < MAX_REBASES)
            )
            if not is_rebased:
                if latest is not upload:
                    latest.close()
                raise
        before = latest
        attempt = attempt + 1
        try:
            latest = await _rebase(lookup, before)
        finally:
            if before is not upload:
                before.close()


async def _rebase(lookup: Lookup, upload: Upload) -> Upload:
    """Returns a copy of the upload that has its appended bytes after the end of the file's current version."""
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
    """Discards an upload whose bytes are known to be wrong. Raises nothing."""
    with suppress(RaftmftError):
        await upload.checkpoints.stop()
    await upload.end(keep=False)
    session.closed(upload)
    upload.ended()


async def let_go(session: UserSession, upload: Upload) -> None:
    """Suspends an upload, and keeps its latest bytes in the partial upload if possible. Raises nothing."""
    if (not upload.file or upload.checkpoints.are_made) and not upload.is_removed:
        # Earlier checkpoints are kept in any case, and no client is left to report an error to.
        with suppress(RaftmftError, TimeoutError):
            async with asyncio.timeout(upload.checkpoints.timings.last_s):
                await upload.checkpoints.now()
    await upload.end(keep=True)
    session.closed(upload)
    upload.ended()
