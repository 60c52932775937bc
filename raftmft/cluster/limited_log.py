"""logs/rate_limit.py by trio's clock."""

from __future__ import annotations

import logging

import trio

from raftmft.logs import rate_limit


class LimitedLog(rate_limit.LimitedLog):
    """The same, for what runs in trio."""

    def __init__(self, log: logging.Logger, level: int = logging.WARNING) -> None:
        super().__init__(log, level, trio.current_time)
