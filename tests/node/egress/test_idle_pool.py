"""The pool reuses a resource only for the same key, and bounds the number and the age of idle ones."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio
import trio.testing

from raftmft.node.egress.idle_pool import IdlePool

MAX_IDLE = 2
LIFETIME_S = 60.0


class Resources:
    """Numbered resources in a pool."""

    def __init__(self) -> None:
        self.created = 0
        self.existing: set[int] = set()
        self.pool = IdlePool[int](MAX_IDLE)

    @asynccontextmanager
    async def create(self) -> AsyncIterator[int]:
        self.created += 1
        self.existing.add(number := self.created)
        try:
            yield number
        finally:
            self.existing.remove(number)

    async def use(self, key: str) -> int:
        async with self.pool.borrowed(key, self.create, LIFETIME_S) as number:
            return number


@pytest.fixture
def resources() -> Resources:
    return Resources()


async def test_a_resource_is_reused_only_for_its_key(resources: Resources) -> None:
    assert [await resources.use(key) for key in "abab"] == [1, 2, 1, 2]


async def test_concurrent_users_get_their_own_and_the_surplus_is_removed(resources: Resources) -> None:
    async with AsyncExitStack() as stack:
        numbers = [
            await stack.enter_async_context(resources.pool.borrowed("a", resources.create, LIFETIME_S))
            for _ in range(4)
        ]
    await trio.testing.wait_all_tasks_blocked()
    assert numbers == [1, 2, 3, 4]
    assert len(resources.existing) == MAX_IDLE


async def test_an_exception_removes_the_resource(resources: Resources) -> None:
    await resources.use("a")
    with pytest.raises(ValueError):
        async with resources.pool.borrowed("a", resources.create, LIFETIME_S):
            raise ValueError
    assert not resources.existing


async def test_use_does_not_extend_the_lifetime(resources: Resources, mock_clock: trio.testing.MockClock) -> None:
    await resources.use("a")
    mock_clock.jump(LIFETIME_S - 1)
    assert await resources.use("a") == 1
    mock_clock.jump(2)
    await trio.testing.wait_all_tasks_blocked()
    assert not resources.existing


def test_idle_resources_end_with_the_event_loop(resources: Resources) -> None:
    trio.run(resources.use, "a")
    assert not resources.existing
