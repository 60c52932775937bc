"""Implements `raftmft replace-disk`: makes a stopped member accept the disks that it has now."""

from __future__ import annotations

import os

from raftmft.errors import ConfigError
from raftmft.node.host import mounts, volumes
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.stored_share import read_share


def check_replacement(data_dir: DataDir, *, accepts_foreign: bool) -> None:
    """Raises ConfigError if the present directories should not be accepted."""
    for directory in (data_dir.chunks, *(data_dir.path / name for name in volumes.OTHER_DIRECTORIES)):
        if os.path.lexists(directory) and not directory.is_dir():
            raise ConfigError(f"{directory} does not lead to a directory; mount the disk, or correct the link")
        if why := mounts.why_unmounted(directory):
            raise ConfigError(f"{directory} {why}; mount the new disk first, or remove that entry")
    if data_dir.chunks.exists() and not os.access(data_dir.chunks, os.R_OK | os.W_OK | os.X_OK):
        raise ConfigError(
            f"{data_dir.chunks} is not writable; mount it for writing, and run chown --reference "
            f"{data_dir.path} {data_dir.chunks}"
        )
    label = volumes.read_label(data_dir.content_label)
    record = volumes.read_label(data_dir.disk_record)
    is_own = label is not None and (
        (label.cluster_id, label.name) == volumes.identity_of(data_dir)
        or (record is not None and record.id == label.id)
    )
    if not is_own and not accepts_foreign and any(data_dir.chunks.glob("*.seg")):
        owner = f"the member {label.name} of the cluster {label.cluster_id}" if label else "an unknown member"
        raise ConfigError(
            f"{data_dir.chunks} has content of {owner}, and the node would delete all of it that this "
            "cluster does not need; use an empty disk, or give --accept-foreign-content"
        )


def why_no_copies(data_dir: DataDir) -> str:
    """Says why the other members may not have this member's content, or returns "". It changes no file."""
    if (share := read_share(data_dir)) is None:
        return "this member's state cannot be read, so it is unknown whether other members have copies"
    if not share.others:
        return "no other member stores content"
    return "the cluster keeps only one copy of each file" if share.replicas == 1 else ""


def accept_disks(data_dir: DataDir) -> None:
    """Labels the content directory. If this is interrupted, it can be repeated. Raises OSError."""
    for directory in (data_dir.chunks, data_dir.journal.parent, data_dir.state.parent):
        directory.mkdir(mode=0o700, exist_ok=True)
    volumes.forget_copies(data_dir)
    volumes.label_disks(data_dir, is_new=True)
    # An old disk has chunks of files that were deleted since. Only new counts find those.
    for path in data_dir.state.parent.glob(f"{data_dir.reference_counts.name}*"):
        path.unlink()
