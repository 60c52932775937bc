"""One SFTP session that blocking code can use from several threads. Its event loop has a thread of its own."""

from __future__ import annotations

import asyncio
import concurrent.futures
import getpass
import logging
import os
import threading
import time
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import Future
from contextlib import suppress

import asyncssh

from raftmft.outbound import network
from raftmft.outbound.network import PermanentError, TransientError
from raftmft.outbound.sftp.tolerance import start_sftp

LogIn = Callable[[], Awaitable[asyncssh.SSHClientConnection]]
MAX_REQUEST_S = 1800.0
"""The limit for one request while the server answers others."""
MAX_CLOSE_S = 10.0
MAX_PENDING_PIECES = 12
"""For each transfer."""
_LOST = "the connection was lost"
_THREAD_NAME = "sftp-session"

# asyncio warns of each write to a lost connection, which would bury the one line that reports the loss.
logging.getLogger("asyncio").addFilter(lambda record: record.threadName != _THREAD_NAME)


class SftpClientSession:
    """Logs in when it is created. Raises TransientError, PermanentError, and whatever `log_in` raises.

    After a connection error or a timeout, `is_closed` is true and every request raises TransientError.
    """

    sftp: asyncssh.SFTPClient

    def __init__(self, server: str, log_in: LogIn, stall_limit_s: float = network.STALL_LIMIT_S) -> None:
        self.is_closed = False
        self.stall_limit_s = stall_limit_s
        self._server = server
        self._reason = _LOST
        self._connection: asyncssh.SSHClientConnection | None = None
        self._progress_s = time.monotonic()
        self._lock = threading.Lock()
        self._loop = asyncio.new_event_loop()
        self._loop.set_exception_handler(lambda loop, context: None)  # errors reach the callers through their futures
        self._thread = threading.Thread(target=self._serve, name=_THREAD_NAME, daemon=True)
        self._thread.start()
        try:
            self.call(lambda: self._log_in(log_in))
        except BaseException:
            self.close()
            raise

    def submit[T](self, request: Callable[[], Awaitable[T]]) -> Future[T]:
        """Starts a request without waiting for it."""

        async def run() -> T:
            try:
                return await request()
            finally:
                self.note_progress()

        with self._lock:
            if self.is_closed:
                raise self._lost()
            return asyncio.run_coroutine_threadsafe(run(), self._loop)

    def wait[T](self, future: Future[T]) -> T:
        """Returns the result of a request. Raises TransientError, or asyncssh.SFTPError if the server refused it.

        Requests queue behind those of other threads, so the time limit applies to the session's last progress.
        """
        began_s = time.monotonic()
        try:
            while not future.done():
                deadline_s = min(max(began_s, self._progress_s) + self.stall_limit_s, began_s + MAX_REQUEST_S)
                if (left_s := deadline_s - time.monotonic()) <= 0:
                    raise TimeoutError
                try:
                    return future.result(left_s)
                except TimeoutError:
                    continue
            return future.result()
        except TimeoutError:
            self.close("the server does not answer, or is too slow")
        except (
            asyncssh.SFTPConnectionLost,
            asyncssh.SFTPNoConnection,
            asyncssh.ConnectionLost,
            BrokenPipeError,
            ConnectionResetError,
            concurrent.futures.CancelledError,
        ):
            self.close()
        except asyncssh.SFTPBadMessage, ValueError:
            self.close("the server sent a malformed reply")
        except asyncssh.SFTPError:
            raise
        except (asyncssh.Error, OSError) as error:
            self.close(network.reason_of(error))
        raise self._lost()

    def call[T](self, request: Callable[[], Awaitable[T]]) -> T:
        """Submits a request and waits for it."""
        return self.wait(self.submit(request))

    def note_progress(self) -> None:
        """Restarts the time limit. A request that consists of many replies calls it for each."""
        self._progress_s = time.monotonic()

    def close(self, reason: str = _LOST) -> None:
        """Drops the connection, and makes the pending requests of all threads fail with `reason`."""
        with self._lock:
            if not self.is_closed:
                self.is_closed = True
                self._reason = reason
                self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(MAX_CLOSE_S)

    def _lost(self) -> TransientError:
        return TransientError(f"{self._server}: {self._reason}")

    async def _log_in(self, log_in: LogIn) -> None:
        _ensure_local_user()
        try:
            self._connection = await log_in()
            self.sftp = await start_sftp(self._connection)
        except asyncssh.ChannelOpenError:
            raise PermanentError("the server accepts the login but offers no SFTP; enable it for this user") from None

    def _serve(self) -> None:
        try:
            self._loop.run_forever()
            self._loop.run_until_complete(self._shut_down())
        finally:
            self._loop.close()

    async def _shut_down(self) -> None:
        if self._connection is not None:
            self._connection.abort()
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await asyncio.sleep(0)  # the transport closes its socket in a callback


def read_request_bytes(file: asyncssh.SFTPClientFile) -> int:
    """Returns the size of the largest READ that the server accepts."""
    assert file.read_len, "files are opened with the default block size"
    return file.read_len


def write_request_bytes(file: asyncssh.SFTPClientFile) -> int:
    """Returns the size of the largest WRITE that the server accepts."""
    assert file.write_len, "files are opened with the default block size"
    return file.write_len


def piece_bytes(request_bytes: int) -> int:
    """Returns a multiple of the server's request size, so that no piece ends with a small request."""
    return network.PIECE_BYTES // request_bytes * request_bytes or network.PIECE_BYTES


def abandon[T](session: SftpClientSession, file: asyncssh.SFTPClientFile, pending: Iterable[Future[T]]) -> None:
    """Closes a file after its pending requests, and ignores errors."""
    for future in pending:
        with suppress(asyncssh.SFTPError, TransientError):
            session.wait(future)
    with suppress(asyncssh.SFTPError, TransientError):
        session.call(file.close)


def _ensure_local_user() -> None:
    """asyncssh needs the local user's name, and a container may have none."""
    try:
        getpass.getuser()
    except KeyError, OSError:
        os.environ["USER"] = "raftmft"
