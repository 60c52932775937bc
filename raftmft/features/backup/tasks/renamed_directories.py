"""Gives the {user} directories of a folder in a snapshot the names that their users have now.

Otherwise, a restore would put the files of a renamed user where the next holder of the old name finds them.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from raftmft.core.command import Path
from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.identity.access.divisions import subdirectory_of
from raftmft.core.identity.access.fields import GROUP, SUBDIRECTORY, USER
from raftmft.core.identity.restored_trees import lineage_of

DISPLACED = b" (before the rename)"
"""Ends the name of an entry of the snapshot that is in the way of a renamed directory."""
Rename = tuple[str, int, str]
"""A former name, the origin of its account, and that account's latest name."""


class RenamedDirectories:
    """Translates paths in a folder. `catalog` is the snapshot's."""

    def __init__(self, catalog: Catalog, folder: str, renames: Iterable[Rename]) -> None:
        moved: dict[Path, bytes] = {}
        for old, origin, new in renames:
            if (lineage := lineage_of(catalog, USER, old)) is None or lineage.origin != origin:
                continue
            holders = [(USER, old), *((GROUP, group) for group in catalog.groups_of(old))]
            for template in {
                grant[SUBDIRECTORY]
                for holder in holders
                for grant in catalog.grants(*holder)
                if grant["folder"] == folder and grant.get(SUBDIRECTORY)
            }:
                before = subdirectory_of(template, old)
                after = subdirectory_of(template, new)
                moved |= {before[: depth + 1]: name for depth, name in enumerate(after) if name != before[depth]}
        self._names = {(*path[:-1], name): name + DISPLACED for path, name in moved.items()} | moved
        self._saved = {(*path[:-1], name): path[-1] for path, name in self._names.items()}

    def current(self, saved: Path) -> Path:
        """Returns today's path for one in the snapshot."""
        if not self._names:
            return saved
        return tuple(self._names.get(saved[:depth], name) for depth, name in enumerate(saved, 1))

    def saved(self, current: Sequence[bytes]) -> Path | None:
        """Reverses `current`. Returns None for a path through the former name of a directory."""
        path: Path = ()
        for name in current:
            path += (self._saved.get((*path, name), name),)
        return path if self.current(path) == tuple(current) else None
