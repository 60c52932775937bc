"""The same requests to OpenSSH's sftp-server and to this one: every answer, and what they leave, alike or wanted."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from tests.support.openssh.cases import PATHS, REQUESTS, SEQUENCES
from tests.support.openssh.intended_differences import difference
from tests.support.openssh.server_pair import Pair

pytestmark = pytest.mark.slow  # OpenSSH's server runs in a chroot, which needs root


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
    found, is_same = [], True
    for ask in asks:
        theirs, ours = await pair.answers(ask)
        found.append(difference(ask, theirs, ours))
        is_same = is_same and (theirs.code == 0) == (ours.code == 0)
        if theirs.kind == "hung up":
            return [line for line in found if line]
    left = [f"left {line}" for line in await pair.changes()] if is_same else []
    return [line for line in found if line] + left


@pytest.mark.parametrize("request_name", REQUESTS)
def test_every_path(request_name: str, tmp_path: Path) -> None:
    async def work(pair: Pair) -> list[str]:
        found = []
        await pair.renew()
        for path in PATHS:
            ask = REQUESTS[request_name](path)
            theirs, ours = await pair.answers(ask)
            line = difference(ask, theirs, ours)
            if not line and theirs.code == ours.code == 0 or theirs.kind == ours.kind == "handle":
                line = "; ".join(await pair.changes())
            if line:
                found.append(f"{ask}: {line}")
            if theirs.code in (0, -1) and theirs.kind not in ("attrs", "names") or ours.code == 0:
                await pair.renew()
        return found
    assert not (found := run(tmp_path, work)), "\n".join(found)


def test_every_sequence(tmp_path: Path) -> None:
    async def work(pair: Pair) -> list[str]:
        found = []
        for name, asks in SEQUENCES.items():
            await pair.renew()
            found += [f"{name}: {line}" for line in await compare(pair, asks)]
        return found
    assert not (found := run(tmp_path, work)), "\n".join(found)
