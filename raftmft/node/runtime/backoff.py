"""The delay before a failed action or inspection is retried."""

from __future__ import annotations

import random

from raftmft.core.rules.events import MAX_DELAY_MS

FIRST_DELAY_MS = 2000


def delay_ms(failures: int) -> int:
    """Returns an exponential backoff with jitter, so that a recovering receiver does not get all retries together."""
    most = min(FIRST_DELAY_MS << min(failures - 1, 20), MAX_DELAY_MS)
    return random.randint(most // 2, most)
