"""The steps of a plan."""

from __future__ import annotations

from typing import NamedTuple

# The kinds of the steps that apply PathErase, besides the kinds of inodes.
PATH = -2
UNFINISHED = -3


class Item(NamedTuple):
    """A file, a directory or, if `inode` is 0, a kept version. `to` is empty for a removal."""

    path: str
    to: str
    kind: int
    inode: int = 0
    version: int = 0
    size: int = 0
    digest: str = ""
