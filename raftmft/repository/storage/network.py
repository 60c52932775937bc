"""What the S3 and SFTP backends share: name resolution, time limits and retries."""

from __future__ import annotations

import random
import socket
from collections.abc import Callable
from time import monotonic, sleep
from typing import TypeVar

from raftmft.repository.storage.base import Resolve, StorageError
from raftmft.text.display import clipped, counted

T = TypeVar("T")
MAX_ADDRESSES = 8
CONNECT_LIMIT_S = 10.0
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


class Retrier:
    """Repeats the requests to one location with exponential backoff, and words their errors."""

    def __init__(self, location: object) -> None:
        self._location = location
        self.has_answered = False

    def run(self, action: str, attempt: Callable[[], T]) -> T:
        """Returns the first successful result. `action` is like "read config". Raises StorageError."""
        failures, deadline_s = 0, float("inf")
        while True:
            try:
                return attempt()
            except PermanentError as error:
                raise StorageError(f"{self._location}: cannot {action}: {error}") from None
            except TransientError as error:
                failures += 1
                deadline_s = min(deadline_s, monotonic() + RETRY_WINDOW_S)
                delay_s = _delay_s(failures, error.retry_after_s)
                max_attempts = MAX_ATTEMPTS if self.has_answered else MAX_FIRST_CONTACT_ATTEMPTS
                if failures >= max_attempts or monotonic() + delay_s > deadline_s:
                    raise StorageError(f"{self._location}: cannot {action} ({counted(failures, 'attempt')}): {error}; "
                                       "check the server and the network, then try again") from None
            sleep(delay_s)


def _delay_s(failures: int, retry_after_s: float | None) -> float:
    if retry_after_s is None:  # The jitter keeps nodes from retrying at the same moment.
        retry_after_s = FIRST_DELAY_S * 2 ** (failures - 1) * random.uniform(0.75, 1.25)
    return min(max(retry_after_s, MIN_DELAY_S), MAX_DELAY_S)


def addresses_of(host: str, port: int, resolve: Resolve | None) -> list[str]:
    """Returns the addresses to dial, at least one. Raises TransientError, and whatever `resolve` raises."""
    if resolve is not None:
        found = resolve(host, port)
    else:
        try:
            found = [str(entry[4][0]) for entry in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)]
        except (OSError, ValueError):
            found = []
    if not found:
        raise TransientError(f"the host name {host} cannot be resolved")
    return list(dict.fromkeys(found))[:MAX_ADDRESSES]


def reason_of(error: BaseException) -> str:
    """Returns a short description of a connection error."""
    return clipped(getattr(error, "strerror", "") or str(error) or type(error).__name__, 160)
