"""The protocol of `scp -O` and of scp before OpenSSH 9. Each channel runs one command on a FileSession.

The sender writes one line for each item. The receiver replies with a zero byte, or with \\x01 and a line of text for an
error that affects only this item, after which both continue. `C0644 5 name` announces a file of five bytes, which
follow with a zero byte after them. `D0755 0 name` enters a directory and `E` leaves it. `T1 0 2 0` gives the
modification and access times of the next item. OpenSSH's scp.c is the only specification, and this module uses its
error texts.

The zero byte after an uploaded file publishes it, and the reply is sent once it is published. If the client disconnects
earlier, it leaves a partial upload. If it reports an error instead, nothing is kept. A download reads one pinned
version, so the announced size is always correct. If content cannot be read, the channel ends early. scp.c sends padding
instead, which would make the file look complete.
"""

from __future__ import annotations

import asyncio
import logging
import os
import re
from collections.abc import AsyncIterator
from errno import E2BIG, EACCES, EEXIST, EFBIG, EISDIR, ELOOP, ENOENT, ENOTDIR
from typing import NamedTuple

from raftmft.core.manifest import MAX_FILE_SIZE
from raftmft.core.outcome import Code
from raftmft.files.attrs import MODE_BITS, FileAttrs
from raftmft.files.errors import FILE_ERRORS, FileError, FileTooLarge, Reason, Refused, describe, is_forbidden_name
from raftmft.files.handles import DirectoryHandle, Handle
from raftmft.files.paths import BadPath
from raftmft.files.session import FileSession
from raftmft.files.whole_upload import announce_size
from raftmft.logs.lines import fields
from raftmft.protocols.ssh.common.channel import Channel
from raftmft.protocols.ssh.scp.byte_stream import ByteStream, StreamClosed
from raftmft.protocols.ssh.scp.command_line import Command, TooManyPaths, expand

log = logging.getLogger(__name__)

MAX_LINE_BYTES = 8192
BLOCK_BYTES = 256 << 10
TURNS = 32
"""The command yields to the event loop after this many blocks."""
LATEST_S = (1 << 32) - 1

_ENTRY = re.compile(rb"([CD])([0-7]{3,6}) ([0-9]{1,19}) (.*)", re.DOTALL)
_TIMES = re.compile(rb"T([0-9]{1,19}) [0-9]{1,6} ([0-9]{1,19}) [0-9]{1,6}")
_REASONS = {
    Code.NOT_FOUND: ENOENT,
    Code.NOT_A_DIRECTORY: ENOTDIR,
    Code.IS_A_DIRECTORY: EISDIR,
    Code.EXISTS: EEXIST,
    Code.LOOP: ELOOP,
    Code.PERMISSION: EACCES,
    Code.DISABLED: EACCES,
    Code.READ_ONLY: EACCES,
}
_BY_REASON = {Reason.NOT_FOUND: ENOENT, Reason.PERMISSION_DENIED: EACCES}


class FatalError(Exception):
    """The command cannot continue. The client already knows the reason."""


class Level(NamedTuple):
    """The target, or a directory that is being received. `attrs` are set after all its entries have arrived."""

    path: bytes
    is_directory: bool
    attrs: FileAttrs | None


class Scp:
    """Serves one scp command in its own task. The channel's events are passed on to `stream`."""

    def __init__(self, channel: Channel, is_clear: asyncio.Event, command: Command, files: FileSession) -> None:
        self.stream = ByteStream(channel, is_clear)
        self._channel = channel
        self._command = command
        self._files = files
        self._errors = 0
        self.task = asyncio.get_running_loop().create_task(self._run())

    @property
    def heard_s(self) -> float:
        """The monotonic time at which data last arrived."""
        return self.stream.heard_s

    def feed(self, *pieces: bytes | memoryview) -> None:
        """Called with data from the client."""
        self.stream.feed(*pieces)

    def eof(self) -> None:
        """Called when the client has finished sending."""
        self.stream.eof()

    def lost(self) -> None:
        """Called when the channel is closed or lost."""
        self.stream.lost()
        self._files.connection_lost()

    def pause_writing(self) -> None:
        """Called when the client has stopped reading."""
        self.stream.pause_writing()

    def resume_writing(self) -> None:
        """Called when the client is reading again."""
        self.stream.resume_writing()

    async def _run(self) -> None:
        is_done = False
        try:
            await (self._send() if self._command.sends else self._receive())
            is_done = not self._errors
        except StreamClosed, FatalError:
            pass
        except Exception:
            log.exception("an scp command failed", extra=fields(**self._files.user.about))
            self._write_stderr("internal error; see the server's log")
        finally:
            await self._files.close()
            if not self.stream.is_lost:
                self._channel.exit(0 if is_done else 1)

    # --- sending ---------------------------------------------------------------------------------
    async def _send(self) -> None:
        await self._answer()
        for path in await self._paths():
            directories: list[tuple[bytes, AsyncIterator[bytes]]] = []
            await self._send_one(path, directories)
            while directories:
                directory, names = directories[-1]
                try:
                    name = await anext(names, None)
                except FILE_ERRORS as error:
                    await self._report_error(directory, error)
                    name = None
                if name is not None:
                    await self._send_one(directory.rstrip(b"/") + b"/" + name, directories)
                    continue
                directories.pop()
                await self.stream.write(b"E\n")
                await self._answer()

    async def _send_one(self, path: bytes, directories: list[tuple[bytes, AsyncIterator[bytes]]]) -> None:
        """Sends a file, or announces a directory and appends it to `directories`."""
        path = path.rstrip(b"/") or path[:1]
        try:
            handle = await self._files.open_read(path)
        except FILE_ERRORS as error:
            await self._report_error(path, error)
            return
        is_received = is_gone = False
        try:
            attrs = self._files.attrs_of(handle)
            is_directory = isinstance(handle, DirectoryHandle)
            if is_directory and not self._command.recursive:
                await self._report_error(path, "not a regular file")
                return
            if self._command.keeps_times:
                await self.stream.write(b"T%d 0 %d 0\n" % (attrs.mtime or 0, attrs.atime or 0))
                if not await self._answer():
                    return
            size = 0 if is_directory else attrs.size or 0
            await self.stream.write(
                b"%c%04o %d %s\n"
                % (b"D" if is_directory else b"C", (attrs.mode or 0) & MODE_BITS, size, await self._name_of(path))
            )
            if not await self._answer():
                return
            if isinstance(handle, DirectoryHandle):
                directories.append((path, (name async for name, _ in self._files.entries(handle))))
                return
            await self._send_bytes(path, handle, size)
            await self.stream.write(b"\0")
            is_received = await self._answer()
        except StreamClosed:
            is_gone = True  # `_run` ends the read as a lost connection
            raise
        finally:
            # Only the client's final reply confirms that it has the file, like a CLOSE in SFTP.
            if is_received:
                await self._files.commit(handle)
            elif not is_gone:
                await self._files.abort(handle)

    async def _send_bytes(self, path: bytes, handle: Handle, size: int) -> None:
        offset = turns = 0
        while offset < size:
            length = min(BLOCK_BYTES, size - offset)
            try:
                parts = self._files.try_read(handle, offset, length)
                content = await self._files.read(handle, offset, length) if parts is None else None
                count = sum(map(len, parts or ())) if content is None else content.size
                if not count:  # the session's own upload was truncated meanwhile
                    raise FileError(Reason.END_OF_FILE)
            except FILE_ERRORS as error:
                self._write_stderr(f"{path.decode(errors='replace')}: {reason(error)}")
                raise FatalError from error
            if content is None:
                await self.stream.write(b"".join(parts or ()))
            else:
                async for piece in content:
                    await self.stream.write(bytes(piece))
            if self.stream.is_lost:
                raise StreamClosed
            offset += count
            turns += 1
            if turns % TURNS == 0:
                await asyncio.sleep(0)

    async def _name_of(self, path: bytes) -> bytes:
        """Returns the name to announce to the client. The home has no name, so it gets the user's."""
        name = path.rpartition(b"/")[2]
        if name in (b"", b".", b".."):
            name = ((await self._files.resolve(path)) or (self._files.user.user_bytes,))[-1]
        return escape_newlines(name)

    # --- receiving -------------------------------------------------------------------------------
    async def _receive(self) -> None:
        paths = await self._paths()
        if len(paths) != 1:
            await self._report_error(b"", "ambiguous target")
            raise FatalError
        is_directory, why = await self._check_directory(paths[0])
        if self._command.to_directory and not is_directory:
            await self._report_error(paths[0], why)
            raise FatalError
        levels = [Level(paths[0], is_directory, None)]
        times: FileAttrs | None = None
        await self.stream.write(b"\0")
        while levels and (line := await self.stream.line(MAX_LINE_BYTES)) is not None:
            await asyncio.sleep(0)  # a client that never waits for replies would otherwise block the event loop
            if line[:1] in (b"\x01", b"\x02"):
                self._errors += 1
                if line[0] == 2:
                    raise FatalError
            elif line == b"E":
                await self._leave(levels.pop())
            elif found := _TIMES.fullmatch(line):
                changed_s = int(found[1])
                read_s = int(found[2])
                times = FileAttrs(mtime=changed_s, atime=read_s) if max(changed_s, read_s) <= LATEST_S else None
                await self.stream.write(b"\0")
            elif entry := _ENTRY.fullmatch(line):
                await self._receive_one(entry, levels, times or FileAttrs())
                times = None
            else:
                await self._report_error(b"protocol error", "expected control record")
                raise FatalError
        if len(levels) > 1:
            raise StreamClosed

    async def _receive_one(self, entry: re.Match[bytes], levels: list[Level], attrs: FileAttrs) -> None:
        """Receives a file, or enters a directory and appends it to `levels`."""
        name = entry[4]
        level = levels[-1]
        mode = int(entry[2], 8) & MODE_BITS
        if name in (b"", b".", b"..") or b"/" in name:
            await self._report_error(b"error: unexpected filename", name.decode("utf-8", "surrogateescape"))
            raise FatalError
        path = level.path.rstrip(b"/") + b"/" + name if level.is_directory else level.path
        if self._command.keeps_times:
            attrs.mode = mode
        if entry[1] == b"C":
            await self._receive_file(path, int(entry[3]), mode, attrs)
            return
        if not self._command.recursive:
            await self._report_error(b"protocol error", "received directory without -r")
            raise FatalError
        is_directory, why = await self._check_directory(path)
        try:
            if not is_directory:
                await self._files.mkdir(path, mode)
        except FILE_ERRORS as error:
            is_file = isinstance(error, Refused) and error.code == Code.EXISTS
            await self._report_error(path, why if is_file else error)
            return
        levels.append(Level(path, True, attrs))
        await self.stream.write(b"\0")

    async def _leave(self, level: Level) -> None:
        if level.attrs is not None and level.attrs.settable():
            try:
                await self._files.set_attrs(level.path, level.attrs)
            except FILE_ERRORS as error:
                await self._report_error(level.path, error)
                return
        await self.stream.write(b"\0")

    async def _receive_file(self, path: bytes, size: int, mode: int, attrs: FileAttrs) -> None:
        if size > MAX_FILE_SIZE:
            too_large = FileTooLarge()
            await self._files.report_refused_upload(path, too_large)
            await self._report_error(path, os.strerror(EFBIG))
            return
        try:
            handle = await self._files.open_write(path, mode=mode)
        except FILE_ERRORS as error:
            await self._report_error(path, error)
            return
        try:
            await self.stream.write(b"\0")
            failure = await self._receive_bytes(handle, size)
            is_good = await self._answer()
        except StreamClosed:
            await self._files.suspend(handle)
            raise
        except FatalError:
            await self._files.abort(handle)
            raise
        if not is_good:
            await self._files.abort(handle)
            await self._report_error(path, "discarded because it was not sent completely")
            return
        try:
            if failure is None and attrs.settable():
                await self._files.set_attrs_of(handle, attrs)
        except FILE_ERRORS as error:
            failure = error
        try:
            await self._files.commit(handle)
        except FILE_ERRORS as error:
            failure = failure or error
        if failure is not None:
            await self._report_error(path, failure)
        else:
            await self.stream.write(b"\0")

    async def _receive_bytes(self, handle: Handle, size: int) -> Exception | None:
        """Receives the content of a file. Returns the error after which the rest was discarded, if there was one."""
        failure: Exception | None = None
        offset = 0
        while offset < size:
            data = memoryview(await self.stream.some(min(BLOCK_BYTES, size - offset)))
            try:
                if not offset:
                    await announce_size(self._files, handle, size)
                if failure is not None:
                    await self._files.discard(handle, offset, len(data))
                elif not self._files.try_write(handle, offset, data):
                    await self._files.write(handle, offset, data)
            except FILE_ERRORS as error:
                failure = failure or error
            offset += len(data)
        return failure

    # --- both ------------------------------------------------------------------------------------
    async def _paths(self) -> list[bytes]:
        paths: list[bytes] = []
        try:
            for word in self._command.words:
                paths += await expand(self._files, word)
        except TooManyPaths as error:
            await self._report_error(b"", os.strerror(E2BIG))
            raise FatalError from error
        except FILE_ERRORS as error:
            await self._report_error(b"", error)
            raise FatalError from error
        return paths

    async def _check_directory(self, path: bytes) -> tuple[bool, str]:
        """Returns whether the path is a directory, and the error text to use if it is not."""
        try:
            attrs = await self._files.stat(path)
        except FILE_ERRORS as error:
            return False, reason(error)
        return (attrs.mode or 0) & 0o170000 == 0o040000, os.strerror(ENOTDIR)

    async def _answer(self) -> bool:
        """Reads the client's status byte and returns whether it reports success.

        Raises FatalError if the client reports a fatal error, and StreamClosed at the end of input.
        """
        (status,) = await self.stream.some(1)
        if status == 0:
            return True
        self._errors += 1
        await self.stream.line(MAX_LINE_BYTES)
        if status != 1:
            raise FatalError
        return False

    async def _report_error(self, path: bytes, why: str | Exception) -> None:
        """Sends an error in the protocol, after which the client can continue with the next item."""
        self._errors += 1
        text = why if isinstance(why, str) else reason(why)
        line = (path + b": " if path else b"") + text.encode("utf-8", "surrogateescape")
        await self.stream.write(b"\x01scp: " + escape_newlines(line) + b"\n")

    def _write_stderr(self, text: str) -> None:
        """Writes an error to standard error, for situations in which the protocol cannot carry one."""
        if not self.stream.is_lost and not self._channel.is_closing():
            self._channel.write_stderr(f"scp: {text}\n".encode())


def reason(error: Exception) -> str:
    """Returns the text for an error: that of the matching errno if there is one."""
    if is_forbidden_name(error):
        return describe(error)[1]
    if isinstance(error, Refused) and error.code in _REASONS:
        return os.strerror(_REASONS[Code(error.code)])
    if isinstance(error, BadPath):
        return str(error)
    kind, text = describe(error)
    return os.strerror(_BY_REASON[kind]) if kind in _BY_REASON else text


def escape_newlines(text: bytes) -> bytes:
    """Escapes the newlines in a name or message as OpenSSH does."""
    return text.replace(b"\\", b"\\\\").replace(b"\n", b"\\^J") if b"\n" in text else text
