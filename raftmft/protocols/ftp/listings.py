"""LIST, NLST, MLSD, MLST and STAT. A listing is sent page by page, so a directory may have any size.

Only a listing in another order than by name is held in memory.
"""

from __future__ import annotations

import stat
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress

from raftmft.files.attrs import FileAttrs
from raftmft.files.errors import FILE_ERRORS, FileError, Refused
from raftmft.files.failures import message_of, reason_of
from raftmft.files.paths import path_bytes
from raftmft.files.sender_view import Query
from raftmft.files.session import FileSession
from raftmft.protocols.ftp import arguments, limits, name_encoding
from raftmft.protocols.ftp.listing_formats import facts_line, is_pattern, matcher
from raftmft.protocols.ftp.replies import CommandFailed, FtpReply, inner_lines, one_line
from raftmft.protocols.ftp.session import FtpSession, Handler
from raftmft.protocols.ftp.transfer import PATIENCE, Transfer
from raftmft.protocols.long_names import longname
from raftmft.wire.worker.ftp import WantsRawNames

LINES_PER_WRITE = 200
Lines = AsyncIterator[bytes]


async def list_long(session: FtpSession, argument: bytes) -> FtpReply:
    """LIST: lines in the format of `ls -l`."""
    return await _send(session, lambda files: _open_ls(session, files, argument, is_long=True))


async def list_names(session: FtpSession, argument: bytes) -> FtpReply:
    """NLST: names that RETR accepts, or with -l the same as LIST."""
    is_long = b"l" in arguments.flags_and_path(argument).flags
    return await _send(session, lambda files: _open_ls(session, files, argument, is_long=is_long))


async def list_facts(session: FtpSession, argument: bytes) -> FtpReply:
    """MLSD: the facts of all names in a directory."""
    return await _send(session, lambda files: _open_facts(session, files, session.path(argument or b".")))


async def describe(session: FtpSession, argument: bytes) -> FtpReply:
    """MLST: the facts of one name."""
    path = session.path(argument or b".")
    attrs = await session.files.stat(path, query=Query.ATTRIBUTES)
    return FtpReply(
        250, "Facts follow", [facts_line(path_bytes(await session.files.resolve(path)), attrs, session.facts)]
    )


async def status(session: FtpSession, argument: bytes) -> FtpReply:
    """STAT: the state of the session or, with an argument, a listing on the control connection."""
    if not argument:
        return FtpReply(
            211,
            "Status of this session",
            [
                b"Logged in as " + session.files.user.user_bytes,
                b"TYPE: " + (b"ASCII" if session.is_ascii else b"BINARY"),
                b"Control connection is " + (b"encrypted" if session.control.stream.is_tls else b"plain text"),
                b"Data connections are " + (b"encrypted" if session.protects_data else b"plain text"),
            ],
        )
    files = session.host.file_session(session.files.user)
    try:
        await _send_status(session, await _open_ls(session, files, argument, is_long=True))
    finally:
        await files.close()
    return FtpReply(213, "End")


async def _send_status(session: FtpSession, lines: Lines) -> None:
    await session.control.send(b"213-Status follows\r\n")
    try:
        async for batch in _batches(session, lines):
            await session.control.send(inner_lines(batch))
    except FILE_ERRORS as error:  # the reply's code cannot be changed any more
        raise CommandFailed(421, f"The listing is incomplete: {message_of(error)}") from None


async def _send(session: FtpSession, open_lines: Callable[[FileSession], Awaitable[Lines]]) -> FtpReply:
    session.restart_offset = 0
    async with Transfer(session) as transfer:
        lines = await open_lines(transfer.files)
        stream = await transfer.connect("Sending the listing")
        async for batch in _batches(session, lines):
            await stream.drain(*PATIENCE)
            data = b"".join(one_line(line) + b"\r\n" for line in batch)
            stream.write(data)
            transfer.bytes += len(data)
        stream.shut_down()
        await stream.drain(*PATIENCE)
        transfer.close_later()
    return FtpReply(226, "The listing is complete")


async def _batches(session: FtpSession, lines: Lines) -> AsyncIterator[list[bytes]]:
    batch: list[bytes] = []
    async for line in lines:
        if session.has_raw_names is None and not name_encoding.is_utf8(line):
            session.has_raw_names = await session.host.ask(WantsRawNames(session.files.user.user))
        batch.append(session.shown(line))
        if len(batch) == LINES_PER_WRITE:
            yield batch
            batch = []
    yield batch


async def _open_facts(session: FtpSession, files: FileSession, path: bytes) -> Lines:
    """Opens a directory, so that a refusal precedes the transfer, and returns its lines."""
    try:
        directory = await files.open_directory(path)
    except Refused as refusal:
        if reason_of(refusal) == "not found" and await find(files, path) is not None:
            raise CommandFailed(501, "This is not a directory; use MLST") from None
        raise
    without_size = [fact for fact in session.facts if fact != "size"]

    async def lines() -> Lines:
        async for name, attrs in files.entries(directory):
            if stat.S_ISLNK(attrs.mode or 0):  # a link to a directory stays a link, or a mirror could loop
                target = await find(files, path + b"/" + name)
                attrs = target if target is not None and stat.S_ISREG(target.mode or 0) else attrs
            yield facts_line(name, attrs, without_size if attrs.size is None else session.facts)

    return lines()


async def _open_ls(session: FtpSession, files: FileSession, argument: bytes, *, is_long: bool) -> Lines:
    """Like `_open_facts`, for a directory, a file, or a pattern in the last name. Names that exist are no patterns."""
    flags, given = arguments.flags_and_path(argument)
    path = session.path(given or b".")
    owner = files.user.owner_bytes
    parent, slash, last = given.rpartition(b"/")
    prefix = given.rstrip(b"/") + b"/" if given not in (b"", b".") else b""
    pattern = b"*"
    if given and not given.endswith(b"/"):
        found = await find(files, path, query=Query.ATTRIBUTES if is_long else Query.NO_SIZE)
        if found is None and is_pattern(last):
            prefix = parent + slash
            pattern = last
            path = session.path(prefix or b".")
        elif found is not None and (b"d" in flags or not stat.S_ISDIR(found.mode or 0)):
            return _each([longname(last, found, owner) if is_long else given])
    directory = await files.open_directory(path)
    matches = matcher(pattern)
    shows_hidden = b"a" in flags.lower() or pattern.startswith(b".")

    async def dated_lines() -> AsyncIterator[tuple[int, bytes]]:
        async for name, attrs in files.entries(directory):
            if (shows_hidden or not name.startswith(b".")) and matches(name):
                line = await _long_line(files, path, name, attrs) if is_long else prefix + name
                yield attrs.mtime or 0, line + _type_mark(attrs, is_long) if b"F" in flags else line

    if b"t" in flags or b"r" in flags:
        return _each(await _sorted(dated_lines(), flags))
    return (line async for _, line in dated_lines())


async def _sorted(dated_lines: AsyncIterator[tuple[int, bytes]], flags: bytes) -> list[bytes]:
    """Returns the lines with the newest first for -t, and in reverse for -r. They arrive in the order of the names."""
    rows = []
    size = 0
    async for row in dated_lines:
        rows.append(row)
        size += len(row[1])
        if len(rows) > limits.MAX_SORTED_NAMES or size > limits.MAX_SORTED_BYTES:
            raise CommandFailed(550, "The listing is too long to be sorted; omit -t and -r, or use a pattern")
    if b"t" in flags:
        rows.sort(key=lambda row: -row[0])
    return [line for _, line in (reversed(rows) if b"r" in flags else rows)]


def _type_mark(attrs: FileAttrs, is_long: bool) -> bytes:
    mode = attrs.mode or 0
    return b"/" if stat.S_ISDIR(mode) else b"@" if stat.S_ISLNK(mode) and not is_long else b""


async def _long_line(files: FileSession, directory: bytes, name: bytes, attrs: FileAttrs) -> bytes:
    line = longname(name, attrs, files.user.owner_bytes)
    if stat.S_ISLNK(attrs.mode or 0):
        with suppress(Refused, FileError):  # it has been removed meanwhile
            return line + b" -> " + await files.read_link(directory + b"/" + name)
    return line


async def _each(lines: list[bytes]) -> Lines:
    for line in lines:
        yield line


async def find(
    files: FileSession, path: bytes, *, follow: bool = True, query: Query = Query.NO_SIZE
) -> FileAttrs | None:
    """Returns the attributes at a path, or None if it leads to nothing that the user may see."""
    try:
        return await files.stat(path, follow=follow, query=query)
    except (Refused, FileError) as error:
        if reason_of(error) not in ("not found", "permission"):
            raise
        return None


COMMANDS: dict[str, Handler] = {
    "LIST": list_long,
    "NLST": list_names,
    "MLSD": list_facts,
    "MLST": describe,
    "STAT": status,
}
