"""When a walk over all files lets other tasks have a turn: one costs ten times the look at a small file."""

LOOK_SLICE = 256
"""Chunk ids looked up before other tasks get their turn."""


class TimeSlices:
    """Counts what one walk has looked at since the last turn."""

    def __init__(self) -> None:
        self._count = 0

    def is_over_after(self, ids: int) -> bool:
        """Whether a turn is due after one more look, at so many ids."""
        slices, self._count = divmod(self._count + 1 + ids, LOOK_SLICE)
        return slices > 0
