"""Lets several handles of one channel write to one file, as they can with OpenSSH's server.

sshfs needs this. It closes files in the background, so when a program closes a file and reopens it, the open can
overtake the close. With a separate upload, the new handle would not see what was just written. Its commit would also be
refused because the file has changed, and sshfs would not report that error.

A second `open_write` therefore joins the existing upload, and all its handles see what any of them has written. A
commit publishes the upload, which continues from that version until its last handle is closed. Other sessions must not
see uncommitted bytes, however. While another handle that has written is still open, a commit publishes nothing and
fails, and its bytes are published with the last such handle. This rarely happens with sshfs, whose delayed close
usually arrives before the next write. An upload to a new name is continued like a partial upload: a new handle also
publishes what others wrote before it was opened.

As on any file system, a sync applies to the file. It publishes what all handles have written, and they stay open.

An open gets a separate upload if it truncates (the last commit replaces the whole file), if it appends (its commit adds
the bytes at the file's new end), or if the existing upload has no changes and its file has a newer version.
"""

from __future__ import annotations

from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.files import closing
from raftmft.files.errors import Refused
from raftmft.files.handles import WriteHandle, WriteMode
from raftmft.files.lookup import Lookup
from raftmft.files.paths import Path
from raftmft.files.write.upload import Upload


async def join(lookup: Lookup, uploads: list[Upload], own: Upload, path: Path, how: WriteMode) -> WriteHandle | None:
    """Returns another handle on `own`, the session's upload at `path`, or None if this open needs a separate upload.

    `uploads` are those of this channel. An upload of another channel is never joined.
    """
    is_appended = own.appends or (how.append and own.file)
    if own not in uploads or own.saves.failure is not None or is_appended or how.truncate or how.exclusive:
        return None
    there = (await lookup.look(path)).entry
    file, version = (there.id, there.version) if there is not None else (0, 0)
    if own.file != file or not (own.is_changed or own.version == version):
        return None
    own.joins += 1
    return WriteHandle(own, readable=how.read, writable=how.write or how.append, is_owner=True)


async def publish(handle: WriteHandle, others: list[WriteHandle]) -> None:
    """Commits a handle while the `others` on its upload stay open.

    Raises Refused if they have unpublished changes. Any other error also poisons the upload, so that their commits fail
    too.
    """
    upload = handle.upload
    upload.saves.check()
    if handle.written < 0 or not upload.is_changed:
        return
    # In a file that was never published, a handle takes over the bytes that were written before it was opened.
    since = 0 if upload.file else handle.opened
    if any(other.written >= since for other in others):
        raise Refused(Code.CONFLICT, "another handle is writing to this file; closing that handle will publish it")
    try:
        await upload.publish(goes_on=True)
    except RaftmftError as error:
        upload.saves.poison(error)
        raise
    for other in others:
        other.written = -1


async def sync(lookup: Lookup, upload: Upload, handles: list[WriteHandle]) -> None:
    """Syncs an upload through any of its handles. `handles` are those of this channel that write to it."""
    if upload.is_removed or upload.is_ended or not handles:
        # An upload without a name cannot be published. One that another channel writes must not be published from here,
        # because a write may be in progress. In both cases, the written bytes are still made durable.
        await upload.checkpoints.now()
        if not (upload.is_removed or upload.is_ended):
            raise Refused(Code.CONFLICT, "another channel is writing to this file; use fsync there to publish it")
        return
    await closing.sync(lookup, upload)
    for handle in handles:
        handle.written = -1
