"""Counts the files of an import that their owners will not see (features/imports/visibility.py)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any

from raftmft.core.names import bytes_of, text_of
from raftmft.text.display import counted

MAX_WARNINGS = 20
RESERVED = "a directory that leads to a mounted folder has the same name and hides it; rename the file"


class HiddenFiles:
    """`regions` are those that the start of the import has returned."""

    def __init__(self, regions: Sequence[dict[str, Any]] = ()) -> None:
        self._regions = {bytes_of(region["path"]): region for region in regions}
        self._counts: Counter[str] = Counter()
        self._examples: dict[str, bytes] = {}

    def add(self, key: bytes, path: bytes) -> None:
        """Counts a file or link, given its path in the home or folder and its path in the source."""
        above = key
        while above and above not in self._regions:
            above = above.rpartition(b"/")[0]
        region = self._regions.get(above)
        if region and (problem := region["problem"] or RESERVED * (above == key and region["is_reserved"])):
            self._counts[problem] += 1
            self._examples.setdefault(problem, path)

    def warnings(self, known: Sequence[str]) -> list[str]:
        """Returns a line for each problem, except those that are `known`."""
        found = [(problem, count) for problem, count in self._counts.most_common() if problem not in known]
        lines = [
            f"{counted(count, 'file')}, such as {text_of(self._examples[problem])}: {problem}"
            for problem, count in found[:MAX_WARNINGS]
        ]
        if others := sum(count for _, count in found[MAX_WARNINGS:]):
            lines.append(f"{counted(others, 'more file')} will be hidden; check each directory with --path --dry-run")
        return lines
