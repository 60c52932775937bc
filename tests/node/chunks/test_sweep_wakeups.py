"""Uploads and reads start a pass of the sweep only if they may have left garbage."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest
import trio

from raftmft.core import commands as c
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.node.chunks.sweep import LOOK_EVERY_S, PAUSE_S, SETTLE_S, Sweeper
from raftmft.node.runtime.state import ReplicatedState
from tests.support.core.machine_world import World, content, path

pytestmark = pytest.mark.slow


class Watched:
    """A state with a sweeper that does not run."""

    def __init__(self, file: Path) -> None:
        self.world = World(file)
        self.world.rise()
        self.world.user()
        self.session = self.world.login()
        self.state = ReplicatedState(self.world.machine)
        self.sweeper = Sweeper("id-n1", self.state, *[Mock()] * 8)

    def wakes(self, command: c.Command) -> bool:
        self.sweeper._changed = trio.Event()
        self.world.index += 1
        (outcome,) = self.state.apply_batch([CommittedEntry(self.world.index, self.world.now_ms, c.Envelope(command))])
        assert outcome.ok, outcome
        return self.sweeper._changed.is_set()

    def put(self, name: str) -> c.PutFile:
        prepared = self.world.machine.inline_uploads.prepare(self.session, path(name), truncate=True, mode=None)
        assert prepared is not None
        return c.PutFile(self.session, prepared.target, content(10), bytes(10), "digest", c.Attrs())

    def read(self, name: str) -> c.ReadReport:
        """Opens a file, and returns the command that ends the read."""
        assert not self.wakes(c.OpenRead(self.session, path(name)))
        return c.ReadReport(((self.session, self.world.index, 10, 10, "closed", ((0, 10),)),))


@pytest.fixture
def watched(tmp_path: Path) -> Iterator[Any]:
    watched = Watched(tmp_path / "state")
    yield watched
    watched.world.machine.close()


def test_an_inline_upload_wakes_the_sweep_only_if_it_replaces_content(watched: Watched) -> None:
    assert not watched.wakes(watched.put("a"))
    assert not watched.wakes(c.SetStat(watched.session, path("a"), c.Attrs(mode=0o600)))
    assert watched.wakes(watched.put("a"))
    put = watched.put("b")
    watched.world.checkpoint(watched.session, watched.world.begin(watched.session, "b")["upload"], 10)
    assert watched.wakes(put), "it drops the partial upload"


def test_the_end_of_a_read_wakes_the_sweep_only_if_it_may_have_kept_content(watched: Watched) -> None:
    assert not watched.wakes(watched.put("a"))
    assert not watched.wakes(watched.read("a"))
    watched.sweeper._has_spared = True
    assert watched.wakes(watched.read("a"))
    watched.sweeper._has_spared = False
    end = watched.read("a")
    assert watched.wakes(c.Remove(watched.session, path("a")))
    assert watched.wakes(end)


def test_a_logout_wakes_the_sweep_only_if_it_interrupts_an_upload(watched: Watched) -> None:
    assert not watched.wakes(c.Logout(watched.world.login(), "closed"))
    watched.world.begin(watched.session, "a")
    assert watched.wakes(c.Logout(watched.session, "closed"))


async def test_a_running_upload_starts_one_pass_a_minute_and_its_end_starts_one_at_once(
    watched: Watched, nursery: trio.Nursery, autojump_clock: Any
) -> None:
    sweeper: Any = watched.sweeper
    sweeper.look = AsyncMock(return_value=0)
    sweeper._storage = MagicMock()
    sweeper._surplus = Mock(is_waiting=False, look=AsyncMock(return_value=False))
    sweeper._counts = Mock(catch_up=AsyncMock(), queue=Mock(oldest_ms=0))
    nursery.start_soon(sweeper.run)
    for second in range(1, 10 * int(LOOK_EVERY_S)):
        sweeper._storage.__len__.return_value = second
        sweeper._notice_checkpoints()
        await trio.sleep(1)
    passes = sweeper.look.await_count
    assert 8 <= passes <= 10
    watched.world.begin(watched.session, "a")
    watched.state.apply_batch(
        [CommittedEntry(watched.world.index + 1, 0, c.Envelope(c.Logout(watched.session, "closed")))]
    )
    await trio.sleep(PAUSE_S + SETTLE_S)
    assert sweeper.look.await_count > passes
