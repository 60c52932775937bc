"""What the blocking clients share: pacing, time limits and retries."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from time import monotonic, sleep

from raftmft.errors import FailureCondition, RaftmftError
from raftmft.text.display import clipped, counted

Buffer = bytes | bytearray | memoryview
Pace = Callable[[int], None]
"""Is called with the size of each piece that is sent or received, and may sleep."""

PIECE_BYTES = 256 << 10
"""The most that is sent or received between two calls of `pace`."""
STALL_LIMIT_S = 60.0
"""A request fails if the server makes no progress for this long. Time spent in `pace` does not count."""
MAX_ATTEMPTS = 6
MAX_FIRST_CONTACT_ATTEMPTS = 2
"""For a server that has not answered yet, so that a mistyped address is reported quickly."""
FIRST_DELAY_S = 0.25
MIN_DELAY_S = 0.05
MAX_DELAY_S = 30.0
RETRY_WINDOW_S = 60.0
"""No attempt starts later than this after the first failure."""


class TransientError(Exception):
    """A failure that another attempt may not have. `retry_after_s` is the delay that the server asked for."""

    def __init__(self, reason: str, retry_after_s: float | None = None) -> None:
        super().__init__(reason)
        self.retry_after_s = retry_after_s


class PermanentError(Exception):
    """A failure that another attempt would have too. The text gives the cause and the next step."""

    def __init__(self, text: str, condition: FailureCondition = FailureCondition.NONE) -> None:
        super().__init__(text)
        self.condition = condition


class Retrier:
    """Repeats the requests to one location with exponential backoff, and raises `failure(text)` for their errors."""

    def __init__(self, location: object, failure: Callable[[str], RaftmftError]) -> None:
        self._location = location
        self._failure = failure
        self.has_answered = False

    def run[T](self, action: str, attempt: Callable[[], T]) -> T:
        """Returns the first successful result. `action` is like "read config"."""
        failures = 0
        deadline_s = float("inf")
        while True:
            try:
                return attempt()
            except PermanentError as error:
                raise self._failure(f"{self._location}: cannot {action}: {error}").due_to(error.condition) from None
            except TransientError as error:
                failures += 1
                deadline_s = min(deadline_s, monotonic() + RETRY_WINDOW_S)
                delay_s = _delay_s(failures, error.retry_after_s)
                max_attempts = MAX_ATTEMPTS if self.has_answered else MAX_FIRST_CONTACT_ATTEMPTS
                if failures >= max_attempts or monotonic() + delay_s > deadline_s:
                    raise self._failure(
                        f"{self._location}: cannot {action} ({counted(failures, 'attempt')}): {error}; "
                        "check the server and the network, then try again"
                    ) from None
            sleep(delay_s)


def _delay_s(failures: int, retry_after_s: float | None) -> float:
    if retry_after_s is None:  # The jitter keeps nodes from retrying at the same moment.
        retry_after_s = FIRST_DELAY_S * 2 ** (failures - 1) * random.uniform(0.75, 1.25)
    return min(max(retry_after_s, MIN_DELAY_S), MAX_DELAY_S)


def reason_of(error: BaseException) -> str:
    """Returns a short description of a connection error."""
    return clipped(getattr(error, "strerror", "") or str(error) or type(error).__name__, 160)


def pieces(data: Buffer) -> Iterator[memoryview]:
    """Splits data into views of at most PIECE_BYTES."""
    view = memoryview(data).cast("B")
    return (view[start : start + PIECE_BYTES] for start in range(0, len(view), PIECE_BYTES))


def unpaced(size: int) -> None:
    """A Pace that never waits."""
