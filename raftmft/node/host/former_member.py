"""Keeps the identity, Raft log and state of a member that is replaced by one of a paused cluster (core/pause.py).

The chunks on such a disk may belong to files that are newer than the restored backup. Only the former member's state
has their names and keys, and only its log may have the content of the latest small files.
"""

from __future__ import annotations

import shutil
import time
from contextlib import suppress
from pathlib import Path

from raftmft.errors import ConfigError
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.settings import FILE_NAME
from raftmft.store.files import fsync_directory

PREFIX = "former-"


def cluster_id_of(data_dir: DataDir) -> str | None:
    """Returns the cluster id of the directory's member, or None if its seed is missing or cannot be read."""
    try:
        return data_dir.read_seed().cluster_id
    except (ConfigError, OSError):
        return None


def has_history(data_dir: DataDir) -> bool:
    """Returns whether the directory has a member's Raft files or its state. Damage may have left only one of them."""
    return any(data_dir.journal.parent.glob("*")) or data_dir.state.exists()


def belonged_elsewhere(data_dir: DataDir, cluster_id: str) -> bool:
    """Returns whether the directory has the history of a member that is not known to be of this cluster."""
    return cluster_id_of(data_dir) != cluster_id and has_history(data_dir)


def set_aside(data_dir: DataDir) -> Path:
    """Moves the member's files, except its chunks, into a new subdirectory, and returns that. Raises OSError."""
    folder = data_dir.path / f"{PREFIX}{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}"
    folder.mkdir(mode=0o700)
    for path in (data_dir.path / FILE_NAME, data_dir.disk_record):
        with suppress(FileNotFoundError):
            shutil.copy(path, folder)
    # The seed goes first, so that a partly moved member cannot start.
    for path in (
        data_dir.seed,
        data_dir.keys,
        data_dir.journal.parent,
        data_dir.state.parent,
        data_dir.started_mark,
        data_dir.admin_token,
    ):
        with suppress(FileNotFoundError):
            shutil.move(path, folder / path.name)
    fsync_directory(folder)
    fsync_directory(data_dir.path)
    return folder


def kept_members(data_dir: DataDir) -> list[Path]:
    """Returns the subdirectories that `set_aside` has created, oldest first."""
    return sorted(data_dir.path.glob(f"{PREFIX}*"))
