"""Detects whether clients are busy, so that a backup or repair should slow down."""

from __future__ import annotations

from collections.abc import Callable

import trio

BUSY_ENTRIES_S = 20.0
WINDOW_S = 0.5
"""A follower applies the entries of file operations in batches, so a shorter period could contain none."""


class ClientActivity:
    """Clients are busy if they transfer much data, or if they cause many log entries, as small files do.

    `moves_data` returns the former, and `applied` returns the Raft index of the local state.
    """

    def __init__(
        self, moves_data: Callable[[], bool], applied: Callable[[], int], busy_entries_s: float = BUSY_ENTRIES_S
    ) -> None:
        self._moves_data = moves_data
        self._applied = applied
        self._busy_entries_s = busy_entries_s
        self._since_s = trio.current_time()
        self._index = applied()
        self._has_entries = False

    def is_busy(self) -> bool:
        """Returns whether clients have been busy recently."""
        elapsed_s = trio.current_time() - self._since_s
        index = self._applied()
        has_entries = index - self._index > self._busy_entries_s * max(elapsed_s, WINDOW_S)
        if elapsed_s >= WINDOW_S:
            self._since_s = trio.current_time()
            self._index = index
            self._has_entries = has_entries
        return has_entries or self._has_entries or self._moves_data()
