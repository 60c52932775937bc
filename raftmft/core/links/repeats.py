"""Lets a visitor begin a counted download again, if it has not delivered the file. Requires feature level 13.

The server cannot know how much of an interrupted reply the client has kept, so a repetition may give one visitor a
second copy. It never gives a copy to another visitor, or a copy of another file. A download can be repeated if:

- None of its requests is running. Otherwise, parallel requests would each get the file. A request whose session has
  ended is not running, even if its node has failed and never reports that.
- Its last request ended within GRACE_MS, and it was repeated fewer than MAX_REPEATS times.
- Its complete replies have at most half of the file, as after a request for the first byte.
- It was not resumed to the end of the file.
"""

from __future__ import annotations

import json
from typing import NamedTuple

from raftmft.core.state import State

CONTINUE_FOR_MS = 86_400_000
"""How long a counted download can be continued."""
GRACE_MS = 3_600_000
MAX_REPEATS = 5


class Unfinished(NamedTuple):
    """A counted download. `version` and `size` are 0 for the zip archive of the directory `inode`.

    `requests` counts those that were not delivered, and `running` those whose end was not reported. `is_live` says
    whether the session of the latest still exists. `received` has the delivered ranges as JSON.
    """

    id: int
    inode: int
    version: int
    size: int
    has_start: int
    requests: int
    received: str
    running: int = 0
    is_live: int = 0
    ended_ms: int = 0
    repeats: int = MAX_REPEATS

    @property
    def is_running(self) -> bool:
        """Whether a request may still be sending content."""
        return bool(self.running and self.is_live)

    def may_repeat(self, now_ms: int) -> bool:
        """Returns whether the download can begin again."""
        received = json.loads(self.received)
        is_in_time = self.running or now_ms < self.ended_ms + GRACE_MS
        was_resumed = self.requests and received and received[-1][1] == self.size
        return bool(
            is_in_time
            and not self.is_running
            and self.repeats < MAX_REPEATS
            and not was_resumed
            and 2 * sum(end - start for start, end in received) <= self.size
        )


def unfinished_of(state: State, link: int, keys: tuple[str, str], *, is_level_13: bool) -> list[Unfinished]:
    """Returns the downloads that the visitor with these keys (`Visit.keys`) has not completed, newest first."""
    columns = "id, 0, version, size, has_start, requests, received"
    condition = "1"
    if is_level_13:
        columns = (
            "id, inode, version, size, has_start, requests, received, running, "
            "EXISTS (SELECT 1 FROM sessions s WHERE s.id = d.session), ended_ms, repeats"
        )
        condition = "NOT is_finished"
    return [
        Unfinished(*row)
        for row in state.db.execute(
            f"SELECT {columns} FROM share_link_downloads d WHERE link = ? AND visitor IN (?,?) AND since_ms > ? AND "
            f"{condition} ORDER BY id DESC",
            (link, *keys, state.now_ms - CONTINUE_FOR_MS),
        )
    ]
