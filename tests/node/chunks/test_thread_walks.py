"""A walk in a thread ends when nobody needs its result any longer."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio

from raftmft.cluster.local_chunks import LocalChunks
from raftmft.errors import RaftmftError
from raftmft.node.chunks import references, sweep
from raftmft.node.chunks.reference_counts import ReferenceCounts
from tests.support.node.api_world import World


class Pages:
    """Replaces the pages of all references. Calls `interrupt` on the event loop before the first of them."""

    def __init__(self, interrupt) -> None:
        self._interrupt = interrupt
        self._token = trio.lowlevel.current_trio_token()
        self.read = 0
        self.closed = trio.Event()

    def __call__(self, _):
        trio.from_thread.run_sync(self._interrupt)
        try:
            for _ in range(10):
                self.read += 1
                yield []
        finally:
            self._token.run_sync_soon(self.closed.set)


async def test_the_search_for_file_names_ends_with_its_caller(tmp_path, monkeypatch):
    with trio.CancelScope() as scope:
        monkeypatch.setattr(references, "all_positions", pages := Pages(scope.cancel))
        await references.files_of([bytes(32)], World(tmp_path).state, None)
    await pages.closed.wait()
    assert pages.read == 1


async def test_installing_a_snapshot_aborts_the_mark_phase_of_a_sweep(tmp_path, monkeypatch):
    links = SimpleNamespace(handle=lambda *_: None)
    storage = []
    state = World(tmp_path).state
    counts = ReferenceCounts(tmp_path / "references.db", state, None, has_space=lambda: False)
    sweeper = sweep.Sweeper("n1", state, None, links, LocalChunks(storage), storage, None, None, None, counts)
    monkeypatch.setattr(sweep, "all_contents", pages := Pages(sweeper._installed))
    monkeypatch.setattr(sweep, "all_changes", pages)
    with pytest.raises(RaftmftError, match="installed a snapshot"):
        await sweeper.look()
    assert pages.read == 1
