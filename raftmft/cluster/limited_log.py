"""The rate-limited log of logs/rate_limit.py, using trio's clock."""

from __future__ import annotations

import logging

import trio

from raftmft.logs import rate_limit


class TrioLimitedLog(rate_limit.LimitedLog):
    """A rate-limited log for code that runs in trio."""

    def __init__(self, log: logging.Logger, level: int = logging.WARNING) -> None:
        super().__init__(log, level, trio.current_time)
