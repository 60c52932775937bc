"""The *stamp* of an imported entry, which its record keeps: the version at the source, that source, and the mode."""

from __future__ import annotations

import re
from typing import NamedTuple

CLUSTER = "cluster"
"""The source of a directory that existed before it was imported."""
_WITH_SOURCE = re.compile("(.*) ([0-9a-z]+) ([0-7]{1,4})")


class Stamp(NamedTuple):
    """`version` changes whenever the entry does. Below feature level 14, a stamp has no `source` and no `mode`."""

    version: str
    source: str = ""
    mode: int = 0

    @classmethod
    def parse(cls, text: str) -> Stamp:
        """Reverses `text`."""
        match = _WITH_SOURCE.fullmatch(text)
        return cls(match[1], match[2], int(match[3], 8)) if match else cls(text)

    @property
    def text(self) -> str:
        """The form that is sent and stored."""
        return f"{self.version} {self.source} {self.mode:o}" if self.source else self.version
