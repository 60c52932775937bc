"""The command that carries exclusions over to a restored cluster."""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_7, Command, Frees, command

ExclusionRow = tuple[int, str, str, int, int, int, int, int]


@command(1341, RELEASE_0_7, Frees.NEVER)
class ExclusionsAdopt(Command):
    """Adds rows of a lost cluster's record (exclusions.py) to that of the restored one. Value: {}."""

    rows: tuple[ExclusionRow, ...]
