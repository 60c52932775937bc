"""How long to wait before something that failed is tried again."""

from __future__ import annotations

import random

from raftmft.core.rules.events import MAX_DELAY_MS

FIRST_DELAY_MS = 2000


def delay_ms(failures: int) -> int:
    """Doubling, with jitter, so that a receiver that comes back is not met by all at once."""
    most = min(FIRST_DELAY_MS << min(failures - 1, 20), MAX_DELAY_MS)
    return random.randint(most // 2, most)
