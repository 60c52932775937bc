"""Overlaps requests to a target, with a bounded number of results in memory."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, islice

SMALL_REQUESTS = 8
"""The number of concurrent requests for small objects, whose cost is latency."""


def in_parallel[T, R](function: Callable[[T], R], items: Iterable[T], threads: int = SMALL_REQUESTS) -> Iterator[R]:
    """Like `map`, but computes up to `threads` results ahead. No call is still running when the iterator ends."""
    rest = iter(items)
    head = list(islice(rest, 2))
    if len(head) < 2:
        yield from map(function, head)
        return
    # Imported here because it loads `logging`, which a run without changes does not need.
    from concurrent.futures import Future, ThreadPoolExecutor

    pending: deque[Future[R]] = deque()
    with ThreadPoolExecutor(threads, "repository") as pool:
        for item in chain(head, rest):
            pending.append(pool.submit(function, item))
            if len(pending) > threads:
                yield pending.popleft().result()
        while pending:
            yield pending.popleft().result()


def batches[T](items: Iterable[T], size: int) -> Iterator[list[T]]:
    """Yields consecutive lists of 1 to `size` items."""
    rest = iter(items)
    while batch := list(islice(rest, size)):
        yield batch
