"""Several handles of one channel that write to one file, as they would with OpenSSH's server.

sshfs is why: it sends a CLOSE in the background, so that the OPEN of a program that closes a file and opens it again
overtakes it. Had that handle a view of its own, it would not see what was just written, and its CLOSE would be refused
since the file changed meanwhile, which sshfs tells nobody.

So a second OPEN to write joins the upload that is there, and all its handles see what any of them wrote. A CLOSE
publishes it, and the upload goes on from that version until its last handle is closed. But nobody else may see what is
not closed: while another handle that has written is open, too, a CLOSE publishes nothing and says so (FAILURE); what it
wrote is published with the last of them. (An upload to a new name is continued by the next handle that is opened on it,
as a partial is: that handle publishes what others wrote before.) sshfs hardly ever comes to that, since its CLOSE is
late by less than the next WRITE takes.

An fsync is about the file, as on any file system: what all handles wrote is published, and they go on.

Apart stay: what is truncated by OPEN (the last CLOSE wins whole), what is appended (its CLOSE puts it at the file's
new end), and an upload without changes whose file moved on.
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
    """One more handle on `own`, the session's upload that `path` leads to; None if this OPEN is to begin another one.
    `uploads` are the channel's: what another channel writes is not written to from here.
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
    """A CLOSE of a handle that `others` on its upload outlive. Trouble that is not about them poisons the upload: their
    CLOSE will fail, too. It is raised.
    """
    upload = handle.upload
    upload.saves.check()
    if handle.written < 0 or not upload.is_changed:
        return
    # What stood in an unpublished file when the handle was opened is what it continues.
    since = 0 if upload.file else handle.opened
    if any(other.written >= since for other in others):
        raise Refused(Code.CONFLICT, "it is also written through another handle, and is published when that is closed")
    try:
        await upload.publish(goes_on=True)
    except RaftmftError as trouble:
        upload.saves.poison(trouble)
        raise
    for other in others:
        other.written = -1


async def sync(lookup: Lookup, upload: Upload, handles: list[WriteHandle]) -> None:
    """An fsync through any handle on the upload; `handles` are those of this channel that write to it."""
    if upload.is_removed or upload.is_ended or not handles:
        # Without a name there is nothing to publish. What another channel writes, perhaps at this very moment, is not
        # to be published from here; its prefix is made durable all the same.
        await upload.checkpoints.now()
        if not (upload.is_removed or upload.is_ended):
            raise Refused(Code.CONFLICT, "another channel writes it: an fsync there publishes it")
        return
    await closing.sync(lookup, upload)
    for handle in handles:
        handle.written = -1
