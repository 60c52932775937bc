"""Checks descriptors with poll(2). select(2) fails for those above 1023, which a test process may reach."""

from __future__ import annotations

import select


def readable(*files, timeout_s: float | None = 0) -> list:
    """Returns the sockets or descriptors that have data or have ended, waiting for the first one if there is none."""
    return _ready(files, select.POLLIN, timeout_s)


def writable(*files) -> list:
    return _ready(files, select.POLLOUT, 0)


def _ready(files, event: int, timeout_s: float | None) -> list:
    by_descriptor = {file if isinstance(file, int) else file.fileno(): file for file in files}
    poll = select.poll()
    for descriptor in by_descriptor:
        poll.register(descriptor, event)
    return [by_descriptor[descriptor] for descriptor, _ in poll.poll(None if timeout_s is None else timeout_s * 1000)]
