"""Checks that a data directory has its own disks. See "The content directory" in node/DESIGN.md.

The content directory has a *label*, and the data directory has a *record*, which is a copy of the label.

    file = MAGIC(8) version(u32) crc32(u32) msgpack[the fields of Label];  integers are big-endian
"""

from __future__ import annotations

import logging
import os
import secrets
import shutil
import struct
import zlib
from collections.abc import Callable
from contextlib import suppress
from dataclasses import astuple
from pathlib import Path

import msgpack

from raftmft.cluster.certificates import write_file
from raftmft.errors import ConfigError
from raftmft.immutable import immutable
from raftmft.logs.lines import fields
from raftmft.node.host import mounts
from raftmft.node.host.datadir import LOST_FOUND, DataDir
from raftmft.node.host.stored_share import read_share
from raftmft.store.files import CHANGED, UNREADABLE, fsync_directory, label_identity
from raftmft.store.writer import NO_ROOM
from raftmft.wakeups import repeat
from raftmft.wire.frames import FrameError, unpack

log = logging.getLogger(__name__)

MAGIC = b"RMFTDISK"
VERSION = 1
LOOK_EVERY_S = 0.25
OTHER_DIRECTORIES = ("keys", "raft", "state", "opens")
_HEAD = struct.Struct(">8sII")


@immutable
class Label:
    """A content directory's random id, the number of starts with it, and the member that last started with it.

    `separate` lists those of OTHER_DIRECTORIES that were on mounts of their own then.
    """

    id: str
    starts: int
    cluster_id: str
    name: str
    separate: list[str]


class WrongDisk(ConfigError):
    """A subdirectory of the data directory is not the one that the node last used."""

    def __init__(self, directory: Path, why: str) -> None:
        self.what = f"{directory} {why}"
        self.advice = (
            "mount the right disk there, or if the disk was replaced, run raftmft replace-disk --data-dir "
            f"{directory.parent}"
        )
        super().__init__(f"{self.what}; {self.advice}")


def read_label(path: Path) -> Label | None:
    """Reads a label or record. Returns None if it is missing or damaged. Raises ConfigError for another format."""
    try:
        data = path.read_bytes()
    except OSError as error:
        if isinstance(error, FileNotFoundError | NotADirectoryError) or error.errno in UNREADABLE:
            return None
        raise
    with suppress(struct.error, FrameError, TypeError):
        magic, version, checksum = _HEAD.unpack_from(data)
        if magic == MAGIC and checksum == zlib.crc32(data[_HEAD.size :], version):
            if version != VERSION:
                raise ConfigError(
                    f"{path} has format {version}, this program reads format {VERSION}: run the version that wrote it"
                )
            return Label(*unpack(data[_HEAD.size :]))
    return None


def identity_of(data_dir: DataDir) -> tuple[str, str] | None:
    """Returns the member's cluster id and name, or None if its seed is missing or damaged."""
    try:
        seed = data_dir.read_seed()
    except ConfigError:
        return None
    return seed.cluster_id, seed.member(seed.me).name


def check_disks(data_dir: DataDir) -> None:
    """Raises WrongDisk if a disk is missing or is not this member's. It changes nothing, and may raise OSError."""
    record = read_label(data_dir.disk_record)
    for directory in (data_dir.chunks, *(data_dir.path / name for name in OTHER_DIRECTORIES)):
        if directory.is_symlink() and not directory.exists():
            raise WrongDisk(directory, f"is a link to {os.readlink(directory)}, which does not exist")
        if record and directory.name in record.separate and is_empty(directory) and not mounts.is_separate(directory):
            raise WrongDisk(directory, "is empty, and the disk that it was on is not mounted")
    if why := _why_wrong_content(data_dir, record):
        raise WrongDisk(data_dir.chunks, why)


def claim_disks(data_dir: DataDir) -> None:
    """Like `check_disks`, before the member is replaced. It also restores a lost record, because afterward the seed may
    no longer match the label.
    """
    check_disks(data_dir)
    if read_label(data_dir.content_label) and not read_label(data_dir.disk_record):
        write_file(data_dir.disk_record, data_dir.content_label.read_bytes())


def _why_wrong_content(data_dir: DataDir, record: Label | None) -> str:
    if label := read_label(data_dir.content_label):
        if record and record.id == label.id:
            return "is an outdated copy of this member's content directory" if label.starts < record.starts else ""
        cluster_id, name = identity_of(data_dir) or (label.cluster_id, label.name)
        if label.cluster_id != cluster_id:
            return f"belongs to the member {label.name} of another cluster (id {label.cluster_id})"
        if label.name != name:
            return f"belongs to the member {label.name}"
        return "is not this member's current content directory" if record else ""
    if data_dir.content_label.exists():
        return ""  # A damaged label says nothing about the disk. See `label_disks`.
    if is_empty(data_dir.chunks) and (data_dir.disk_record.exists() or _had_content(data_dir)):
        return f"is {'empty' if data_dir.chunks.is_dir() else 'missing'}, but this member has stored its content there"
    if data_dir.disk_record.exists():
        return f"is not this member's content directory, because it has no file {data_dir.content_label.name}"
    return mounts.why_unmounted(data_dir.chunks)


def _had_content(data_dir: DataDir) -> bool:
    """Returns whether a version without labels, up to 0.4.0, has evidently stored content for this member."""
    share = read_share(data_dir) if data_dir.started_mark.exists() else None
    return share is not None and share.has_content


def is_empty(directory: Path) -> bool:
    """Returns whether a directory is missing, or has only what a new file system may have."""
    if not directory.is_dir():
        return True
    with os.scandir(directory) as entries:
        return all(entry.name == LOST_FOUND or entry.name.startswith(".") for entry in entries)


def label_disks(data_dir: DataDir, *, is_new: bool = False) -> bool:
    """Counts a start after `check_disks`, or with `is_new`, accepts the present disks. Raises OSError.

    Returns False if the label or the record was damaged, so that the directory could not be verified.
    """
    paths = data_dir.content_label, data_dir.disk_record  # A crash must not leave the label behind the record.
    found = [read_label(path) for path in paths]
    damaged = [path for path, label in zip(paths, found, strict=True) if label is None and path.exists()]
    for path in damaged:
        log.warning(
            "%s is damaged; rewriting it, and checking that no content is missing", path, extra=fields(file=path)
        )
    previous = None if is_new else found[0] or found[1]
    cluster_id, name = identity_of(data_dir) or ("", "")
    label = Label(
        previous.id if previous else secrets.token_hex(16),
        previous.starts + 1 if previous else 0,
        cluster_id,
        name,
        [one for one in OTHER_DIRECTORIES if mounts.is_separate(data_dir.path / one)],
    )
    body = msgpack.packb(astuple(label))
    try:
        for path in paths:
            write_file(path, _HEAD.pack(MAGIC, VERSION, zlib.crc32(body, VERSION)) + body)
    except OSError as error:
        if is_new or error.errno not in NO_ROOM:
            raise
        log.warning("%s cannot be updated, because its disk is full", path, extra=fields(file=path))
    return not damaged


def forget_copies(data_dir: DataDir) -> None:
    """Durably removes what a stopped member has noted about its copies, so that it checks all of them again."""
    for queue in (data_dir.repair_queue, data_dir.stand_in_queue):
        if queue.is_dir():
            shutil.rmtree(queue)
    for path in (data_dir.repair_mark, data_dir.stand_in_mark, data_dir.surplus_mark, data_dir.scrub_mark):
        path.unlink(missing_ok=True)
    fsync_directory(data_dir.path)


async def watch_content(data_dir: DataDir, identity: tuple[int, int] | None, on_lost: Callable[[], None]) -> None:
    """Raises WrongDisk once the label is no longer the file that had this `label_identity` at the start.

    It first calls `on_lost`, because the next start would accept an incomplete copy that was made during this run.
    """
    directory = str(data_dir.chunks)
    # Some file systems keep an inode number only while the file is open.
    with open(data_dir.content_label if identity else os.devnull, "rb"):
        if label_identity(directory) == identity:
            await repeat(LOOK_EVERY_S, lambda: label_identity(directory) != identity)
    with suppress(OSError):
        on_lost()
    raise WrongDisk(data_dir.chunks, CHANGED)
