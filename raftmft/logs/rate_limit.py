"""Rate limiting for log lines that unauthenticated clients can trigger: at most one line per kind every PERIOD_S."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Mapping

PERIOD_S = 10.0


class LimitedLog:
    """Logs one kind of event at a limited rate, in constant memory. The next line reports how many were suppressed."""

    def __init__(
        self, log: logging.Logger, level: int = logging.WARNING, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._log = log
        self._level = level
        self._clock = clock
        self._logged_at = float("-inf")
        self._unlogged = 0

    def say(self, text: str, *values: object, extra: Mapping[str, object] | None = None) -> None:
        """Logs `text % values` with logging's `extra`, or only counts it. Suppressed lines are not formatted."""
        now = self._clock()
        if now - self._logged_at < PERIOD_S:
            self._unlogged += 1
            return
        more = self._unlogged
        self._unlogged = 0
        self._logged_at = now
        if more:
            self._log.log(
                self._level, text + " (%d more like this since the last such line)", *values, more, extra=extra
            )
        else:
            self._log.log(self._level, text, *values, extra=extra)
