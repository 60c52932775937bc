"""How its grants divide a shared folder. This module imports little, because the extraction of a backup uses it."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cached_property

from raftmft.core.command import Path

USER_PLACEHOLDER = "{user}"
GRANTS_QUERY = ("SELECT DISTINCT at, path, subdirectory, CASE kind WHEN 'user' THEN name ELSE m.user END FROM grants "
                f"LEFT JOIN memberships m ON of_group = CASE WHEN kind = 'group' AND instr(subdirectory, "
                f"'{USER_PLACEHOLDER}') THEN name END WHERE folder = ?")
"""Selects the rows for a Division, given the folder's name. Requires feature level 7."""


class Division:
    """The directories of one folder that are mounted for some user or group."""

    def __init__(self, grants: Iterable[tuple[str, str, str, str | None]] = ()) -> None:
        self.mount_points: dict[Path, set[str]] = {}
        """For each mounted directory, the paths at which users see it."""
        self.is_divided = False
        """Whether any grant applies to only a part of the folder."""
        for at, path, subdirectory, user in grants:
            self.is_divided |= bool(subdirectory) or path != "/"
            if user or USER_PLACEHOLDER not in subdirectory:
                self.mount_points.setdefault(subdirectory_of(subdirectory, user or ""), set()).add(at)
        self._depth = max(map(len, self.mount_points), default=0)

    @cached_property
    def ancestors(self) -> set[Path]:
        """The directories that have a mounted directory below them."""
        return {path[:length] for path in self.mount_points for length in range(len(path))}

    def mounted_above(self, directory: Path) -> list[Path]:
        """Returns the mounted directories at or above a directory, outermost first."""
        lengths = range(min(len(directory), self._depth) + 1)
        return [directory[:length] for length in lengths if directory[:length] in self.mount_points]

    def subdirectory_around(self, directory: Path) -> Path:
        """Returns the innermost granted subdirectory at or above a directory, or () if there is none."""
        return max(self.mounted_above(directory), default=())


def subdirectory_of(subdirectory: str, user: str) -> Path:
    """Returns the subdirectory's path for a user. A user name has no slash or leading dot, so it cannot escape."""
    return tuple(subdirectory.replace(USER_PLACEHOLDER, user).encode().split(b"/")[1:])
