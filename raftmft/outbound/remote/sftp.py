"""The client of a partner's SFTP server."""

from __future__ import annotations

import os
import posixpath
import socket
from collections.abc import AsyncIterator, Generator, Iterator
from contextlib import contextmanager, suppress
from functools import partial

import asyncssh

from raftmft.outbound import network
from raftmft.outbound.network import PermanentError, TransientError
from raftmft.outbound.push_link import PushError
from raftmft.outbound.remote import checks, dialing
from raftmft.outbound.remote.base import CannotResume, Entry, FileError, OnPassed, RemoteError, Step
from raftmft.outbound.remote.endpoint import Endpoint
from raftmft.outbound.sftp import reading, session
from raftmft.outbound.sftp.link import Login
from raftmft.outbound.sftp.login import OptionNames, UnknownHostKey, UnusableKey, log_in
from raftmft.text.display import clipped

ENTRIES_PER_BATCH = 500
NAMES = OptionNames(key_options="the connection's key, passphrase and host key", host_key="the host key",
                    allow_sha1="give the connection --ssh-rsa", allow_legacy=dialing.ALLOW_LEGACY)
_NOT_FOUND = (asyncssh.SFTPNoSuchFile, asyncssh.SFTPNoSuchPath)


class SftpRemote:
    """A Remote (base.py)."""

    def __init__(self, endpoint: Endpoint, on_passed: OnPassed) -> None:
        self._endpoint = endpoint
        self._directory = checks.directory_of(endpoint)
        self._on_passed = on_passed
        self._step = Step.CONNECT
        try:
            self._session = session.Session(dialing.server_of(endpoint), self._log_in, endpoint.stall_limit_s)
        except (TransientError, asyncssh.SFTPError) as error:
            advice = "that this is an SFTP server" if self._step == Step.HANDSHAKE else "the server's log"
            raise RemoteError(self._step, f"{network.reason_of(error)}; check {advice}") from None
        except PermanentError as error:
            raise RemoteError(self._step, str(error)) from None
        self._sftp = self._session.sftp
        on_passed(Step.LOGIN, f"logged in as {endpoint.user}")

    def check_directory(self) -> str:
        """See Remote."""
        path = self._path(b"")
        with self._errors("open", path, Step.DIRECTORY):
            if self._session.call(lambda: self._sftp.stat(path)).type == asyncssh.FILEXFER_TYPE_REGULAR:
                raise FileError(f"{checks.shown(path)} is a file; give the directory that contains it")
            with suppress(asyncssh.SFTPError):
                return checks.shown(os.fsencode(self._session.call(lambda: self._sftp.realpath(path))))
        return checks.shown(path)

    def entries(self, directory: bytes) -> Iterator[Entry]:
        """See Remote."""
        path = self._path(directory)
        listing = self._scan(path)

        async def next_batch() -> list[Entry]:
            batch: list[Entry] = []
            while len(batch) < ENTRIES_PER_BATCH and (entry := await anext(listing, None)):
                batch.append(entry)
            return batch

        with self._errors("list", path, Step.LIST):
            while batch := self._session.call(next_batch):
                yield from batch

    def stat(self, path: bytes) -> Entry | None:
        """See Remote."""
        path = self._path(path)
        with self._errors("check", path):
            return self._session.call(partial(self._look_up, path))

    def read(self, path: bytes, expected: Entry, offset: int = 0) -> Generator[bytes, None, None]:
        """See Remote."""
        whole = self._path(path)
        checks.require(whole, self.stat(path), expected)
        with self._errors("read", whole):
            file = self._session.call(lambda: self._sftp.open(whole, "rb"))
            try:
                yield from reading.read_to_end(self._session, file, offset, expected.size)
            except asyncssh.SFTPOpUnsupported:
                if offset:
                    raise CannotResume(f"the server does not send {checks.shown(whole)} from an offset") from None
                raise
        checks.require_unless_gone(whole, self.stat(path), expected)

    def delete(self, path: bytes, expected: Entry) -> None:
        """See Remote."""
        whole = self._path(path)
        checks.require(whole, self.stat(path), expected)
        with self._errors("delete", whole):
            self._session.call(lambda: self._sftp.remove(whole))

    def move(self, path: bytes, target: bytes, expected: Entry) -> None:
        """See Remote."""
        old, new = self._path(path), self._path(target)
        if self.stat(target):  # some servers ignore the rule that RENAME never replaces a file
            checks.require(old, self.stat(path), expected)
            raise checks.exists(new)
        with self._errors("move", old):
            if parent := posixpath.dirname(new):
                with suppress(asyncssh.SFTPError):  # the rename reports it
                    self._session.call(partial(self._make_directories, parent))
            checks.require(old, self.stat(path), expected)
            try:
                self._session.call(lambda: self._sftp.rename(old, new))
            except _NOT_FOUND:
                checks.require(old, self.stat(path), expected)
                raise FileError(f"the directory {checks.shown(parent)} cannot be created; check the user's rights on "
                                "the server") from None

    def close(self) -> None:
        """See Remote."""
        self._session.close()

    def _path(self, path: bytes) -> bytes:
        return checks.joined(self._directory, path) or b"."

    @contextmanager
    def _errors(self, verb: str, path: bytes, step: Step = Step.TRANSFER) -> Iterator[None]:
        try:
            yield
        except _NOT_FOUND:
            raise checks.not_found(path) from None
        except asyncssh.SFTPError as error:
            is_denied = isinstance(error, asyncssh.SFTPPermissionDenied)
            advice = "check the user's rights on the server" if is_denied else "check the server's log"
            raise FileError(f"the server refuses to {verb} {checks.shown(path)} ({clipped(error.reason, 80)}); {advice}"
                            ) from None
        except TransientError as error:
            raise RemoteError(step, f"{error}; check the server and the network") from None

    async def _log_in(self) -> asyncssh.SSHClientConnection:
        endpoint = self._endpoint
        try:
            return await log_in(login_of(endpoint), NAMES, dial=self._dial, on_verified=self._verified, is_fast=True)
        except UnknownHostKey as error:
            self._on_passed(Step.HANDSHAKE, "the server uses SSH")
            text = str(error) if endpoint.host_keys else (f"no host key is pinned, and the server has "
                                                          f"{error.fingerprint}; confirm it with the server's operator")
            raise RemoteError(Step.VERIFY, text, error.fingerprint) from None
        except PushError as error:
            raise RemoteError(Step.LOGIN if isinstance(error, UnusableKey) else self._step, str(error)) from None

    def _dial(self, login: Login) -> socket.socket:
        sock = dialing.dial(self._endpoint, self._on_passed)
        self._step = Step.HANDSHAKE
        if dialing.peek_greeting(self._endpoint, sock) in (dialing.FTP_GREETING + b" ", dialing.FTP_GREETING + b"-"):
            sock.close()  # SSH allows any lines before the version, so the client would wait for its timeout
            raise dialing.other_protocol(self._endpoint, dialing.FTP_GREETING, "")
        return sock

    def _verified(self, connection: asyncssh.SSHClientConnection) -> None:
        self._step = Step.LOGIN
        self._on_passed(Step.HANDSHAKE, clipped(connection.get_extra_info("server_version", ""), 80))
        if key := connection.get_server_host_key():
            self._on_passed(Step.VERIFY, f"the host key {key.get_fingerprint()} is pinned")

    async def _scan(self, path: bytes) -> AsyncIterator[Entry]:
        bounds = checks.ListingBounds(path)
        async for found in self._sftp.scandir(path):
            self._session.note_progress()
            name, attributes = os.fsencode(found.filename), found.attrs
            bounds.count(1, len(name))
            if name in (b"", b".", b".."):
                continue
            is_complete = attributes.type != asyncssh.FILEXFER_TYPE_UNKNOWN and attributes.size is not None
            if is_complete or b"/" in name:
                entry = _entry_of(name, attributes)
            else:
                entry = await self._look_up(posixpath.join(path, name))
            if entry:
                yield entry

    async def _look_up(self, path: bytes) -> Entry | None:
        try:
            try:
                attributes = await self._sftp.lstat(path)
            except asyncssh.SFTPOpUnsupported:
                attributes = await self._sftp.stat(path)
        except _NOT_FOUND:
            return None
        return _entry_of(posixpath.basename(path), attributes)

    async def _make_directories(self, path: bytes) -> None:
        if not await self._sftp.isdir(path):
            await self._sftp.makedirs(path, exist_ok=True)


def login_of(endpoint: Endpoint) -> Login:
    """Returns the login of a connection."""
    return Login(addresses=endpoint.addresses, port=endpoint.port, pins=endpoint.host_keys, user=endpoint.user,
                 password=endpoint.password, key=endpoint.key, passphrase=endpoint.passphrase,
                 ssh_rsa=endpoint.allows_ssh_rsa, legacy_algorithms=endpoint.allows_legacy_algorithms)


def _entry_of(name: bytes, attributes: asyncssh.SFTPAttrs) -> Entry | None:
    if attributes.type == asyncssh.FILEXFER_TYPE_DIRECTORY:
        return Entry(name, True, 0, None)
    if attributes.type in (asyncssh.FILEXFER_TYPE_REGULAR, asyncssh.FILEXFER_TYPE_UNKNOWN):  # not all report a type
        return Entry(name, False, attributes.size or 0, attributes.mtime)
    return None
