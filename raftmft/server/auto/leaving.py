"""Keeps the container of a removed member running until the preStop hook that removed it has returned.

A container ends with its node, which kills the hook, and Kubernetes then reports FailedPreStopHook. The hook therefore
holds a shared lock on raftmft.toml. A node that finds this lock waits for the SIGTERM that follows the hook.
"""

from __future__ import annotations

import fcntl
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from raftmft.node.host.settings import FILE_NAME

MAX_HOOK_WAIT_S = 60.0
"""Kubernetes sends the signal within seconds. The limit is for a hook that was run manually."""


@contextmanager
def running_hook(data_dir: Path) -> Iterator[None]:
    """Lets the node see, for the duration of the block, that a hook is removing it."""
    with open(data_dir / FILE_NAME, "rb") as file:
        fcntl.flock(file, fcntl.LOCK_SH)
        yield


def is_hook_running(data_dir: Path) -> bool:
    """Returns whether a process is in `running_hook`."""
    try:
        with open(data_dir / FILE_NAME, "rb") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False
