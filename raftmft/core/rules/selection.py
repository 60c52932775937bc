"""Applies the selector (identity/access/selector.py) to *locations*, which are /USER/path or /:FOLDER/path.

A relative path starts at each *root*: the top of a home or folder, and each subdirectory that a grant mounts. A rule or
expectation is *scoped* if it has a path or exclusions, which the node accepts from feature level 14. Only then does a
move within a tree change what it selects. Scoped items are indexed by the beginning of their path (core/lookups.py).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from typing import Any

from raftmft.core.command import Path
from raftmft.core.identity.access.profiles import Profiles
from raftmft.core.identity.access.selector import EXCLUDE, PATH, Selector, checked_exclusions
from raftmft.core.lookups import Key, Lookup, key_of, scope_of
from raftmft.core.names import bytes_of, text_of

MAX_KEY_NAMES = 8
SCOPED = ":scoped"
"""The scope of an index that lists all scoped items."""
RELATIVE = ":relative"
"""The scope of an index that lists all items with a relative path."""


class DirectoryLocation:
    """The location of a directory, in an operation of `user`. Without `profiles`, grants are ignored."""

    def __init__(self, location: str, user: str, profiles: Profiles | None) -> None:
        self.path = split(location.removeprefix("/"))
        self._folder = location[2:].partition("/")[0] if location.startswith("/:") else ""
        self._profiles = profiles if self._folder and profiles and profiles.has_subdirectories() else None
        self._profile = profiles.get(user) if self._folder and profiles else None

    def from_roots(self) -> list[Path]:
        """Returns the directory's path from each root at or above it."""
        inside = self.path[1:]
        roots = self._profiles.division(self._folder).mounted_above(inside) if self._profiles else []
        if self._profile:  # the uploader of a pending file may have been removed (inspection/uploaders.py)
            roots += [
                mount.below
                for mount in self._profile.view.mounts.values()
                if mount.folder == self._folder and inside[: len(mount.below)] == mount.below
            ]
        return [inside[depth:] for depth in sorted({0, *map(len, roots)})]

    def contains_roots(self) -> bool:
        """Returns whether a root is below the directory."""
        return self._profiles is not None and self.path[1:] in self._profiles.division(self._folder).ancestors

    def scopes(self, lookup: Lookup, bases: Iterable[Sequence[str]], *, relative: bool, below: bool) -> set[bytes]:
        """Returns the scopes of the items whose path may be at or above the directory or, with `below`, also below it.

        Each of `bases` has the other parts of a scope. Items with a relative path are omitted without `relative`.
        """
        paths = [("", self.path), *((".", path) for path in (self.from_roots() if relative else ()))]
        if relative and below and self.contains_roots():
            paths.append((".", ()))
        above = [
            _key(start, path[:depth]) for start, path in paths for depth in range(min(len(path), MAX_KEY_NAMES) + 1)
        ]
        found = set[bytes]()
        for base in bases:
            found.update(scope_of(*base, key) for key in above)
            for start, path in paths if below else ():
                found.update(lookup.scopes_below(scope_of(*base, _key(start, path))))
        return found


class FileSelection:
    """The files that a path, name patterns and exclusions select. Without a path, each tree is selected."""

    def __init__(self, path: str, names: str, exclude: tuple[str, ...]) -> None:
        self.is_scoped = bool(path or exclude)
        self._is_absolute = path.startswith("/")
        self._is_relative = path[:1] not in ("", "/")
        self.selector = Selector(split(path.removeprefix("/")), names, exclude)
        self.key_parts = [_key("." * self._is_relative, self.selector.directory)] * self.is_scoped
        """What the selection adds to the scopes under which its item is indexed."""
        self.kind_keys: list[Key] = [key_of(SCOPED)] * self.is_scoped + [key_of(RELATIVE)] * self._is_relative

    def unmet(self, directory: DirectoryLocation | None, name: bytes, sent: Sequence[bytes] = ()) -> str:
        """Like `Selector.unmet`. The file's directory is needed only if the selection is scoped."""
        if directory is None:
            return self.selector.unmet((name,), sent)
        found = {self.selector.unmet((*path, name), sent) for path in self._paths(directory)}
        return min(found - {PATH}, default=PATH)

    def reaches(self, directory: DirectoryLocation, source: DirectoryLocation | None = None) -> bool:
        """Returns whether a file below a directory can be selected, and was not if the directory was at `source`."""
        wanted = self.selector.directory
        if any(len(path) < len(wanted) and path == wanted[: len(path)] for path in self._paths(directory)) or (
            self._is_relative and directory.contains_roots()
        ):
            return True
        return bool(self._inside(directory)) and (
            source is None or all(map(self.selector.excludes_paths_below, self._inside(source)))
        )

    def _inside(self, directory: DirectoryLocation) -> list[Path]:
        """Returns a directory's path from each selected directory that contains it and does not exclude it."""
        depth = len(self.selector.directory)
        return [
            path[depth:]
            for path in self._paths(directory)
            if path[:depth] == self.selector.directory and not self.selector.excludes(path[depth:])
        ]

    def _paths(self, directory: DirectoryLocation) -> list[Path]:
        if self._is_relative:
            return directory.from_roots()
        return [directory.path if self._is_absolute else directory.path[1:]]


compiled_selection = lru_cache(maxsize=4096)(FileSelection)


def selection_of(spec: Mapping[str, Any]) -> FileSelection:
    """Returns the selection of a rule."""
    return compiled_selection(spec.get(PATH) or "", spec["names"], tuple(spec.get(EXCLUDE) or ()))


def is_scoped(spec: Mapping[str, Any]) -> bool:
    """Returns whether a rule or expectation has a path or exclusions."""
    return bool(spec.get(PATH) or spec.get(EXCLUDE))


def check_selection(spec: Mapping[str, Any]) -> None:
    """Raises TypeError or ValueError if the path or the exclusions of a rule or expectation are malformed."""
    path = spec.get(PATH, "")
    exclude = spec.get(EXCLUDE, [])
    "".join([path, *exclude]).encode()
    if checked_exclusions(exclude) != exclude or b"" in split(path.removeprefix("/")) or path == "/":
        raise ValueError("the selection is not in its canonical form")


def split(text: str) -> Path:
    """Returns the names of a path without a leading slash."""
    try:
        return tuple(bytes_of(text).split(b"/")) if text else ()
    except ValueError:  # a clipped path may end within an escape sequence
        return tuple(text.encode(errors="replace").split(b"/"))


def _key(start: str, path: Path) -> str:
    return "/".join([start, *map(text_of, path[:MAX_KEY_NAMES]), ""])
