"""Sends a sequence of requests to both servers, and lists the differences."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from tests.support.openssh.intended_differences import difference
from tests.support.openssh.server_pair import Pair


def run(folder: Path, work: Callable[[Pair], Awaitable[Any]]) -> Any:
    """With both servers."""

    async def main() -> Any:
        pair = Pair(folder)
        try:
            async with asyncio.timeout(120):
                return await work(pair)
        finally:
            await pair.close()

    return asyncio.run(main())


async def compare(pair: Pair, asks: Any) -> list[str]:
    """The differences of a sequence from new homes, and of what it left, unless only one server did as it was told."""
    found = []
    is_same = True
    for ask in asks:
        theirs, ours = await pair.answers(ask)
        found.append(difference(ask, theirs, ours))
        is_same = is_same and (theirs.code == 0) == (ours.code == 0)
        if theirs.kind == "hung up":
            return [line for line in found if line]
    left = [f"left {line}" for line in await pair.changes()] if is_same else []
    return [line for line in found if line] + left
