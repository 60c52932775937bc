"""Decides when a walk through all files yields to other tasks. Yielding costs as much as checking ten small files."""

LOOK_SLICE = 256
"""The number of chunk ids that are looked up before the walk yields."""


class TimeSlices:
    """Counts the work that a walk has done since it last yielded."""

    def __init__(self) -> None:
        self._count = 0

    def is_over_after(self, ids: int) -> bool:
        """Records a step that checked `ids` chunk ids, and returns whether the walk should yield."""
        slices, self._count = divmod(self._count + 1 + ids, LOOK_SLICE)
        return slices > 0
