"""Keeps a spare copy of this member's identity files, so that the node can repair damage to them.

seed.json, the certificates and the member's private key take a few KB, cannot be recreated, and rarely change. A
running node keeps a copy of them in one checksummed file, and a starting node restores damaged files from it. The copy
also lists the addresses and certificates of the other members, which a member that has lost its state needs in order to
rejoin (server/offline/rejoin.py).

    file   "RMFTSPAR" | u32 version | u32 crc32 of the body | msgpack body: [seed, ca, certificate, key, others]

The cluster key is not copied, because a rotation must erase it. A member that has lost it asks the other members. After
a certificate renewal, the copy is updated within LOOK_EVERY_S, which also removes the old private key.
"""

from __future__ import annotations

import logging
import struct
import zlib
from collections.abc import Callable
from dataclasses import field
from pathlib import Path

import msgpack
import trio
from cryptography import x509
from cryptography.exceptions import InvalidSignature

from raftmft.cluster import authority_file
from raftmft.cluster.certificates import load_member, write_file, write_key_file
from raftmft.cluster.keyring import KeyRing, KeysLost
from raftmft.cluster.renewing import settle
from raftmft.cluster.wrapping import read_key_file
from raftmft.errors import RaftmftError
from raftmft.immutable import immutable
from raftmft.logs.lines import fields
from raftmft.node.host.damaged_files import set_aside
from raftmft.node.host.datadir import DataDir, SeedDamaged
from raftmft.node.runtime.tasks import note_error, note_run
from raftmft.wire.frames import FrameError, unpack

log = logging.getLogger(__name__)

MAGIC = b"RMFTSPAR"
VERSION = 1
LOOK_EVERY_S = 5.0
MAX_FLIPPED_BYTES = 8
"""A file that differs from its copy in at most this many bytes is damaged. A new cluster id alone changes more."""
_HEAD = struct.Struct(">8sII")


@immutable
class Other:
    """The certificate fingerprint and the peer address of another member."""

    fingerprint: str
    host: str
    port: int


@immutable
class Spare:
    """The contents of the identity files, and the other members."""

    seed: bytes
    authority: bytes
    certificate: bytes
    key: bytes = field(repr=False)
    others: tuple[Other, ...]


def read_spare(data_dir: DataDir) -> Spare | None:
    """Returns the spare copy, or None if it is missing or damaged. The running node rewrites it in that case."""
    try:
        data = read_key_file(data_dir.spare)
    except FileNotFoundError:
        return None
    try:
        magic, version, checksum = _HEAD.unpack_from(data)
        body = data[_HEAD.size :]
        if (magic, version, checksum) == (MAGIC, VERSION, zlib.crc32(body)):
            seed, authority, certificate, key, others = unpack(body)
            return Spare(seed, authority, certificate, key, tuple(Other(*other) for other in others))
    except struct.error, FrameError, ValueError, TypeError:
        pass
    log.warning(
        "%s is damaged or from another version; it will be rewritten", data_dir.spare, extra=fields(file=data_dir.spare)
    )
    return None


def write_spare(data_dir: DataDir, others: tuple[Other, ...]) -> bool:
    """Copies the identity files if they are valid, and returns whether they are. Raises OSError."""
    files = data_dir.certificates
    try:
        data_dir.read_seed()
        if not _certificates_match(data_dir):
            return False
    except RaftmftError:
        return False
    body = msgpack.packb(
        [
            *(path.read_bytes() for path in (data_dir.seed, files.authority, files.certificate)),
            read_key_file(files.key),
            [[other.fingerprint, other.host, other.port] for other in others],
        ]
    )
    write_key_file(data_dir.spare, _HEAD.pack(MAGIC, VERSION, zlib.crc32(body)) + body)
    return True


def restore_identity_files(data_dir: DataDir) -> None:
    """Restores damaged identity files from the spare copy, if there is one. Raises OSError.

    The node calls this when it starts, before it reads any of these files.
    """
    spare = read_spare(data_dir)
    if spare is None or not data_dir.seed.exists():
        return
    files = data_dir.certificates
    settle(files)  # An interrupted renewal is not damage.
    if _seed_is_damaged(data_dir, spare.seed):
        _replace(data_dir, data_dir.seed, spare.seed)
    if not _certificates_match(data_dir) or _is_flipped(files.certificate.read_bytes(), spare.certificate):
        for path, copy in (
            (files.authority, spare.authority),
            (files.certificate, spare.certificate),
            (files.key, spare.key),
        ):
            if not path.exists() or read_key_file(path) != copy:
                _replace(data_dir, path, copy)
    if spare.others:
        _reset_damaged_ring(data_dir)


def _reset_damaged_ring(data_dir: DataDir) -> None:
    path = data_dir.cluster_key
    try:
        KeyRing.load(path)
    except KeysLost, FileNotFoundError:
        KeyRing.make_empty(path)
        log.error("%s is damaged; requesting the cluster key from the other members", path, extra=fields(file=path))
    except RaftmftError:
        return  # The file is from another version or has unsafe permissions, which the node reports later.


def _replace(data_dir: DataDir, path: Path, copy: bytes) -> None:
    log.error("%s is damaged; restoring it from the spare copy", path, extra=fields(file=path))
    if path == data_dir.certificates.key:
        write_key_file(path, copy)
        return
    set_aside(data_dir.damaged, path)
    write_file(path, copy, mode=0o644 if path.suffix == ".crt" else 0o600)


def _seed_is_damaged(data_dir: DataDir, copy: bytes) -> bool:
    if _is_flipped(data_dir.seed.read_bytes(), copy):
        return True
    try:
        data_dir.read_seed()
    except SeedDamaged:
        return True
    except RaftmftError:
        return False
    return False


def _is_flipped(present: bytes, copy: bytes) -> bool:
    if present == copy or len(present) != len(copy):
        return False
    return sum(a != b for a, b in zip(present, copy, strict=True)) <= MAX_FLIPPED_BYTES


def _certificates_match(data_dir: DataDir) -> bool:
    """Whether the CA certificate, the member's certificate and its key are valid and belong together."""
    files = data_dir.certificates
    try:
        issued = load_member(files)
        trusted = authority_file.trusted(files.authority.read_bytes())
        for authority in trusted:
            authority.verify_directly_issued_by(authority)
        return authority_file.is_issued_by(x509.load_pem_x509_certificate(issued.certificate), trusted)
    except RaftmftError, ValueError, TypeError, InvalidSignature, FileNotFoundError:
        return False


def _identity_file_versions(data_dir: DataDir) -> list[tuple[int, int, int]]:
    """Returns a value that changes whenever an identity file is written or replaced. Raises OSError."""
    files = data_dir.certificates
    infos = [path.stat() for path in (data_dir.seed, files.authority, files.certificate, files.key)]
    return [(info.st_ino, info.st_mtime_ns, info.st_size) for info in infos]


class SpareUpdater:
    """Keeps the spare copy up to date. `others` returns the other members."""

    def __init__(
        self, data_dir: DataDir, others: Callable[[], tuple[Other, ...]], *, look_every_s: float = LOOK_EVERY_S
    ) -> None:
        self._data_dir = data_dir
        self._others = others
        self.look_every_s = look_every_s
        self._copied: object = None
        self._kicked = trio.Event()

    def kick(self) -> None:
        """Requests an update after a membership change, because a rejoin may fail with an outdated list of members."""
        self._kicked.set()

    async def run(self) -> None:
        """Checks for changes every LOOK_EVERY_S until cancelled. A failed write is logged and retried."""
        while True:
            self._kicked = trio.Event()
            others = self._others()
            try:
                present = others, _identity_file_versions(self._data_dir)
                if present != self._copied and await trio.to_thread.run_sync(write_spare, self._data_dir, others):
                    self._copied = present
            except OSError as error:
                note_error(error)
                log.info(
                    "the spare copy of this member's identity files could not be updated (%s); retrying",
                    error.strerror or error,
                )
            note_run()
            with trio.move_on_after(self.look_every_s):
                await self._kicked.wait()
