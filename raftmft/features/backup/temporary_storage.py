"""Warns of a directory target that will not outlive a restart of this host.

Each node judges its own mounts, so the warning ends soon after a volume has been mounted. It is not a problem of the
target (health.py), because a trial may use such a directory on purpose.
"""

from __future__ import annotations

import time
from functools import lru_cache

from raftmft.core.backup.registry import MAX_TARGETS
from raftmft.core.backup.targets import BackupTarget
from raftmft.errors import ConfigError
from raftmft.node.api.finding import WARNING, Finding
from raftmft.node.host.mounts import why_temporary
from raftmft.repository.storage import urls

REFRESH_S = 10


def storage_finding(target: BackupTarget, host: str) -> Finding | None:
    """Returns the advisory line of `raftmft doctor`, if there is one. `host` is this member's name."""
    if not (reason := _reason(target.settings.location, time.monotonic() // REFRESH_S)):
        return None
    return Finding(
        f"backup {target.name}",
        WARNING,
        f"on {host}, the directory of target {target.name} {reason}",
        f"mount permanent storage there, or move the repository and run raftmft backup target set "
        f"{target.name} --location",
        is_advisory=True,
    )


def storage_warning(target: BackupTarget, host: str) -> str:
    """Returns `storage_finding` as one line, or ""."""
    finding = storage_finding(target, host)
    return "" if finding is None else f"{finding.found} ({finding.advice})"


@lru_cache(MAX_TARGETS)
def _reason(location: str, period: float) -> str:
    """`period` only ends the life of the cached result."""
    try:
        return why_temporary(urls.directory_of(location))
    except ConfigError:  # It is not a directory.
        return ""
