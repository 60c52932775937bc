"""Exports a member's cluster keys to a passphrase-protected file, for recovery after the loss of all hosts.

    file   "RMFTKEXP" | u32 version | u32 crc32 of the rest | 16 B salt | 12 B nonce | encrypted msgpack body
    body   [cluster, cluster id, creation time (ms), [[name, base, key], ...]]

The body is encrypted with ChaCha20-Poly1305, under a key that scrypt derives from the passphrase. The format version
fixes scrypt's cost, so a file cannot demand more memory. Everything before the body is authenticated as associated
data. The checksum serves only to distinguish a damaged file from a wrong passphrase.
"""

from __future__ import annotations

import os
import secrets
import stat
import struct
import zlib
from dataclasses import field
from pathlib import Path

import msgpack
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

from raftmft.cluster.keyring import RingKey, check_key
from raftmft.core.identity.credentials.saslprep import password_forms, password_of
from raftmft.errors import ConfigError, CorruptFile, RaftmftError
from raftmft.immutable import immutable
from raftmft.text.encodings import line_of, text_of_bytes
from raftmft.wire.frames import FrameError, unpack

MAGIC = b"RMFTKEXP"
VERSION = 1

# With these parameters, each attempt at a passphrase costs 128 MiB and about half a second.
SCRYPT_N = 1 << 17
SCRYPT_R = 8
SCRYPT_P = 1

LEAST_PASSPHRASE_CHARS = 12
MAX_PASSPHRASE_BYTES = 1 << 12
MAX_FILE_BYTES = 1 << 16
_HEAD = struct.Struct(">8sI")
_CRC = struct.Struct(">I")
_KEY_SIZE = 32
_SALT_SIZE = 16
_NONCE_SIZE = 12
_TAG_SIZE = 16


class WrongExportPassphrase(RaftmftError):
    """The export cannot be decrypted with this passphrase."""


@immutable
class KeyExport:
    """The content of an export. The repr omits the keys, to keep them out of logs and tracebacks."""

    cluster: str
    cluster_id: str
    made_ms: int
    keys: tuple[RingKey, ...] = field(repr=False)


def read_passphrase(path: Path, least: int = LEAST_PASSPHRASE_CHARS) -> str:
    """Reads a passphrase file with `checked_passphrase`. Also raises ConfigError if other users can access the file."""
    try:
        with open(path, "rb") as file:
            info = os.fstat(file.fileno())
            if stat.S_ISREG(info.st_mode) and info.st_mode & 0o077:
                raise ConfigError(f"{path} can be read by others (mode {info.st_mode & 0o777:o}): chmod 600 it")
            data = file.read(MAX_PASSPHRASE_BYTES + 1)
    except OSError as error:
        raise ConfigError(f"the passphrase file {path} cannot be read: {error.strerror}") from None
    return checked_passphrase(data, str(path), least)


def checked_passphrase(data: bytes, where: str, least: int = LEAST_PASSPHRASE_CHARS) -> str:
    """Returns the single line of `data` as a passphrase. `where` names the file in error messages.

    Raises ConfigError if the passphrase is malformed or has fewer than `least` characters.
    """
    try:
        passphrase = line_of(text_of_bytes(data))
    except ValueError as error:
        raise ConfigError(f"the passphrase in {where}: {error}") from None
    if len(data) > MAX_PASSPHRASE_BYTES or "\x00" in passphrase:
        raise ConfigError(
            f"{where} is not a passphrase file: it must contain one line of at most {MAX_PASSPHRASE_BYTES} bytes"
        )
    if len(passphrase) < least:
        raise ConfigError(f"the passphrase in {where} has {len(passphrase)} characters; use at least {least}")
    return passphrase


def write_export(path: Path, export: KeyExport, passphrase: str) -> None:
    """Writes the export durably to a new file with mode 0600.

    Raises ConfigError if `path` exists, because that file may be the only export. A process that is killed while
    writing may leave a file that `read_export` rejects.
    """
    try:
        fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    except FileExistsError:
        raise ConfigError(f"{path} already exists and is not overwritten; choose a different file") from None
    try:
        with os.fdopen(fd, "wb") as file:
            os.fchmod(file.fileno(), 0o600)
            file.write(encode_export(export, passphrase))
            file.flush()
            os.fsync(file.fileno())
        folder = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            os.fsync(folder)
        finally:
            os.close(folder)
    except BaseException:
        path.unlink(missing_ok=True)
        raise


def read_export(path: Path, passphrase: str) -> KeyExport:
    """Reads an export from a file.

    Raises CorruptFile if the file is damaged, is not an export, or has another format version. Also raises
    WrongExportPassphrase and OSError.
    """
    with open(path, "rb") as file:
        data = file.read(MAX_FILE_BYTES + 1)
    return decode_export(str(path), data, passphrase)


def encode_export(export: KeyExport, passphrase: str) -> bytes:
    """Returns the content of the export file."""
    body = msgpack.packb(
        [export.cluster, export.cluster_id, export.made_ms, [[key.name, key.base, key.key] for key in export.keys]]
    )
    head = _HEAD.pack(MAGIC, VERSION)
    salt = secrets.token_bytes(_SALT_SIZE)
    nonce = secrets.token_bytes(_NONCE_SIZE)
    rest = salt + nonce + _cipher(password_of(passphrase), salt).encrypt(nonce, body, head + salt + nonce)
    return head + _CRC.pack(zlib.crc32(rest)) + rest


def decode_export(name: str, data: bytes, passphrase: str) -> KeyExport:
    """Decodes the output of `encode_export` from the file `name`. Raises CorruptFile or WrongExportPassphrase."""
    if len(data) < _HEAD.size or data[: len(MAGIC)] != MAGIC:
        raise CorruptFile(f"{name} is not a key export: use a file that raftmft key export wrote")
    head = data[: _HEAD.size]
    rest = data[_HEAD.size + _CRC.size :]
    _, version = _HEAD.unpack(head)
    if version != VERSION:
        raise CorruptFile(
            f"{name} has key export format {version}, but this version supports format {VERSION}: use "
            "the version that wrote it"
        )
    damaged = CorruptFile(f"{name} is damaged: use another copy, or create a new one with raftmft key export")
    if (
        len(rest) <= _SALT_SIZE + _NONCE_SIZE + _TAG_SIZE
        or len(data) > MAX_FILE_BYTES
        or data[_HEAD.size : _HEAD.size + _CRC.size] != _CRC.pack(zlib.crc32(rest))
    ):
        raise damaged
    body = _decrypt(passphrase, head, rest)
    if body is None:
        raise WrongExportPassphrase(
            f"{name} cannot be decrypted with this passphrase; use the passphrase that it was exported with"
        )
    try:
        cluster, cluster_id, made_ms, rows = unpack(body)
        keys = tuple(RingKey(name, base, key) for name, base, key in rows)
        for key in keys:
            check_key(key.name, key.key)
        return KeyExport(str(cluster), str(cluster_id), int(made_ms), keys)
    except FrameError, ValueError, TypeError:
        raise damaged from None


def _decrypt(passphrase: str, head: bytes, rest: bytes) -> bytes | None:
    """Decrypts the body with each form of the passphrase in turn. Returns None if the passphrase is wrong.

    The last form covers exports by earlier versions, which included a file's byte order mark in the passphrase.
    """
    salt = rest[:_SALT_SIZE]
    nonce = rest[_SALT_SIZE : _SALT_SIZE + _NONCE_SIZE]
    for form in (*password_forms(passphrase), f"\ufeff{passphrase}"):
        try:
            return _cipher(form, salt).decrypt(nonce, rest[_SALT_SIZE + _NONCE_SIZE :], head + salt + nonce)
        except InvalidTag:
            continue
    return None


def _cipher(passphrase: str, salt: bytes) -> ChaCha20Poly1305:
    scrypt = Scrypt(salt, length=_KEY_SIZE, n=SCRYPT_N, r=SCRYPT_R, p=SCRYPT_P)
    return ChaCha20Poly1305(scrypt.derive(passphrase.encode()))
