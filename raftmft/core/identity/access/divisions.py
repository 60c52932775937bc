"""How its grants divide a shared folder. This module imports little, because the extraction of a backup uses it."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from raftmft.core.command import Path

USER_PLACEHOLDER = "{user}"
_OF_MEMBERS = f"kind = 'group' AND name = of_group AND instr(subdirectory, '{USER_PLACEHOLDER}')"
GRANTS_QUERY = (
    "SELECT at, path, subdirectory, CASE kind WHEN 'user' THEN name END FROM grants WHERE folder = ?1 "
    "UNION ALL SELECT at, path, subdirectory, user FROM grants CROSS JOIN memberships "
    f"WHERE folder = ?1 AND {_OF_MEMBERS}"
)
"""Selects the rows for a Division, given the folder's name. Requires feature level 7."""
USER_QUERY = (
    "SELECT at, path, subdirectory, name FROM grants WHERE +folder = ?1 AND kind = 'user' AND name = ?2 "
    "UNION ALL SELECT at, path, subdirectory, user FROM memberships CROSS JOIN grants "
    f"WHERE +folder = ?1 AND user = ?2 AND {_OF_MEMBERS}"
)
"""Selects those of the rows that belong to one user."""
Row = tuple[str, str, str, str | None]


class Division:
    """The directories of one folder that are mounted for some user or group."""

    def __init__(self, grants: Iterable[Row] = ()) -> None:
        self.mount_points: dict[Path, dict[str, int]] = {}
        """For each mounted directory, the paths at which users see it, each with its number of rows."""
        self.ancestors: dict[Path, int] = {}
        """The directories that have a mounted directory below them, likewise."""
        self.owners: dict[Path, dict[str, int]] = {}
        """For each subdirectory, the users who have it through {user} or a personal grant, likewise."""
        self.changed_users: set[str] = set()
        """The users whose rows must be replaced before the next use."""
        self._rows: dict[str | None, list[Row]] = {}
        self._depth = self._dividing = 0
        self.replace(None, grants)

    @property
    def is_divided(self) -> bool:
        """Whether any grant applies to only a part of the folder."""
        return self._dividing > 0

    def replace(self, user: str | None, grants: Iterable[Row]) -> None:
        """Removes the rows of a user, and adds the given ones."""
        for row in self._rows.pop(user, ()):
            self._count(row, -1)
        for row in grants:
            self._rows.setdefault(row[3], []).append(row)
            self._count(row, 1)

    def _count(self, row: Row, change: int) -> None:
        at, path, subdirectory, user = row
        self._dividing += change * (bool(subdirectory) or path != "/")
        if user or USER_PLACEHOLDER not in subdirectory:
            below = subdirectory_of(subdirectory, user or "")
            self._depth = max(self._depth, len(below))
            _add(points := self.mount_points.setdefault(below, {}), at, change)
            if not points:
                del self.mount_points[below]
            if user and below:
                _add(owners := self.owners.setdefault(below, {}), user, change)
                if not owners:
                    del self.owners[below]
            for length in range(len(below)):
                _add(self.ancestors, below[:length], change)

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


def _add(counts: dict[Any, int], key: object, change: int) -> None:
    if count := counts.pop(key, 0) + change:
        counts[key] = count
