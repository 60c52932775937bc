"""Stores objects as files below a directory on an SFTP server, whose host key is pinned.

An object is written to a temporary file in that directory, synced if the server can, and renamed. As in directory.py,
the directory itself is never created. After a lost connection, the whole operation is repeated in a new session.
"""

from __future__ import annotations

import io
import os
import posixpath
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial

import asyncssh

from raftmft.errors import FailureCondition
from raftmft.outbound import dialer, network
from raftmft.outbound.dialer import Resolve
from raftmft.outbound.network import Buffer, Pace, PermanentError, Retrier, TransientError
from raftmft.outbound.proxy import ProxyError
from raftmft.outbound.push_link import CredentialsRefused, PushError
from raftmft.outbound.sftp.link import Login
from raftmft.outbound.sftp.login import OptionNames, log_in
from raftmft.outbound.sftp.reading import read_to_end
from raftmft.outbound.sftp.session import (
    MAX_PENDING_PIECES,
    SftpClientSession,
    abandon,
    piece_bytes,
    write_request_bytes,
)
from raftmft.repository.storage import base
from raftmft.repository.storage.base import StorageError
from raftmft.repository.storage.urls import SftpUrl
from raftmft.store.files import DIRECTORY_MODE, FILE_MODE
from raftmft.text.addresses import address_text
from raftmft.text.display import clipped

MAX_PENDING_LISTINGS = 16
MAX_ENTRIES = 500_000
"""For one directory."""
MAX_FOLDERS = 10_000
_NAMES = OptionNames(
    key_options="--sftp-key-file and --sftp-key-passphrase-file",
    host_key="--sftp-host-key",
    allow_sha1="give --sftp-ssh-rsa",
)
_NOT_FOUND = (asyncssh.SFTPNoSuchFile, asyncssh.SFTPNoSuchPath)
_NEW_FILE = asyncssh.FXF_WRITE | asyncssh.FXF_CREAT | asyncssh.FXF_TRUNC
_ANYONE_READS = 0o444
ListedName = tuple[str, bool, int, int | None, int | None]
"""The name, whether it is a directory, the size, the modification time and the permissions."""


class SftpStorage:
    """A Storage on an SFTP server. `url` names it in errors. The addresses of `login` are replaced for each session."""

    def __init__(
        self, url: str, server: SftpUrl, login: Login, *, resolve: Resolve | None = None, pace: Pace = network.unpaced
    ) -> None:
        self._url = url
        self._server = server
        self._login = login
        self._resolve = resolve
        self._pace = pace
        self._retrier = Retrier(url, StorageError)
        self._lock = threading.Lock()
        self._session: SftpClientSession | None = None
        self._folders: set[str] = set()
        self._is_cleaned = False
        self.doubtful: set[str] = set()

    def __str__(self) -> str:
        return self._url

    def put(self, name: str, data: Buffer) -> None:
        """Uploads a file with pipelined writes."""
        base.checked_name(self, name)
        temporaries: list[bytes] = []

        def attempt(session: SftpClientSession) -> None:
            self._prepare(session, name)
            _discard(session, temporaries)  # of an attempt that lost its connection
            temporaries.append(temporary := self._path(base.temporary_name()))
            try:
                self._write(session, temporary, data)
                if self._rename(session, temporary, name, data):
                    temporaries.clear()
            finally:
                _discard(session, temporaries)

        self._run(f"write {name}", attempt)

    def get(self, name: str, offset: int = 0, length: int | None = None) -> bytes:
        """Downloads a file or a range of it with pipelined reads."""

        def attempt(session: SftpClientSession) -> bytes:
            try:
                return self._read(name, offset, length, session)
            except (asyncssh.SFTPPermissionDenied, asyncssh.SFTPFailure) as error:
                raise base.ObjectUnreadable(self, name, _explanation(error, "read")) from None

        return self._run(f"read {base.checked_name(self, name)}", attempt)

    def list(self, prefix: str) -> Iterator[tuple[str, int]]:
        """Yields the files below a prefix. Temporary files are omitted; a later `put` deletes abandoned ones."""
        waiting = deque([base.checked_prefix(self, prefix)])
        folder_count = 0
        while waiting:
            folders = [waiting.popleft() for _ in range(min(len(waiting), MAX_PENDING_LISTINGS))]
            listings = self._run(f"list {prefix or 'the directory'}", partial(self._scan_all, tuple(folders)))
            for folder, entries in zip(folders, listings, strict=True):
                for name, is_directory, size, _, permissions in entries:
                    if name.startswith(base.TEMPORARY_PREFIX) or (not folder and name in base.SYSTEM_NAMES):
                        continue
                    if not is_directory:
                        if permissions is not None and not permissions & _ANYONE_READS:
                            self.doubtful.add(folder + name)
                        yield folder + name, size
                        continue
                    folder_count += 1
                    if folder.count("/") >= base.MAX_DEPTH or folder_count > MAX_FOLDERS:
                        raise base.too_deep(self, folder + name)
                    waiting.append(f"{folder}{name}/")

    def delete(self, name: str) -> None:
        """Deletes a file."""
        path = self._path(base.checked_name(self, name))

        def attempt(session: SftpClientSession) -> None:
            try:
                session.call(lambda: session.sftp.remove(path))
            except _NOT_FOUND:
                self._check_root(session)

        self._run(f"delete {name}", attempt)

    def close(self) -> None:
        """Ends the session."""
        with self._lock:
            if self._session is not None:
                self._session.close()

    def _path(self, name: str) -> bytes:
        return posixpath.normpath(posixpath.join(self._server.path, name)).encode(errors="surrogateescape")

    def _run[T](self, action: str, work: Callable[[SftpClientSession], T]) -> T:
        def attempt() -> T:
            try:
                return work(self._connected())
            except asyncssh.SFTPError as error:
                raise PermanentError(_explanation(error, action)) from None

        return self._retrier.run(action, attempt)

    def _connected(self) -> SftpClientSession:
        with self._lock:
            if self._session is None or self._session.is_closed:
                host = self._server.host
                port = self._server.port
                route = dialer.route_to(host, port, self._resolve)
                login = replace(self._login, addresses=route.addresses, proxy=route.proxy, host=host)
                self._session = SftpClientSession(address_text(host, port), partial(_log_in, login))
                self._retrier.has_answered = True
            return self._session

    def _check_root(self, session: SftpClientSession) -> None:
        if not _is_directory(session, self._path("")):
            hint = ", or start the path with /~/ if it is in the user's home" * self._server.path.startswith("/")
            raise StorageError(f"{self}: the directory does not exist on the server; mount or create it there{hint}")

    def _prepare(self, session: SftpClientSession, name: str) -> None:
        """Creates the directories of an object. The first call also deletes abandoned temporary files.

        A directory is created only once, so that an upload fails if the server's file system has been unmounted.
        """
        if not self._is_cleaned:
            self._check_root(session)
            [entries] = self._scan_all(("",), session)
            _discard(
                session,
                [
                    self._path(entry)
                    for entry, _, _, modified_s, _ in entries
                    if entry.startswith(base.TEMPORARY_PREFIX)
                    and modified_s is not None
                    and time.time() - modified_s > base.TEMPORARY_MAX_AGE_S
                ],
            )
            self._is_cleaned = True
        folder = ""
        for part in name.split("/")[:-1]:
            folder += f"{part}/"
            if folder not in self._folders:
                _make_directory(session, self._path(folder))
                self._folders.add(folder)

    def _write(self, session: SftpClientSession, path: bytes, data: Buffer) -> None:
        attributes = asyncssh.SFTPAttrs(permissions=FILE_MODE)
        file = session.call(lambda: session.sftp.open(path, _NEW_FILE, attributes, encoding=None))
        view = memoryview(data).cast("B")
        step = piece_bytes(write_request_bytes(file))
        pending: deque[Future[int]] = deque()
        try:
            for offset in range(0, len(view), step):
                piece = bytes(view[offset : offset + step])
                self._pace(len(piece))
                pending.append(session.submit(partial(file.write, piece, offset)))
                if len(pending) >= MAX_PENDING_PIECES:
                    session.wait(pending.popleft())
            while pending:
                session.wait(pending.popleft())
            with suppress(asyncssh.SFTPOpUnsupported):
                session.call(file.fsync)
        except BaseException:
            abandon(session, file, pending)
            raise
        session.call(file.close)

    def _rename(self, session: SftpClientSession, temporary: bytes, name: str, data: Buffer) -> bool:
        """Returns False if the temporary file is not needed, because an earlier attempt has stored the object."""
        path = self._path(name)
        with suppress(asyncssh.SFTPOpUnsupported):
            session.call(lambda: session.sftp.posix_rename(temporary, path))
            return True
        try:
            session.call(lambda: session.sftp.rename(temporary, path))
        except asyncssh.SFTPError:  # the standard request never replaces a file
            with suppress(base.ObjectMissing):
                if self._read(name, 0, None, session) == data:
                    return False
                raise base.ObjectExists(
                    f"{self}: cannot write {name}: it exists, and the server does not replace files"
                ) from None
            raise
        return True

    def _read(self, name: str, offset: int, length: int | None, session: SftpClientSession) -> bytes:
        try:
            file = session.call(lambda: session.sftp.open(self._path(name), "rb"))
        except _NOT_FOUND:
            self._check_root(session)
            raise base.missing(self, name) from None
        end = offset + base.bytes_to_read(length)
        try:
            size = session.call(file.stat).size or 0
            if min(size, end) - offset > base.MAX_OBJECT_BYTES:
                raise base.too_large(self, name)
        except BaseException:
            abandon(session, file, ())
            raise
        content = io.BytesIO()
        with closing(read_to_end(session, file, offset, size, end=end, pace=self._pace)) as pieces:
            content.writelines(pieces)
        if content.tell() > base.MAX_OBJECT_BYTES:
            raise base.too_large(self, name)
        return content.getvalue()

    def _scan_all(self, folders: tuple[str, ...], session: SftpClientSession) -> tuple[tuple[ListedName, ...], ...]:
        """Lists several directories at once. A missing one is empty, unless the root is missing too."""
        listings = []
        for future in [session.submit(partial(_scan, session, self._path(folder))) for folder in folders]:
            try:
                listings.append(session.wait(future))
            except _NOT_FOUND:
                self._check_root(session)
                listings.append(())
        return tuple(listings)


async def _log_in(login: Login) -> asyncssh.SSHClientConnection:
    try:
        return await log_in(login, _NAMES)
    except CredentialsRefused as error:
        raise PermanentError(str(error), FailureCondition.LOGIN_REFUSED) from None
    except PushError as error:
        raise PermanentError(str(error)) from None
    except ProxyError as error:
        raise (PermanentError if error.is_lasting else TransientError)(str(error)) from None


async def _scan(session: SftpClientSession, path: bytes) -> tuple[ListedName, ...]:
    entries: list[ListedName] = []
    count = 0
    async for found in session.sftp.scandir(path):
        session.note_progress()
        if (count := count + 1) > MAX_ENTRIES:
            raise PermanentError(f"a directory has more than {MAX_ENTRIES} entries; use one that contains nothing else")
        raw = os.fsencode(found.filename)
        attributes = found.attrs
        if raw in (b"", b".", b"..") or b"/" in raw:
            continue
        is_file = attributes.type == asyncssh.FILEXFER_TYPE_REGULAR and attributes.size is not None
        if not is_file and attributes.type != asyncssh.FILEXFER_TYPE_DIRECTORY:  # a link, or attributes are missing
            with suppress(*_NOT_FOUND):
                attributes = await session.sftp.stat(posixpath.join(path, raw))
        entries.append(
            (
                raw.decode(errors="surrogateescape"),
                attributes.type == asyncssh.FILEXFER_TYPE_DIRECTORY,
                attributes.size or 0,
                attributes.mtime,
                attributes.permissions,
            )
        )
    return tuple(entries)


def _is_directory(session: SftpClientSession, path: bytes) -> bool:
    try:
        return session.call(lambda: session.sftp.stat(path)).type == asyncssh.FILEXFER_TYPE_DIRECTORY
    except _NOT_FOUND:
        return False


def _make_directory(session: SftpClientSession, path: bytes) -> None:
    try:
        session.call(lambda: session.sftp.mkdir(path, asyncssh.SFTPAttrs(permissions=DIRECTORY_MODE)))
    except asyncssh.SFTPError:  # SFTP version 3 has no status for "exists"
        if not _is_directory(session, path):
            raise


def _discard(session: SftpClientSession, paths: list[bytes]) -> None:
    """Deletes temporary files if it can. Those that a lost connection left behind stay in the list."""
    with suppress(network.TransientError):
        while paths:
            with suppress(asyncssh.SFTPError):
                session.call(partial(session.sftp.remove, paths[-1]))
            paths.pop()


def _explanation(error: asyncssh.SFTPError, action: str) -> str:
    if isinstance(error, asyncssh.SFTPPermissionDenied):
        advice = "check the user's rights on the server"
    elif isinstance(error, _NOT_FOUND):
        advice = "check that the directory is still mounted on the server"
    elif action.startswith("write"):  # OpenSSH reports a full disk only as "Failure".
        advice = "check whether the server's disk or the user's quota is full"
    else:
        advice = "check the server's log"
    return f'the server answers "{clipped(error.reason, 160)}"; {advice}'
