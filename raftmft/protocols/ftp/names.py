"""The commands on names and attributes, which need no data connection."""

from __future__ import annotations

import asyncio
import stat

from raftmft.files.attrs import FileAttrs
from raftmft.files.digests import DigestRequest
from raftmft.files.errors import Refused
from raftmft.files.failures import reason_of
from raftmft.files.paths import path_bytes
from raftmft.files.sender_view import Query
from raftmft.files.stream_upload import progress_at
from raftmft.protocols.ftp import arguments, repeats
from raftmft.protocols.ftp.listing_formats import time_text
from raftmft.protocols.ftp.listings import find
from raftmft.protocols.ftp.parameters import HASHES
from raftmft.protocols.ftp.replies import CommandFailed, FtpReply, quoted
from raftmft.protocols.ftp.session import FtpSession, Handler


async def print_directory(session: FtpSession, argument: bytes) -> FtpReply:
    """PWD."""
    return FtpReply(257, quoted(session.directory) + b" is the current directory")


async def change_directory(session: FtpSession, argument: bytes) -> FtpReply:
    """CWD."""
    path = path_bytes(await session.files.resolve(session.path(argument)))
    if not stat.S_ISDIR((await session.files.stat(path)).mode or 0):
        raise CommandFailed(550, "This is not a directory")
    session.directory = path
    return FtpReply(250, "The directory was changed")


async def change_to_parent(session: FtpSession, argument: bytes) -> FtpReply:
    """CDUP: also works if the current directory has been removed."""
    return await change_directory(session, session.directory.rpartition(b"/")[0] or b"/")


async def make_directory(session: FtpSession, argument: bytes) -> FtpReply:
    """MKD."""
    path = session.path(argument)
    await session.files.mkdir(path)
    return FtpReply(257, quoted(path) + b" was created")


async def remove_directory(session: FtpSession, argument: bytes) -> FtpReply:
    """RMD."""
    await session.files.rmdir(session.path(argument))
    return FtpReply(250, "The directory was removed")


async def delete(session: FtpSession, argument: bytes) -> FtpReply:
    """DELE: also discards the user's partial upload."""
    await session.files.remove(session.path(argument))
    return FtpReply(250, "The file was deleted")


async def rename_from(session: FtpSession, argument: bytes) -> FtpReply:
    """RNFR."""
    session.rename_source = None
    path = session.path(argument)
    try:
        await session.files.stat(path, follow=False)
    except Refused as refusal:
        if reason_of(refusal) != "permission":  # the rename itself decides about rights, and is audited
            raise
    session.rename_source = path
    return FtpReply(350, "Send RNTO with the new name")


async def rename_to(session: FtpSession, argument: bytes) -> FtpReply:
    """RNTO: replaces a file that has the new name, as other servers do."""
    if session.rename_source is None:
        raise CommandFailed(503, "Send RNFR first")
    await session.files.rename(session.rename_source, session.path(argument), replace=True)
    return FtpReply(250, "Renamed")


async def size(session: FtpSession, argument: bytes) -> FtpReply:
    """SIZE: the stored size of a file or of the user's partial upload, also in ASCII mode."""
    await repeats.before_size(session, session.path(argument))
    # curl prepares the data connection before it asks where to resume. A client that verifies an upload does not.
    query = Query.SIZE if session.data_port is None else Query.SIZE_BEFORE_TRANSFER
    return FtpReply(213, str(await progress_at(session.files, session.path(argument), query)))


async def modification_time(session: FtpSession, argument: bytes) -> FtpReply:
    """MDTM: with a time before the name, it acts as MFMT, unless a file has all of that as its name."""
    if arguments.begins_with_time(argument) and await find(session.files, session.path(argument)) is None:
        return await set_modification_time(session, argument)
    return FtpReply(213, time_text((await session.files.stat(session.path(argument))).mtime))


async def set_modification_time(session: FtpSession, argument: bytes) -> FtpReply:
    """MFMT."""
    seconds, name = arguments.time_and_path(argument)
    await session.files.set_attrs(session.path(name), FileAttrs(atime=seconds, mtime=seconds))
    return FtpReply(213, b"Modify=%s; %s" % (time_text(seconds).encode(), name))


async def site(session: FtpSession, argument: bytes) -> FtpReply:
    """SITE: only CHMOD, UTIME and HELP."""
    verb, _, rest = argument.partition(b" ")
    if verb.upper() == b"HELP":
        return FtpReply(214, "CHMOD HELP UTIME")
    if verb.upper() == b"UTIME":
        await set_modification_time(session, arguments.utime_as_mfmt(rest))
        return FtpReply(200, "The time was changed")
    if verb.upper() != b"CHMOD":
        raise CommandFailed(500, "Unknown SITE command; see SITE HELP")
    mode, name = arguments.mode_and_path(rest)
    await session.files.set_attrs(session.path(name), FileAttrs(mode=mode))
    return FtpReply(200, "The mode was changed")


async def file_hash(session: FtpSession, argument: bytes) -> FtpReply:
    """HASH (draft-bryan-ftpext-hash): the digest of the stored bytes. ABOR and the end of the session stop it."""
    path = session.path(argument)
    last_byte = max(0, ((await session.files.stat(path)).size or 0) - 1)
    hashing = asyncio.create_task(session.files.digest_path(path, DigestRequest([HASHES[session.hash_name]])))

    def interrupt() -> None:
        hashing.cancel()

    session.interrupt = interrupt
    watching = asyncio.create_task(session.control.watch(interrupt, lambda: FtpReply(213, "Computing a digest")))
    await asyncio.wait([hashing])
    session.interrupt = None
    watching.cancel()
    await asyncio.wait([watching])
    if hashing.cancelled():
        raise CommandFailed(426, "The command was aborted")
    _, digest = hashing.result()
    return FtpReply(213, f"{session.hash_name} 0-{last_byte} {digest.hex()} ".encode() + argument)


COMMANDS: dict[str, Handler] = {
    "PWD": print_directory,
    "XPWD": print_directory,
    "CWD": change_directory,
    "XCWD": change_directory,
    "CDUP": change_to_parent,
    "XCUP": change_to_parent,
    "MKD": make_directory,
    "XMKD": make_directory,
    "RMD": remove_directory,
    "XRMD": remove_directory,
    "DELE": delete,
    "RNFR": rename_from,
    "RNTO": rename_to,
    "SIZE": size,
    "MDTM": modification_time,
    "MFMT": set_modification_time,
    "SITE": site,
    "HASH": file_hash,
}
