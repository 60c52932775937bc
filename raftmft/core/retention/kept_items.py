"""The results of a user's queries about the trash and previous versions (user_trash.py), which workers receive."""

from __future__ import annotations

from typing import NamedTuple

from raftmft.core.command import Path
from raftmft.core.manifest import Manifest

Position = tuple[int, int]
"""A place in the trash: the `gone_ms` and the version of a row."""


class KeptItem(NamedTuple):
    """A previous version or a deleted file, as its user sees it.

    `time_ms` is when it was replaced or deleted. `expires_ms` is when it can be purged, or None for a version that is
    kept as long as its file exists. `is_name_taken` is set if something exists at `path` now. `is_replaced` is set
    if this is not the last content of a deleted file. `deleted_directory` is the topmost directory of `path` that no
    longer exists, or ().
    """

    version: int
    path: Path
    size: int
    mtime: int
    time_ms: int
    expires_ms: int | None
    is_name_taken: bool
    is_replaced: bool
    deleted_directory: Path


class KeptContent(NamedTuple):
    """What a restore needs. `path` is the current path of the content's file, or its last one."""

    path: Path
    content: Manifest
    digest: str
    mode: int
    mtime: int | None
    """None unless a client has set it."""


class RetentionTerms(NamedTuple):
    """What is kept of the files at and below a path. The defaults apply without a policy."""

    trash_seconds: int = 0
    """How long a deleted file stays in the trash, or 0 if a deletion is permanent."""
    has_size_limit: bool = False
    """Whether trash is purged earlier when the kept content exceeds a size, or space runs short."""
    can_restore: bool = False
    """Whether the user has the rights to put back everything that the user may delete there."""
    has_versions: bool = False
    """Whether files can have previous versions."""
