"""C libraries that other programs bring along, through their Python bindings: libssh2 (below curl, too) and libssh."""

from __future__ import annotations

import base64
import hashlib
import os
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import ssh.key
import ssh.session
import ssh2.session
import ssh2.sftp
from ssh import options

from tests.support.clients.base import LIMIT_S, Client, Door

BLOCK_BYTES = 1 << 18
MODE = 0o644


class Binding(Client):
    """What both have in common: files alone, and every step by hand."""

    @contextmanager
    def _session(self, door: Door, password: str = "") -> Iterator[Any]:
        """An SFTP session; by key if there is no password."""
        raise NotImplementedError

    def get(self, door: Door, remote: str, local: Path) -> None:
        local.write_bytes(b"")
        self.go_on_getting(door, remote, local)

    def make(self, door: Door, remote: str) -> None:
        with self._session(door) as sftp:
            sftp.mkdir(remote, 0o755)

    def rename(self, door: Door, old: str, new: str) -> None:
        with self._session(door) as sftp:
            sftp.rename(old, new)

    def remove(self, door: Door, remote: str) -> None:
        with self._session(door) as sftp:
            sftp.unlink(remote)

    def unmake(self, door: Door, remote: str) -> None:
        with self._session(door) as sftp:
            sftp.rmdir(remote)

    def login(self, door: Door) -> None:
        with self._session(door, door.password) as sftp:
            assert sftp.stat("/")


class Libssh2(Binding):
    """libssh2 by ssh2-python: requests of 30,000 bytes, several under way."""

    @contextmanager
    def _session(self, door: Door, password: str = "") -> Iterator[Any]:
        with socket.create_connection((door.host, door.port), LIMIT_S) as connection:
            session = ssh2.session.Session()
            session.handshake(connection)
            proof, _ = session.hostkey()
            check(proof, door)
            if password:
                session.userauth_password(door.user, password)
            else:
                session.userauth_publickey_fromfile(door.user, str(door.key))
            yield session.sftp_init()
            session.disconnect()

    def _write(self, door: Door, data: bytes, remote: str, flags: int, at: Callable[[Any], int]) -> None:
        with self._session(door) as sftp, sftp.open(remote, flags | ssh2.sftp.LIBSSH2_FXF_WRITE, MODE) as file:
            offset = at(file)
            file.seek64(offset)
            file.write(data[offset:])

    def put(self, door: Door, local: Path, remote: str) -> None:
        self._write(
            door, local.read_bytes(), remote, ssh2.sftp.LIBSSH2_FXF_CREAT | ssh2.sftp.LIBSSH2_FXF_TRUNC, lambda file: 0
        )

    def go_on_putting(self, door: Door, local: Path, remote: str) -> None:
        self._write(door, local.read_bytes(), remote, 0, lambda file: file.fstat().filesize)

    def go_on_getting(self, door: Door, remote: str, local: Path) -> None:
        with (
            self._session(door) as sftp,
            sftp.open(remote, ssh2.sftp.LIBSSH2_FXF_READ, 0) as file,
            open(local, "ab") as target,
        ):
            file.seek64(target.tell())
            for size, data in file:
                assert size >= 0
                target.write(data)

    def names(self, door: Door, remote: str) -> set[str]:
        with self._session(door) as sftp, sftp.opendir(remote) as folder:
            return {name.decode() for _, name, _ in folder.readdir()} - {".", ".."}


class Libssh(Binding):
    """libssh by ssh-python: one request after another."""

    @contextmanager
    def _session(self, door: Door, password: str = "") -> Iterator[Any]:
        # libssh gets no socket of Python's: it would close it again later, when another thread has that descriptor.
        session = ssh.session.Session()
        session.options_set(options.USER, door.user)
        session.options_set(options.HOST, door.host)
        session.options_set_port(door.port)
        session.connect()
        proof = base64.b64decode(session.get_server_publickey().export_pubkey_base64())
        check(proof, door)
        if password:
            session.userauth_password(door.user, password)
        else:
            session.userauth_publickey(ssh.key.import_privkey_file(str(door.key)))
        sftp = session.sftp_new()
        sftp.init()
        yield sftp
        session.disconnect()

    def _write(self, door: Door, data: bytes, remote: str, flags: int, at: Callable[[Any], int]) -> None:
        with self._session(door) as sftp, sftp.open(remote, flags | os.O_WRONLY, MODE) as file:
            offset = at(file)
            file.seek64(offset)
            while offset < len(data):  # a write may be a short one: no more than the server's limit
                offset += file.write(data[offset : offset + BLOCK_BYTES])

    def put(self, door: Door, local: Path, remote: str) -> None:
        self._write(door, local.read_bytes(), remote, os.O_CREAT | os.O_TRUNC, lambda file: 0)

    def go_on_putting(self, door: Door, local: Path, remote: str) -> None:
        self._write(door, local.read_bytes(), remote, 0, lambda file: file.fstat().size)

    def go_on_getting(self, door: Door, remote: str, local: Path) -> None:
        with self._session(door) as sftp, sftp.open(remote, os.O_RDONLY, 0) as file, open(local, "ab") as target:
            file.seek64(target.tell())
            for _, data in file:
                target.write(data)

    def names(self, door: Door, remote: str) -> set[str]:
        with self._session(door) as sftp, sftp.opendir(remote) as folder:
            return {entry.name.decode() for entry in folder} - {".", ".."}


def check(host_key: bytes, door: Door) -> None:
    """AssertionError unless it is the cluster's. libssh prefers Ed25519, libssh2 ECDSA."""
    assert base64.b64encode(hashlib.sha256(host_key).digest()).decode() in (door.fingerprint, door.ecdsa_fingerprint)
