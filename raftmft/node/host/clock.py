"""This host's clock. The state has a time of its own, which stands still while nothing is committed."""

import time


def now_ms() -> int:
    """Since the epoch."""
    return time.time_ns() // 1_000_000
