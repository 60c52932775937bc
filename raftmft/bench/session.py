"""One SFTP session through the OpenSSH client, so that the transport is the one that real users have.

`ssh -s HOST sftp` does the encryption in its own process, and this module builds and counts the packets. Files are
transferred as OpenSSH's `sftp` does it: in 32 KiB pieces, with 64 in flight. Each mebibyte of a file begins with unique
bytes, to defeat deduplication.
"""

from __future__ import annotations

import asyncio
import os
import struct
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress

from raftmft.core.manifest import CHUNK_SIZE
from raftmft.errors import RaftmftError
from raftmft.immutable import immutable
from raftmft.protocols.ssh.sftp import packets, status

PIECE = 32 << 10
UNDER_WAY = 64
START_LIMIT_S = 30.0
END_LIMIT_S = 5.0
STALL_LIMIT_S = 600.0
STAMP = struct.Struct(">QQ")
MAX_REPLY = 1 << 20
_BYTES = os.urandom(PIECE)
_TO_READ = struct.pack(">II", packets.FXF_READ, 0)
_TO_WRITE = struct.pack(">II", packets.FXF_WRITE | packets.FXF_CREAT | packets.FXF_TRUNC, 0)

Took = Callable[[str, float, int], None]
"""Called for each operation with its name, its duration in seconds, and the file bytes that it transferred."""


class SessionLost(RaftmftError):
    """The session could not be opened, or has ended."""


class OperationRefused(RaftmftError):
    """The server responded to an operation with an error or with wrong data."""

    def __init__(self, code: int, text: str) -> None:
        super().__init__(text)
        self.code = code


@immutable
class UploadedFile:
    """A file that was uploaded: its size and the bytes that it begins with."""

    size: int
    stamp: bytes


class BenchSession:
    """Runs one operation at a time and reports it to `took`. All operations can raise SessionLost and
    OperationRefused.
    """

    def __init__(self, process: asyncio.subprocess.Process, took: Took) -> None:
        assert process.stdin is not None and process.stdout is not None
        self._process = process
        self._stdin = process.stdin
        self._stdout = process.stdout
        self._took = took
        self._number = self._stamps = 0
        self._mark = int.from_bytes(os.urandom(8), "big")

    @classmethod
    async def open(cls, command: Sequence[str], took: Took) -> BenchSession:
        """Opens a session with this ssh command line."""
        began = time.perf_counter()
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            limit=2 * MAX_REPLY,
        )
        self = cls(process, took)
        try:
            async with asyncio.timeout(START_LIMIT_S):
                self._stdin.write(b"\0\0\0\x05\x01\0\0\0\x03")
                await self._packet()
        except SessionLost:  # ssh exits and prints the reason
            raise SessionLost(await self._last_words()) from None
        except BaseException as error:
            process.kill()
            await process.wait()
            if isinstance(error, TimeoutError):
                raise SessionLost("the server did not answer") from None
            raise
        took("login", time.perf_counter() - began, 0)
        return self

    async def close(self) -> None:
        """Closes the session, and kills its process if it does not exit in time."""
        self._stdin.close()
        try:
            async with asyncio.timeout(END_LIMIT_S):
                await self._process.wait()
        except TimeoutError:
            self._process.kill()
            await self._process.wait()

    async def abort(self) -> None:
        """Kills the client without waiting for the server. Does nothing if the session is closed."""
        if self._process.returncode is None:
            with suppress(ProcessLookupError):
                self._process.kill()
            await self._process.communicate()  # wait() would block until the unread replies are consumed

    @property
    def pid(self) -> int:
        """The id of the ssh process."""
        return self._process.pid

    async def _last_words(self) -> str:
        assert self._process.stderr is not None
        try:
            async with asyncio.timeout(END_LIMIT_S):
                said = (await self._process.stderr.read()).decode(errors="replace").strip().splitlines()
        except TimeoutError:
            said = []
            self._process.kill()
        await self._process.wait()
        return said[-1] if said else "the server ended the session"

    async def put(self, path: str, size: int, is_enough: Callable[[], bool] = lambda: False) -> UploadedFile:
        """Uploads a file. Once `is_enough` returns True, the file is completed at the size that it has reached."""
        stamp = self._stamp()
        handle = await self._timed("open to write", packets.OPEN, _text(path), _TO_WRITE)
        offset = 0
        sent = deque[tuple[float, int]]()
        while offset < size or sent:
            while offset < size and len(sent) < UNDER_WAY:
                length = min(PIECE, size - offset)
                head = b"" if offset % CHUNK_SIZE else stamp if not offset else self._stamp()
                self._send(
                    packets.WRITE,
                    _text(handle),
                    struct.pack(">QI", offset, length),
                    head[:length],
                    memoryview(_BYTES)[len(head) : length],
                )
                sent.append((time.perf_counter(), length))
                offset += length
            await self._stdin.drain()
            await self._answer()
            began, length = sent.popleft()
            self._took("write", time.perf_counter() - began, length)
            if is_enough():
                size = offset
        await self._timed("close", packets.CLOSE, _text(handle))
        return UploadedFile(size, stamp[:size])

    async def get(self, path: str, stored: UploadedFile) -> None:
        """Downloads a file that was uploaded."""
        handle = await self._timed("open to read", packets.OPEN, _text(path), _TO_READ)
        offset = got = 0
        sent = deque[float]()
        while offset < stored.size or sent:
            while offset < stored.size and len(sent) < UNDER_WAY:
                length = min(PIECE, stored.size - offset)
                self._send(packets.READ, _text(handle), struct.pack(">QI", offset, length))
                sent.append(time.perf_counter())
                offset += length
            await self._stdin.drain()
            data = await self._answer()
            if not got and not data.startswith(stored.stamp):
                raise OperationRefused(status.FAILURE, f"{path} was downloaded with different content")
            got += len(data)
            self._took("read", time.perf_counter() - sent.popleft(), len(data))
        if got != stored.size:
            raise OperationRefused(status.FAILURE, f"{path} was downloaded with {got} of {stored.size} bytes")
        await self._timed("close", packets.CLOSE, _text(handle))

    async def write(self, path: str, data: bytes) -> None:
        """Uploads these bytes, a piece at a time."""
        handle = _text(await self._call(packets.OPEN, _text(path), _TO_WRITE))
        for offset in range(0, len(data), PIECE):
            await self._call(packets.WRITE, handle, struct.pack(">Q", offset), _text(data[offset : offset + PIECE]))
        await self._call(packets.CLOSE, handle)

    async def read(self, path: str) -> bytes:
        """Downloads a whole file into memory."""
        data = bytearray()
        await self.stream(path.encode(), data.extend)
        return bytes(data)

    async def stream(self, path: bytes, consume: Callable[[bytes], object]) -> int:
        """Downloads a file of any size, passes its pieces to `consume` in order, and returns the number of bytes."""
        handle = _text(await self._call(packets.OPEN, _text(path), _TO_READ))
        sent = deque[int]()
        replies = dict[int, bytes]()
        offset = 0
        size = 0
        window = 2
        end: bytes | None = None
        while sent or end is None:
            while end is None and len(sent) < window:
                self._send(packets.READ, handle, struct.pack(">QI", offset, PIECE))
                sent.append(self._number)
                offset += PIECE
            while sent[0] not in replies:  # Replies may arrive in any order.
                reply = await self._packet_within(STALL_LIMIT_S)
                replies[int.from_bytes(reply[1:5], "big")] = reply
            reply = replies.pop(sent.popleft())
            if end is None and reply[0] == packets.STATUS:
                end = reply
            elif end is None:
                consume(reply[9:])
                size = size + len(reply) - 9
                window = min(window + 1, UNDER_WAY)
        await self._call(packets.CLOSE, handle)
        if (refusal := _refusal(end)).code != status.EOF:
            raise refusal
        return size

    async def size(self, path: str) -> int | None:
        """Returns the size of a file, or None if the server refuses the request."""
        try:
            return int.from_bytes((await self._call(packets.STAT, _text(path)))[:8], "big")
        except OperationRefused:
            return None

    async def make_folder(self, path: str) -> None:
        """Creates a directory."""
        await self._call(packets.MKDIR, _text(path), b"\0\0\0\0")

    async def remove(self, path: str, *, is_folder: bool = False) -> None:
        """Removes a file or directory, if it exists."""
        try:
            await self._call(packets.RMDIR if is_folder else packets.REMOVE, _text(path))
        except OperationRefused as refusal:
            if refusal.code != status.NO_SUCH_FILE:
                raise

    # --- packets -----------------------------------------------------------------------------------------------------
    def _stamp(self) -> bytes:
        self._stamps += 1
        return STAMP.pack(self._mark, self._stamps)

    async def _timed(self, name: str, kind: int, *fields: bytes) -> bytes:
        began = time.perf_counter()
        answer = await self._call(kind, *fields)
        self._took(name, time.perf_counter() - began, 0)
        return answer

    async def _call(self, kind: int, *fields: bytes) -> bytes:
        self._send(kind, *fields)
        return await self._answer()

    def _send(self, kind: int, *fields: bytes | memoryview) -> None:
        self._number += 1
        self._stdin.write(b"".join((struct.pack(">IBI", 5 + sum(map(len, fields)), kind, self._number), *fields)))

    async def _answer(self) -> bytes:
        """Returns the payload of the next reply: a handle, data, or b"" for OK."""
        body = await self._packet()
        if body[0] == packets.STATUS:
            if int.from_bytes(body[5:9], "big") != status.OK:
                raise _refusal(body)
            return b""
        return body[9:]

    async def _packet_within(self, limit_s: float) -> bytes:
        try:
            async with asyncio.timeout(limit_s):
                return await self._packet()
        except TimeoutError:
            raise SessionLost(f"the server did not answer within {limit_s:g} s") from None

    async def _packet(self) -> bytes:
        try:
            (length,) = struct.unpack(">I", await self._stdout.readexactly(4))
            if not 1 <= length <= MAX_REPLY:
                raise SessionLost("the server does not speak SFTP")
            return await self._stdout.readexactly(length)
        except asyncio.IncompleteReadError, ConnectionError:
            raise SessionLost("the session ended") from None


def _refusal(reply: bytes) -> OperationRefused:
    code, length = struct.unpack_from(">II", reply, 5)
    return OperationRefused(code, reply[13 : 13 + length].decode(errors="replace"))


def _text(value: str | bytes) -> bytes:
    data = value.encode() if isinstance(value, str) else value
    return struct.pack(">I", len(data)) + data
