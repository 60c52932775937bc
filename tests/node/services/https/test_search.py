"""How a node shares its time among searches."""

from itertools import pairwise
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from raftmft.core.fs.search import Matches
from raftmft.core.outcome import Code
from raftmft.node.runtime.errors import Rejected
from raftmft.node.services.https import search
from raftmft.wire.worker.whole_files import SearchNames


class EndlessTree:
    def __init__(self):
        self.step_times = []

    def step(self, *_):
        self.step_times.append(trio.current_time())
        return Matches([], (b"%d" % len(self.step_times),))


def test_searches_are_limited_take_turns_and_end_without_another_request():
    tree = EndlessTree()
    pages = []
    searches = search.Searches(tree, SimpleNamespace(barrier=trio.lowlevel.checkpoint))
    worker = SimpleNamespace(sessions={number: f"user{number}" for number in range(1, 10)})

    async def ask(session):
        pages.append(await searches.page(worker, SearchNames(session, (), b"word", (), 100)))

    async def check_refused(session):
        await trio.testing.wait_all_tasks_blocked()
        with pytest.raises(Rejected) as caught:
            await ask(session)
        assert caught.value.code == Code.LIMIT

    async def main():
        async with trio.open_nursery() as nursery:
            for session in range(1, 1 + search.MAX_SEARCHES // search.MAX_SEARCHES_PER_USER):
                for _ in range(search.MAX_SEARCHES_PER_USER):
                    nursery.start_soon(ask, session)
                await check_refused(session)
            await check_refused(9)
        assert trio.current_time() < 2 * search.PAGE_S
        await ask(1)

    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))
    assert len(pages) == search.MAX_SEARCHES + 1 and all(page.next for page in pages)
    assert min(later - earlier for earlier, later in pairwise(tree.step_times)) == pytest.approx(search.PAUSE_S)
