"""The values that the sources, the planner and the executor of a restore exchange."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from raftmft.core.command import RELEASE_0_5, Path
from raftmft.core.fs.namespace import FILE
from raftmft.core.identity.access.private_storage import STORAGE
from raftmft.core.manifest import Manifest
from raftmft.core.names import path_text
from raftmft.core.retention.commands import Provenance


class Wanted(NamedTuple):
    """One entry of the tree as it should be. `path` is relative to the requested path, which is () itself.

    `content` is None if a file's content is not available. `maker` is the uid of the entry's creator, or 0. `version`
    is the Raft index at which this cluster published the content, or 0 if that is unknown. `reference` is the version
    under which the state still references the content, or 0 if the source has to supply it. `fingerprint` identifies
    content that is not available (enforcement/history.py), and `provenance` the entry within its source.
    """

    path: Path
    kind: int
    mode: int
    mtime: int
    maker: int
    size: int = 0
    digest: str = ""
    content: Manifest | None = None
    target: bytes = b""
    version: int = 0
    reference: int = 0
    fingerprint: bytes = b""
    provenance: Provenance = Provenance(0, "", 0)


class RestoreRequest(NamedTuple):
    """What an administrator has asked for. Paths are "/USER/path" or "/:FOLDER/path".

    `backup` names a backup target, or is "" for versions and trash. With a backup, `time_ms` can be None, which selects
    `snapshot` or else the newest one. `overwrite` allows replacing entries that cannot be recovered afterward, and
    `delete_newer` allows deleting newer entries in a tree without a trash.
    """

    path: str
    time_ms: int | None
    backup: str = ""
    to: str = ""
    is_recursive: bool = False
    overwrite: bool = False
    delete_newer: bool = False
    actor: str = ""
    snapshot: str = ""

    @property
    def destination(self) -> str:
        """The path that the restore changes."""
        return self.to or self.path

    def omits_storage(self, level: int) -> bool:
        """Returns whether the entry STORAGE_NAME at the top is neither restored nor removed.

        Restored files would belong to no sending, so nothing would delete them, and `to` could expose them.
        """
        paths = self.path.strip("/"), self.destination.strip("/")
        return level >= RELEASE_0_5 and any("/" not in path and not path.startswith(":") for path in paths)

    def without_storage(self, page: Sequence[Wanted], level: int, notes: list[str]) -> Sequence[Wanted]:
        """Returns the entries to restore, and adds a note if files are left out."""
        if not self.omits_storage(level):
            return page
        note = (
            f"sent and requested files are left out; to get those, restore {self.path.rstrip('/')}"
            f"{path_text(STORAGE)} with raftmft file restore --all --from TARGET --to PATH"
        )
        if note not in notes and any(one.path[:1] == STORAGE and one.kind == FILE for one in page):
            notes.append(note)
        return [one for one in page if one.path[:1] != STORAGE]
