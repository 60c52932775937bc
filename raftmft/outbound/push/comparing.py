"""Compares a file on the partner's server with the content that is pushed."""

from __future__ import annotations

import time
from collections.abc import Generator
from contextlib import closing

from raftmft.outbound.push_link import PushSource


async def is_prefix(
    pieces: Generator[bytes], source: PushSource, *, trusted_bytes: int = 0, limit_s: float = 0.0
) -> bool:
    """Whether the content begins with the pieces. Raises what they raise.

    If it returns True, `source.position` is the number of bytes that are known to be equal. That is all of them, unless
    `limit_s` was over within the first `trusted_bytes`, which are then not read any further.
    """
    await source.seek(0)
    deadline_s = time.monotonic() + limit_s
    with closing(pieces):
        for piece in pieces:
            if await source.read(len(piece)) != piece:
                return False
            if source.position < trusted_bytes and time.monotonic() > deadline_s:
                await source.seek(trusted_bytes)
                break
    return True
