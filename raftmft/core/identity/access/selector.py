"""Selects files by directory, name and exclusions, for rules, pull jobs, expectations and imports.

An exclusion without a slash matches the name of a file or directory at any depth. One with a slash matches the path
below the selected directory, in which "*" also matches slashes. An excluded directory is left out with all its content.
The selected directory and its ancestors are never matched, so a hidden directory can be selected although ".*" is
excluded.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase

from raftmft.core.identity.access.patterns import compiled, wildcard_work_ns

PATH = "path"
EXCLUDE = "exclude"
NAMES = "names"
MAX_EXCLUSIONS = 32
MAX_EXCLUSION_BYTES = 255
Path = tuple[bytes, ...]


def checked_exclusions(patterns: Iterable[str]) -> list[str]:
    """Returns exclusions as they are stored: "./old/" becomes "/old", and duplicates are dropped. Raises ValueError."""
    checked: dict[str, None] = {}
    for pattern in patterns:
        text = (pattern[1:] if pattern.startswith("./") else pattern).rstrip("/")
        if text.startswith("!"):
            raise ValueError(f"an exclusion has no '!': write {text[1:]!r} instead of {pattern!r}")
        if "," in text:
            raise ValueError(f"{pattern!r} contains a comma: give each exclusion separately, or match a comma with '?'")
        if "\\" in text:
            raise ValueError("an exclusion has no backslash: separate directories with '/', and match '[' with '[[]'")
        if {"", ".", ".."} & set(text.removeprefix("/").split("/")):
            raise ValueError(f"{pattern!r} excludes nothing: give a name such as 'tmp' or a path such as '/eu/old'")
        if len(text.encode()) > MAX_EXCLUSION_BYTES:
            raise ValueError(f"an exclusion has at most {MAX_EXCLUSION_BYTES} bytes")
        checked[text] = None
    if len(checked) > MAX_EXCLUSIONS:
        raise ValueError(f"at most {MAX_EXCLUSIONS} exclusions are allowed; combine some with wildcards")
    return list(checked)


class Selector:
    """The files below a directory whose names match a pattern list, and that no exclusion matches.

    Patterns ignore the case of A to Z. With `match_case`, exclusions are compared byte by byte instead.
    """

    def __init__(
        self, directory: Path = (), names: str = "", exclude: Iterable[str] = (), *, match_case: bool = False
    ) -> None:
        self.directory = directory
        self._match_case = match_case
        self._names = compiled(names) if names else None
        patterns = [self._text(one.encode("utf-8", "surrogateescape")).rstrip("/") for one in exclude]
        if not match_case:  # as in other tools, "**/" also stands for no directory
            patterns += [
                f"/{one}".replace("/**/", "/", count)
                for one in patterns
                for count in (1, -1)[: f"/{one}".count("/**/")]
            ]
        self._excluded_names = [one for one in patterns if "/" not in one]
        self._excluded_paths = [one.lstrip("/") for one in patterns if "/" in one]

    def unmet(self, path: Path, sent: Sequence[bytes] = ()) -> str:
        """Returns the first condition that a file does not match (PATH, EXCLUDE or NAMES), or "" if it is selected.

        `sent` are the file's sent names (fs/sent_names.py).
        """
        depth = len(self.directory)
        if len(path) <= depth or path[:depth] != self.directory:
            return PATH
        if self.excludes(path[depth:]) or any(self.excludes_entry((*path[depth:-1], name)) for name in sent):
            return EXCLUDE
        return "" if self._names is None or self._names.fits_renamed(path[-1], sent) else NAMES

    def excludes(self, below: Path) -> bool:
        """Returns whether a path below the selected directory is excluded, or is in an excluded directory."""
        if not below or not (self._excluded_names or self._excluded_paths):
            return False
        path = self._text(b"/".join(below))
        return any(fnmatchcase(name, one) for name in set(path.split("/")) for one in self._excluded_names) or any(
            fnmatchcase(f"{path}/", f"{one}/*") for one in self._excluded_paths
        )

    def excludes_paths_below(self, below: Path) -> bool:
        """Returns whether an exclusion with a slash may match something in a directory."""
        path = self._text(b"/".join((*below, b"")))
        fixed = [re.split(r"[*?\[]", one)[0] for one in self._excluded_paths]
        return any(path.startswith(one) or one.startswith(path) for one in fixed)

    def work_ns(self, names: int, path_bytes: int) -> int:
        """Estimates the worst-case time of `excludes` for paths with this many names and bytes in total."""
        return wildcard_work_ns(self._excluded_names + self._excluded_paths, names, path_bytes)

    def excludes_entry(self, below: Path) -> bool:
        """Like `excludes`, for a walk that has already checked the directories above the entry."""
        name = self._text(below[-1])
        path = self._text(b"/".join(below)) if self._excluded_paths else ""
        return any(fnmatchcase(name, one) for one in self._excluded_names) or any(
            fnmatchcase(path, one) for one in self._excluded_paths
        )

    def _text(self, name: bytes) -> str:
        return name.decode("latin-1") if self._match_case else name.lower().decode("utf-8", "surrogateescape")
