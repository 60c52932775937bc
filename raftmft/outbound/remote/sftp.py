"""The client of a partner's SFTP server.

A small file takes four round trips: OPEN, READ, CLOSE, and a STAT that travels with that of the next file. The STAT
must not follow the CLOSE at once, because a mailbox needs a moment to remove the file.
"""

from __future__ import annotations

import os
import posixpath
import re
import socket
import time
from collections.abc import AsyncIterator, Generator, Iterator
from concurrent.futures import Future
from contextlib import closing, contextmanager, suppress
from functools import partial

import asyncssh

from raftmft.outbound import network
from raftmft.outbound.network import PermanentError, TransientError
from raftmft.outbound.push_link import CredentialsRefused, PushError
from raftmft.outbound.remote import checks, dialing
from raftmft.outbound.remote.base import (
    CannotResume,
    ConnectionStep,
    FileError,
    LoginRefused,
    OnPassed,
    RemoteEntry,
    RemoteError,
    Truncated,
)
from raftmft.outbound.remote.comparer import Comparer
from raftmft.outbound.remote.endpoint import Endpoint
from raftmft.outbound.sftp import reading, session
from raftmft.outbound.sftp.link import Login
from raftmft.outbound.sftp.login import OptionNames, UnknownHostKey, UnusableKey, log_in
from raftmft.text.display import clipped

ENTRIES_PER_BATCH = 500
MAX_EARLY_STAT_S = 0.1
"""The STAT of the next file is repeated if it is older, because a change between STAT and OPEN is noticed late."""
NAMES = OptionNames(
    key_options="the connection's key, passphrase and host key",
    host_key="the host key",
    allow_sha1="give the connection --ssh-rsa",
    allow_legacy=dialing.ALLOW_LEGACY,
)
_NOT_FOUND = (asyncssh.SFTPNoSuchFile, asyncssh.SFTPNoSuchPath)
_REFUSED = (asyncssh.SFTPPermissionDenied, asyncssh.SFTPOpUnsupported, asyncssh.SFTPFailure)
_BROKEN_SESSION = (asyncssh.SFTPConnectionLost, asyncssh.SFTPNoConnection, asyncssh.SFTPBadMessage)
_LONG_NAME = re.compile(rb"([-dlbcps])[-rwxsStT]{9}")
_TYPES = {
    b"-": asyncssh.FILEXFER_TYPE_REGULAR,
    b"d": asyncssh.FILEXFER_TYPE_DIRECTORY,
    b"l": asyncssh.FILEXFER_TYPE_SYMLINK,
}


class SftpRemote:
    """A Remote (base.py)."""

    was_decoded = False

    def __init__(self, endpoint: Endpoint, on_passed: OnPassed, max_early_stat_s: float = MAX_EARLY_STAT_S) -> None:
        self._endpoint = endpoint
        self._directory = checks.directory_of(endpoint)
        self._on_passed = on_passed
        self._step = ConnectionStep.CONNECT
        self._has_stat = False
        self._comparer = Comparer(self)
        self._next_path = b""
        self._early_stats: dict[bytes, Future[RemoteEntry | None]] = {}
        self._early_stat_s = 0.0
        self._max_early_stat_s = max_early_stat_s
        try:
            self._session = session.SftpClientSession(dialing.server_of(endpoint), self._log_in, endpoint.stall_limit_s)
        except (TransientError, asyncssh.SFTPError) as error:
            advice = "that this is an SFTP server" if self._step == ConnectionStep.HANDSHAKE else "the server's log"
            raise RemoteError(self._step, f"{network.reason_of(error)}; check {advice}") from None
        except PermanentError as error:
            raise RemoteError(self._step, str(error)) from None
        self._sftp = self._session.sftp
        on_passed(ConnectionStep.LOGIN, f"logged in as {endpoint.user}")

    @property
    def has_vanished(self) -> bool:
        """See Remote."""
        return self._comparer.has_vanished

    def check_directory(self) -> str:
        """See Remote."""
        path = self._path(b"")
        with self._errors("open", path, ConnectionStep.DIRECTORY):
            with suppress(*_REFUSED):  # the server may still list it
                if self._session.call(lambda: self._sftp.stat(path)).type == asyncssh.FILEXFER_TYPE_REGULAR:
                    raise FileError(f"{checks.shown(path)} is a file; give the directory that contains it")
            with suppress(asyncssh.SFTPError):
                return checks.shown(os.fsencode(self._session.call(lambda: self._sftp.realpath(path))))
        return checks.shown(path)

    def real_path(self, directory: bytes) -> bytes:
        """See Resolver."""
        with self._errors("resolve", directory, ConnectionStep.LIST):
            return os.fsencode(self._session.call(lambda: self._sftp.realpath(directory or b".")))

    def entries(self, directory: bytes) -> Iterator[RemoteEntry]:
        """See Remote."""
        path = self._path(directory)
        listing = self._scan(path)

        async def next_batch() -> tuple[list[RemoteEntry], Truncated | None]:
            batch: list[RemoteEntry] = []
            try:
                while len(batch) < ENTRIES_PER_BATCH and (entry := await anext(listing, None)):
                    batch.append(entry)
            except Truncated as error:
                return batch, error
            return batch, None

        with self._errors("list", path, ConnectionStep.LIST):
            while True:
                batch, truncated = self._session.call(next_batch)
                yield from batch
                if truncated:
                    raise truncated
                if not batch:
                    return

    def stat(self, path: bytes) -> RemoteEntry | None:
        """See Remote."""
        early = self._early_stats.pop(path, None)
        path = self._path(path)
        with self._errors("check", path):
            if early is not None and time.monotonic() - self._early_stat_s < self._max_early_stat_s:
                return self._session.wait(early)
            return self._session.call(partial(self._look_up, path))

    def announce(self, path: bytes) -> None:
        """See Pipeliner."""
        self._next_path = path

    def read(self, path: bytes, expected: RemoteEntry, offset: int = 0) -> Generator[bytes]:
        """See Remote."""
        whole = self._path(path)
        before = self._comparer.require(path, expected)
        position = offset
        with self._errors("read", whole):
            file = self._session.call(lambda: self._sftp.open(whole, "rb"))
            try:
                with closing(reading.read_to_end(self._session, file, offset, expected.size)) as pieces:
                    for piece in pieces:
                        position += len(piece)
                        yield piece
            except asyncssh.SFTPOpUnsupported:
                if offset:
                    raise CannotResume(f"the server does not send {checks.shown(whole)} from an offset") from None
                raise
        self._stat_next()
        self._comparer.require_after_read(path, expected, before, position)
        self._early_stat_s = time.monotonic()

    def delete(self, path: bytes, expected: RemoteEntry) -> None:
        """See Remote."""
        whole = self._path(path)
        self._comparer.require(path, expected)
        with self._errors("delete", whole):
            self._session.call(lambda: self._sftp.remove(whole))

    def move(self, path: bytes, target: bytes, expected: RemoteEntry) -> None:
        """See Remote."""
        old = self._path(path)
        new = self._path(target)
        if self.stat(target):  # some servers ignore the rule that RENAME never replaces a file
            self._comparer.require(path, expected)
            raise checks.exists(new)
        with self._errors("move", old):
            if parent := posixpath.dirname(new):
                with suppress(asyncssh.SFTPError):  # the rename reports it
                    self._session.call(partial(self._make_directories, parent))
            self._comparer.require(path, expected)
            try:
                self._session.call(lambda: self._sftp.rename(old, new))
            except _NOT_FOUND:
                self._comparer.require(path, expected)
                raise FileError(
                    f"the directory {checks.shown(parent)} cannot be created; check the user's rights on the server"
                ) from None

    def set_aside(self, path: bytes, target: bytes, expected: RemoteEntry) -> None:
        """See Renamer. For a plain RENAME, OpenSSH adds the new name and then deletes whatever has the old one."""
        old = self._path(path)
        new = self._path(target)

        async def rename() -> None:
            try:
                try:
                    await self._sftp.posix_rename(old, new)
                except _REFUSED:
                    await self._sftp.rename(old, new)
            except asyncssh.SFTPBadMessage as error:  # OpenSSH's answer to a name that is too long
                raise asyncssh.SFTPFailure(error.reason) from None

        self._comparer.require(path, expected)
        with self._errors("rename", old):
            self._session.call(rename)
        self._comparer.follow(path, target)

    def close(self) -> None:
        """See Remote."""
        self._session.close()

    def _path(self, path: bytes) -> bytes:
        return checks.joined(self._directory, path) or b"."

    def _stat_next(self) -> None:
        path, self._next_path = self._next_path, b""
        self._early_stats.clear()
        if path and self._has_stat:  # otherwise it would list the directory
            with suppress(TransientError):  # what was read counts even if the connection is lost
                self._early_stats[path] = self._session.submit(partial(self._look_up, self._path(path)))

    @contextmanager
    def _errors(self, verb: str, path: bytes, step: ConnectionStep = ConnectionStep.TRANSFER) -> Iterator[None]:
        try:
            yield
        except _NOT_FOUND:
            raise checks.not_found(path) from None
        except asyncssh.SFTPError as error:
            is_denied = isinstance(error, asyncssh.SFTPPermissionDenied)
            advice = "check the user's rights on the server" if is_denied else "check the server's log"
            raise FileError(
                f"the server refuses to {verb} {checks.shown(path)} ({clipped(error.reason, 80)}); {advice}"
            ) from None
        except TransientError as error:
            raise RemoteError(step, f"{error}; check the server and the network") from None

    async def _log_in(self) -> asyncssh.SSHClientConnection:
        endpoint = self._endpoint
        try:
            return await log_in(login_of(endpoint), NAMES, dial=self._dial, on_verified=self._verified)
        except UnknownHostKey as error:
            self._on_passed(ConnectionStep.HANDSHAKE, "the server uses SSH")
            text = (
                str(error)
                if endpoint.host_keys
                else (
                    f"no host key is pinned, and the server has "
                    f"{error.fingerprint}; confirm it with the server's operator"
                )
            )
            raise RemoteError(ConnectionStep.VERIFY, text, error.fingerprint) from None
        except CredentialsRefused as error:
            raise LoginRefused(self._step, str(error)) from None
        except PushError as error:
            raise RemoteError(
                ConnectionStep.LOGIN if isinstance(error, UnusableKey) else self._step, str(error)
            ) from None

    def _dial(self, login: Login) -> socket.socket:
        sock = dialing.dial(self._endpoint, self._on_passed)
        self._step = ConnectionStep.HANDSHAKE
        if dialing.peek_greeting(self._endpoint, sock) in (dialing.FTP_GREETING + b" ", dialing.FTP_GREETING + b"-"):
            sock.close()  # SSH allows any lines before the version, so the client would wait for its timeout
            raise dialing.other_protocol(self._endpoint, dialing.FTP_GREETING, "")
        return sock

    def _verified(self, connection: asyncssh.SSHClientConnection) -> None:
        self._step = ConnectionStep.LOGIN
        self._on_passed(ConnectionStep.HANDSHAKE, clipped(connection.get_extra_info("server_version", ""), 80))
        if key := connection.get_server_host_key():
            self._on_passed(ConnectionStep.VERIFY, f"the host key {key.get_fingerprint()} is pinned")

    async def _scan(self, path: bytes) -> AsyncIterator[RemoteEntry]:
        bounds = checks.ListingBounds(path)
        has_entries = False
        try:
            async for found in self._sftp.scandir(path):
                self._session.note_progress()
                name = os.fsencode(found.filename)
                bounds.count(1, len(name))
                if name not in (b"", b".", b".."):
                    yield await self._completed(path, found)
                    has_entries = True
        except asyncssh.SFTPError as error:
            if not has_entries or isinstance(error, _BROKEN_SESSION):
                raise
            raise checks.truncated(
                path, f"the server ended it with an error ({clipped(error.reason, 80)})", "check the server's log"
            ) from None

    async def _completed(self, directory: bytes, found: asyncssh.SFTPName[bytes]) -> RemoteEntry:
        """Asks for the attributes that a listing lacks. If the server does not send them, the listed ones apply."""
        name = os.fsencode(found.filename)
        attributes = found.attrs
        if b"/" in name:
            return _entry_of(name, attributes)
        path = posixpath.join(directory, name)
        lacks_facts = attributes.type == asyncssh.FILEXFER_TYPE_REGULAR and None in (attributes.size, attributes.mtime)
        if lacks_facts or attributes.type == asyncssh.FILEXFER_TYPE_UNKNOWN:
            with _unless_refused():
                attributes = await self._attributes_of(path)
        if attributes.type == asyncssh.FILEXFER_TYPE_UNKNOWN:
            if mode := _LONG_NAME.match(os.fsencode(found.longname or b"")):
                attributes.type = _TYPES.get(mode[1], asyncssh.FILEXFER_TYPE_SPECIAL)
        return await self._followed(path, attributes)

    async def _look_up(self, path: bytes) -> RemoteEntry | None:
        """Some servers refuse STAT, or find no file with it. The listing decides until STAT has shown a file."""
        try:
            entry = await self._followed(path, await self._attributes_of(path))
        except (*_NOT_FOUND, *_REFUSED) as error:
            if not self._has_stat:
                with _unless_refused():
                    return await self._in_parent(path)
            if isinstance(error, _NOT_FOUND):
                return None
            raise
        self._has_stat |= not entry.is_directory
        return entry

    async def _in_parent(self, path: bytes) -> RemoteEntry | None:
        parent, name = posixpath.split(path)
        bounds = checks.ListingBounds(parent)
        match = None
        with suppress(*_NOT_FOUND):
            async for found in self._sftp.scandir(parent or b"."):  # to its end, which closes the handle
                self._session.note_progress()
                bounds.count(1, len(found.filename))
                match = found if found.filename == name else match
        return await self._completed(parent, match) if match else None

    async def _attributes_of(self, path: bytes) -> asyncssh.SFTPAttrs:
        try:
            return await self._sftp.lstat(path)
        except _REFUSED:
            return await self._sftp.stat(path)

    async def _followed(self, path: bytes, attributes: asyncssh.SFTPAttrs) -> RemoteEntry:
        """Returns the entry of a name, which for a link to a file has the attributes of that file."""
        name = posixpath.basename(path)
        if attributes.type != asyncssh.FILEXFER_TYPE_SYMLINK:
            return _entry_of(name, attributes)
        with _unless_refused():
            target = _entry_of(name, await self._sftp.stat(path))
            if not target.left_out:
                return target._replace(left_out=checks.LINK_TO_DIRECTORY) if target.is_directory else target
        return RemoteEntry(name, False, 0, None, left_out=checks.BROKEN_LINK)

    async def _make_directories(self, path: bytes) -> None:
        if not await self._sftp.isdir(path):
            await self._sftp.makedirs(path, exist_ok=True)


def login_of(endpoint: Endpoint) -> Login:
    """Returns the login of a connection."""
    return Login(
        addresses=endpoint.addresses,
        port=endpoint.port,
        pins=endpoint.host_keys,
        user=endpoint.user,
        password=endpoint.password,
        key=endpoint.key,
        passphrase=endpoint.passphrase,
        ssh_rsa=endpoint.allows_ssh_rsa,
        legacy_algorithms=endpoint.allows_legacy_algorithms,
        proxy=endpoint.proxy,
        host=endpoint.host,
    )


@contextmanager
def _unless_refused() -> Iterator[None]:
    """Suppresses the server's refusal of a request, but not the loss of the session."""
    try:
        yield
    except _BROKEN_SESSION:
        raise
    except asyncssh.SFTPError:
        pass


def _entry_of(name: bytes, attributes: asyncssh.SFTPAttrs) -> RemoteEntry:
    if attributes.type == asyncssh.FILEXFER_TYPE_DIRECTORY:
        return RemoteEntry(name, True, 0, None)
    if attributes.type in (asyncssh.FILEXFER_TYPE_REGULAR, asyncssh.FILEXFER_TYPE_UNKNOWN):  # not all report a type
        return RemoteEntry(name, False, attributes.size or 0, attributes.mtime)
    return RemoteEntry(name, False, 0, None, left_out=checks.SPECIAL_FILE)
