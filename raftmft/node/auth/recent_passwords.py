"""Remembers the results of password hashes briefly, because an HTTP client sends its password with every request."""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import Awaitable, Callable

import trio

KEPT_S = 60.0
MAX_RESULTS = 4096


class RecentPasswords:
    """A cache of results, by a keyed hash of what was checked.

    Correct and wrong passwords are kept alike, so the time of a repeated check does not tell them apart.
    """

    def __init__(self) -> None:
        self._key = secrets.token_bytes(32)
        self._results: dict[bytes, tuple[float, bool]] = {}
        """When each expires, oldest first."""

    async def result(self, inputs: tuple[str, ...], compute: Callable[[], Awaitable[bool]]) -> bool:
        """Returns the recent result for these inputs, or else `await compute()`."""
        results = self._results
        now_s = trio.current_time()
        while results and (len(results) >= MAX_RESULTS or next(iter(results.values()))[0] <= now_s):
            del results[next(iter(results))]
        key = hashlib.blake2b(repr(inputs).encode(), key=self._key, digest_size=32).digest()
        if key not in results:
            is_correct = await compute()
            results[key] = trio.current_time() + KEPT_S, is_correct
        return results[key][1]
