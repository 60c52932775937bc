"""Waits for the background work of a chunk store under trio."""

from __future__ import annotations

import trio


async def until(condition):
    with trio.fail_after(30):
        while not condition():
            await trio.sleep(0.01)
