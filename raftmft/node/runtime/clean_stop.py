"""The *stamp* of a clean stop, which lets the next start trust the state file without reading it (node/DESIGN.md).

state/stamp = MAGIC, the checkpoint's root hash (32), the state file's inode, size, mtime and ctime as text
"""

from __future__ import annotations

from pathlib import Path

from raftmft.cluster.certificates import write_file
from raftmft.node.host.datadir import DataDir
from raftmft.raft import state_file
from raftmft.raft.checkpoint import StateCheckpoint, blocks_in, content_of, opened

MAGIC = b"raftmft stamp 1\n"


def leave_stamp(data_dir: DataDir, checkpoint: StateCheckpoint) -> None:
    """Marks the stop as clean. The state file must be closed, synced and equal to `checkpoint`."""
    write_file(data_dir.state_stamp, MAGIC + checkpoint.root + _identity(data_dir.state))
    data_dir.leave_clean_mark(is_stamped=True)


def is_untouched(data_dir: DataDir, checkpoint: StateCheckpoint) -> bool:
    """Loads `checkpoint`, and returns whether it and the state file are those that the stamp describes."""
    if not checkpoint.load() or not checkpoint.path.exists() or checkpoint.path.stat().st_size != checkpoint.size_bytes:
        return False
    if content_of(data_dir.state_stamp) != MAGIC + checkpoint.root + _identity(data_dir.state):
        return False
    with opened(data_dir.state) as live:
        return all(
            checkpoint.matches(block, checkpoint.read(live, block))
            for block in blocks_in(min(state_file.CHECKED_BYTES, checkpoint.size_bytes))
        )


def matches_stamp(data_dir: DataDir) -> bool:
    """Returns whether the state file has the content of the stop. It reads the whole file, and needs no checkpoint."""
    found = StateCheckpoint(data_dir.checkpoint)
    found.hash_file(data_dir.state)
    return content_of(data_dir.state_stamp).startswith(MAGIC + found.root)


def _identity(path: Path) -> bytes:
    info = path.stat()
    return b"%d %d %d %d" % (info.st_ino, info.st_size, info.st_mtime_ns, info.st_ctime_ns)
