"""This host's clock. The replicated state has its own time, which does not advance while nothing is committed."""

import time


def now_ms() -> int:
    """Returns the Unix time in milliseconds."""
    return time.time_ns() // 1_000_000
