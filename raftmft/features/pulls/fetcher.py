"""The node's side of a fetch process (process.py): starts it, calls its functions and limits their time.

The process connects when it is first needed. After any error other than a FileError, it is killed, and the next call
starts another one. A lost connection, a hung server, a crashed worker and an ended session are thus all handled alike.
"""

from __future__ import annotations

import socket
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import asdict, dataclass
from typing import Any

import trio

from raftmft.core.pulls.files import RemoteFile
from raftmft.features.pulls.calls import ERRORS, Fetched, Times
from raftmft.features.pulls.idle import MAX_ENTRIES, FetchProcess, IdleProcesses
from raftmft.node.egress.errors import Failed
from raftmft.node.runtime import children
from raftmft.outbound.remote.base import ConnectionStep, FileError, LoginRefused, RemoteEntry, RemoteError, Truncated
from raftmft.outbound.remote.endpoint import Endpoint
from raftmft.text.addresses import address_text
from raftmft.wire.pull import Offer

MODULE = "raftmft.features.pulls.process"

# A call fails unless it ends, or transfers MIN_PROGRESS_BYTES, within MAX_STALL_S. A client's own limits apply to
# single replies.
MAX_STALL_S = 600.0
MIN_PROGRESS_BYTES = 64 << 10

MAX_STORING_S = 3600.0
"""The limit for publishing a file, which includes its inspection."""
MAX_RESOLVE_S = 60.0
MAX_LOGOUT_S = 2.0
MAX_SPOOLED_BYTES = 1 << 30
"""A larger file cannot be rescued. This also ends the reading of an endless file that was refused."""
_FILE_ERRORS = {kind.__name__: kind for kind in ERRORS}
OpenSession = Callable[[socket.socket, str], Awaitable[None]]
"""Passes a socket to a worker, with a new session for the server at an address. It does not close the socket."""


@dataclass(slots=True)
class PullProgress:
    """What a run is doing. `done` and `total` are the bytes of `file`, which is a remote path."""

    phase: str = "queued"
    file: str = ""
    done: int = 0
    total: int = 0
    files_left: int = 0

    def begin(self, phase: str, file: str = "", total: int = 0) -> None:
        """Starts the next phase."""
        self.phase = phase
        self.file = file
        self.done = 0
        self.total = total


class Fetcher:
    """Methods raise RemoteError. `close` must follow, even after a cancellation.

    The process holds one of the `slots` while it is in use. `endpoint` raises Failed or RaftmftError. For
    `answers`, see `children.Child`. Without a `spool_directory`, no file can be rescued.
    """

    def __init__(
        self,
        endpoint: Callable[[], Awaitable[Endpoint]],
        slots: trio.Semaphore,
        progress: PullProgress,
        idle: IdleProcesses | None = None,
        answers: Mapping[str, Callable[..., Awaitable[Any]]] | None = None,
        spool_directory: str = "",
    ) -> None:
        self._answers = answers or {}
        self._spool_directory = spool_directory
        self._endpoint = endpoint
        self._slots = slots
        self._progress = progress
        self._idle = idle
        self._process: FetchProcess | None = None
        self._address = ""
        self.next_path = b""
        """The file that the caller expects to fetch right after the next one, or b"" (see `Pipeliner`)."""
        self.claim = b""
        """The suffix that the last `remove` has given its file, or b"". It is also known after an error."""

    async def entries(
        self, directory: bytes, limit: int, on_truncated: Callable[[str], None] = lambda reason: None
    ) -> list[RemoteEntry]:
        """Returns the entries of a directory. Some may be missing if there are more than `limit`, or if the server has
        truncated the listing, which `on_truncated` then learns.
        """
        entries: list[RemoteEntry] = []

        def add(batch: list[list[Any]]) -> bool:
            entries.extend(map(RemoteEntry._make, batch))
            return len(entries) <= limit

        try:
            await self._call("entries", directory, on_entries=add)
        except Truncated as error:
            on_truncated(str(error))
        if len(entries) > MAX_ENTRIES and self._process is not None:
            self._process.is_reusable = False
        return entries

    async def fetch(
        self,
        file: RemoteFile,
        offer: Offer,
        open_session: OpenSession,
        known: Sequence[str] = (),
        times: Times = Times.REAL,
    ) -> Fetched:
        """Stores a file, unless it has one of the `known` digests."""
        await self._attach_worker(open_session)
        is_repeatable = file.etag or file.ctime_ns  # S3 and mounts keep their files
        spool = [] if is_repeatable or file.size > MAX_SPOOLED_BYTES else [self._spool_directory, MAX_SPOOLED_BYTES]
        return Fetched(*await self._call("fetch", file, offer, list(known), times.value, spool, self.next_path))

    async def fetch_all(self, files: Sequence[tuple[RemoteFile, Offer]], open_session: OpenSession) -> None:
        """Reads small objects at the same time, and stores them in order, up to the first that causes any doubt."""
        if files:
            await self._attach_worker(open_session)
            await self._call("fetch_all", files)

    async def spooled(self) -> AsyncGenerator[bytes]:
        """Yields the content of the file that the last fetch has spooled."""
        if self._process is None:
            raise RemoteError(ConnectionStep.TRANSFER, "the fetch process has ended before the file was rescued")
        number = 0
        while piece := await self._call("spooled", number):
            number += 1
            yield piece

    async def real_path(self, directory: bytes) -> bytes:
        """See `outbound.remote.base.Resolver`."""
        return bytes(await self._call("real_path", directory))

    async def digest(self, file: RemoteFile) -> str:
        """Reads a file, and returns its BLAKE3."""
        return str(await self._call("digest", file))

    async def remove(
        self,
        file: RemoteFile,
        target: bytes | None,
        number: int,
        digest: str = "",
        *,
        may_claim: bool = False,
        must_compare: bool = False,
    ) -> None:
        """Deletes an unchanged file, or moves it to `target`. If another file is there, the name gets the `number`.

        With `must_compare`, the file is read after its claim (claims.py), and must have the `digest`. Raises Different.
        """
        self.claim = b""
        await self._call("remove", file, target, number, digest, may_claim, must_compare)

    async def remove_all(self, objects: Sequence[tuple[RemoteFile, bytes | None]], number: int) -> list[bool | None]:
        """Performs `remove` for each object and its target at the same time. Returns True for each success."""
        return list(await self._call("remove_all", objects, number))

    async def log_out(self) -> None:
        """Ends the connection in an orderly way, if there is one, and gives up the process. Raises nothing."""
        if (process := self._process) is not None:
            with trio.move_on_after(MAX_LOGOUT_S), suppress(RemoteError):
                await self._call("close")
                if self._idle is not None and self._idle.keep(process):
                    self._process = None
                    self._slots.release()
        await self.close()

    async def close(self) -> None:
        """Kills the process, if there is one. Its session ends when the worker notices that."""
        if (process := self._process) is None:
            return
        self._process = None
        self._slots.release()
        await process.aclose()

    async def _attach_worker(self, open_session: OpenSession) -> None:
        process = await self._connected()
        if process.for_worker is not None:
            process.is_reusable = False
            await open_session(process.for_worker, self._address)
            process.for_worker.close()
            process.for_worker = None

    async def _connected(self) -> FetchProcess:
        if self._process is None:
            phase = self._progress.phase
            self._progress.phase = "queued"
            await self._slots.acquire()
            try:
                self._progress.phase = "connecting"
                endpoint = await self._resolved()
                reused = None if self._idle is None else await self._idle.take(endpoint)
                self._process = reused or await _start(endpoint)
                self._process.child.answers = self._answers
            except BaseException:
                self._slots.release()
                raise
            try:
                answered = await self._call("connect", asdict(endpoint))
            except FileError as error:
                await self.close()
                raise RemoteError(ConnectionStep.CONNECT, str(error)) from None
            first = address_text(endpoint.addresses[0], endpoint.port) if endpoint.addresses else "localhost"
            self._progress.phase = phase
            self._address = answered or first
        assert self._process is not None
        return self._process

    async def _resolved(self) -> Endpoint:
        with trio.move_on_after(MAX_RESOLVE_S):
            try:
                return await self._endpoint()
            except Failed as error:
                raise RemoteError(ConnectionStep.RESOLVE, str(error)) from None
        raise RemoteError(ConnectionStep.RESOLVE, "the server's name was not resolved in time; check the DNS servers")

    async def _call(self, *call: Any, on_entries: Callable[[Any], bool] = lambda batch: True) -> Any:
        """Returns the result of a function, or None if `on_entries` has ended it by returning False."""
        process = await self._connected()
        process.is_reusable &= call[0] in ("connect", "real_path", "entries", "close")
        child = process.child
        reached = 0
        step = ConnectionStep.CONNECT if call[0] == "connect" else ConnectionStep.TRANSFER
        error = RemoteError(
            step, f"the server has made no progress for {MAX_STALL_S:g} s; check it with raftmft connection test"
        )
        try:
            with trio.move_on_after(MAX_STALL_S) as limit:
                await child.send(*call)
                while (message := await child.receive())[0] not in ("return", "error"):
                    kind, value = message
                    if kind == "storing":
                        limit.deadline = trio.current_time() + MAX_STORING_S
                    elif kind == "claimed":
                        self.claim = value
                    elif kind == "progress":
                        self._progress.done = value
                        self._progress.total = max(self._progress.total, value)
                        if abs(value - reached) >= MIN_PROGRESS_BYTES:
                            reached, limit.deadline = value, trio.current_time() + MAX_STALL_S
                    elif not on_entries(value):
                        return await self.close()
                if message[0] == "return":
                    return message[1]
                name, failed_step, text = message[1]
                if name in _FILE_ERRORS:
                    raise _FILE_ERRORS[name](text)
                error = (LoginRefused if name == LoginRefused.__name__ else RemoteError)(
                    ConnectionStep(failed_step), text
                )
        except children.ChildFailed as failure:
            error = RemoteError(step, str(failure))
        await self.close()
        raise error


async def _start(endpoint: Endpoint) -> FetchProcess:
    try:
        with ExitStack() as on_failure:
            for_worker, for_child = socket.socketpair()
            on_failure.enter_context(for_worker)
            with for_child:
                child = await children.fork("fetch", MODULE, endpoint.client_modules, [for_child], mount=endpoint.root)
            on_failure.pop_all()
    except OSError as error:
        raise RemoteError(ConnectionStep.CONNECT, f"the fetch process cannot be started: {error.strerror}") from None
    except children.ChildFailed as failure:
        raise RemoteError(ConnectionStep.CONNECT, str(failure)) from None
    return FetchProcess(child, for_worker, endpoint)
