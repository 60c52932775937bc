"""How the node takes over the opens that a worker has answered: a real pipe and state, and a scripted worker."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio
import trio.testing

from raftmft.core import commands as c
from raftmft.errors import NoQuorum, RaftmftError
from raftmft.node.chunks.inuse import InUse, keys_of
from raftmft.node.host.datadir import DataDir
from raftmft.node.services import reads as reads_module
from raftmft.node.services.local_opens import CONFIRM_EVERY_S, LocalOpens
from raftmft.node.services.open_journals import JournalService
from raftmft.node.services.reads import Reads
from raftmft.node.workers.places import PlaceCache
from raftmft.polling import Poller
from raftmft.store.table import ChunkTable
from raftmft.wire import link as wire
from raftmft.wire.worker.handover import ReportPipe
from raftmft.wire.worker.reads import ReadEnded
from raftmft.wire.worker.reports import FIRST_LOCAL_OPEN, ConfirmReports, OpenedLocally, RecordedId
from tests.support.core.machine_world import World, content
from tests.support.node.reads_world import ME, Log

pytestmark = pytest.mark.slow


class Node:
    """The node's services, and its one worker, which has one session. The file `f` exists."""

    def __init__(self, world: World, folder: Path) -> None:
        world.rise()
        world.user()
        self.world = world
        self.session = world.login()
        self.file = world.put(self.session, "f")
        for key, value in (("audit.opens", "relaxed"), ("reads.mode", "leased")):
            world.ok(c.ConfigSet(key, value))
        self.log: Any = Log(world)
        self.log.subscribe = self.log.on_installed = lambda *_: None
        self.reads = Reads(self.log, self.log, ME)
        self.in_use = InUse(lambda _: False, world.machine.namespace.is_current, self.log.value)
        me: Any = self
        journals = JournalService(self.log, self.log, ME, self.reads, DataDir(folder), Poller())
        self.service = LocalOpens(self.log, self.reads, self.in_use, PlaceCache(ChunkTable()), journals)
        self.service.worker_greeted(me)
        self.number = 0
        self.sessions = {self.session: "ann"}
        self.addresses = {self.session: "192.0.2.1:5000"}
        self.link, self.process = self, SimpleNamespace(kill=lambda: setattr(self, "is_killed", True))
        self.pipe = -1
        self.may_open = False
        self.is_killed = False
        self.opens = 0
        self.is_running = trio.Event()
        self.is_running.set()

    async def pass_file(self, message: object, fd: int) -> None:
        if isinstance(message, ReportPipe):
            self.pipe = os.dup(fd)

    async def request(self, message: ConfirmReports) -> None:
        await self.is_running.wait()
        self.may_open = message.may_open
        self.released = message.recorded

    def open(self, at: int = 0, position: int = 0) -> int:
        self.opens += 1
        os.write(
            self.pipe,
            wire.notification(
                OpenedLocally(
                    self.session,
                    FIRST_LOCAL_OPEN + self.opens,
                    (b"f",),
                    f"/f{self.opens}",
                    self.file["file"],
                    self.file["version"],
                    content(10),
                    "",
                    at or self.world.index,
                    "op.1",
                    0.001,
                    position=position,
                )
            ),
        )
        return FIRST_LOCAL_OPEN + self.opens

    def close(self, number: int) -> None:
        os.write(self.pipe, wire.notification(ReadEnded(self.session, number, 10, 10, "closed", ((0, 10),))))

    def recorded(self, kind: str = "open") -> list[str]:
        return [record["path"] for record in self.log.records(kind)]


async def until(condition: Callable[[], object], limit_s: float = 1.0) -> None:
    with trio.fail_after(limit_s):
        while not condition():
            await trio.sleep(0.01)


@asynccontextmanager
async def running(folder: Path) -> AsyncIterator[Node]:
    node = Node(World(folder / "state"), folder)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(node.reads.run)
        nursery.start_soon(node.service.run)
        await until(lambda: node.may_open)
        yield node
        nursery.cancel_scope.cancel()
    os.close(node.pipe)
    node.world.machine.close()


async def test_a_worker_may_reuse_its_journal_only_after_the_commit(
    tmp_path: Path, autojump_clock: trio.testing.MockClock
) -> None:
    async with running(tmp_path) as node:
        node.open(position=500_000)
        for _ in range(2):
            await node.service.confirm_all()
        assert not node.released
        await until(lambda: node.released == 500_000)
        assert node.recorded() == ["/f1"]


async def test_opens_and_ends_are_recorded_once_in_order_within_a_second(
    tmp_path: Path, autojump_clock: trio.testing.MockClock
) -> None:
    async with running(tmp_path) as node:
        first = node.open()
        second = node.open()
        for number in (second, first, first):
            node.close(number)
        await until(lambda: node.recorded("read_end"))
        await node.reads.finish()
        assert (node.recorded(), node.recorded("read_end")) == (["/f1", "/f2"], ["/f2", "/f1"])
        assert {record["outcome"] for record in node.log.records("read_end")} == {"ok"}


async def test_a_command_can_refer_to_an_open_that_was_still_in_the_pipe(
    tmp_path: Path, autojump_clock: trio.testing.MockClock
) -> None:
    async with running(tmp_path) as node:
        worker: Any = node
        number = await node.service._recorded_id(worker, RecordedId(node.session, node.open()))
        upload = node.world.begin(node.session, "copy")["upload"]
        node.world.ok(c.CopyData(node.session, upload, number, content(10), 10))


async def test_the_sweep_waits_for_an_open_that_has_read_the_state_but_is_not_reported(
    tmp_path: Path, autojump_clock: trio.testing.MockClock
) -> None:
    async with running(tmp_path) as node:
        keys = set(keys_of(content(10).ids))
        read_at = node.world.index
        node.is_running = trio.Event()
        node.world.put(node.session, "f", seed=2)
        with pytest.raises(RaftmftError, match="does not respond"):
            await node.in_use.among(keys)
        number = node.open(read_at)
        node.is_running.set()
        assert await node.in_use.among(keys) == keys
        node.close(number)
        assert await node.in_use.among(keys) == set()


async def test_the_watermark_does_not_pass_a_worker_that_has_not_confirmed(
    tmp_path: Path, autojump_clock: trio.testing.MockClock
) -> None:
    async with running(tmp_path) as node:
        opens = node.world.machine.opens
        read_at = node.world.index
        node.is_running = trio.Event()
        node.world.ok(c.ConfigSet("audit.opens", "strict"))
        await until(lambda: len(node.log.batches()) > 10, 10 * CONFIRM_EVERY_S)
        assert 0 < opens.reads_from(ME) <= read_at
        node.open(read_at)
        node.is_running.set()
        await until(lambda: not opens.reads_from(ME), 2 * CONFIRM_EVERY_S)
        assert node.recorded() == ["/f1"]


async def test_the_worker_pauses_while_too_many_opens_wait(
    tmp_path: Path, autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reads_module, "MAX_WAITING", 2)
    async with running(tmp_path) as node:
        node.log.trouble = NoQuorum("no quorum")
        node.log.applies = False
        for _ in range(3):
            node.open()
        await until(lambda: not node.may_open)
        node.log.trouble = None
        node.log.applies = True
        await until(lambda: node.may_open, 2.0)
        assert node.recorded() == ["/f1", "/f2", "/f3"]


async def test_an_invalid_report_stops_the_worker_and_blocks_no_record(
    tmp_path: Path, autojump_clock: trio.testing.MockClock
) -> None:
    async with running(tmp_path) as node:
        node.open()
        node.open(node.world.index + 1000)
        await until(lambda: node.is_killed and node.recorded() == ["/f1"])
