"""Expects errors and waits for conditions in the two nodes of world.py."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from tests.support.worker.raw_client import Status

NO_SUCH_FILE = 2
FAILURE = 4


async def fails(code: int, work: Awaitable[Any]) -> None:
    with pytest.raises(Status) as caught:
        await work
    assert caught.value.code == code, caught.value


async def until(condition: Callable[[], Any]) -> None:
    while not condition():
        await asyncio.sleep(0)
