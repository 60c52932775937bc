"""During a restore, the chunks after the one that is being read are fetched in advance, but not too many."""

from collections.abc import Callable, Sequence
from typing import Any, cast

import trio
from trio.testing import wait_all_tasks_blocked

from raftmft.features.backup.restore.read_ahead import AHEAD, MAX_FETCHES, ReadAhead

IDS = [bytes([number]) * 32 for number in range(40)]


class SlowFetcher:
    expect: Callable[[Sequence[bytes]], None]

    def __init__(self) -> None:
        self.asked: list[bytes] = []

    async def fetch(self, chunk_id: bytes) -> None:
        self.asked.append(chunk_id)
        await trio.sleep_forever()


def fetched_after(*announcements: list[bytes], is_restoring: bool = True) -> list[bytes]:
    fetcher = SlowFetcher()

    async def main() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ReadAhead(cast(Any, fetcher), IDS[2].__eq__, lambda: is_restoring).run)
            await wait_all_tasks_blocked()
            for ids in announcements:
                fetcher.expect(ids)
            await wait_all_tasks_blocked()
            nursery.cancel_scope.cancel()

    trio.run(main)
    return sorted(fetcher.asked)


def test_the_missing_chunks_after_the_current_one_are_fetched() -> None:
    assert fetched_after(IDS, IDS[:1]) == [IDS[1], *IDS[3 : 1 + AHEAD]]
    assert len(fetched_after(IDS, IDS[:1], IDS[20:21])) == MAX_FETCHES


def test_nothing_is_fetched_for_a_mere_open_or_outside_a_restore() -> None:
    assert fetched_after(IDS) == []
    assert fetched_after(IDS, IDS[:1], is_restoring=False) == []
