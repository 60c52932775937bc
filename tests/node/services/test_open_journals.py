"""Journaled opens that the node answers: none is answered before it is durable, and each is recorded exactly once."""

from __future__ import annotations

import errno
import shutil
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
import trio

from raftmft.core import commands as c
from raftmft.errors import NoQuorum, OutcomeUnknown
from raftmft.node.host.datadir import DataDir
from raftmft.node.services import open_journals
from raftmft.node.services import reads as reads_module
from raftmft.node.services.reads import End, Reads
from raftmft.polling import Poller
from raftmft.store import open_journal
from tests.support.core.machine_world import World, path
from tests.support.node.reads_world import ME, Log, open_file, until
from tests.support.store.open_journals import damage

pytestmark = [pytest.mark.slow, pytest.mark.contract(5)]

LIMIT_S = 60


class Host:
    """A data directory and its cluster. No batch is committed unless a test asks for it."""

    def __init__(self, folder: Path) -> None:
        self.world = World(folder / "state")
        self.data_dir = DataDir(folder)
        self.world.rise()
        self.world.user()
        self.session = self.world.login()
        self.world.put(self.session, "f")
        self.world.ok(c.ConfigSet("audit.opens", "journaled"))
        self.log: Any = Log(self.world)
        self.log.subscribe = self.log.on_installed = lambda *_: None

    @asynccontextmanager
    async def running(self, member: str = ME, sync_limit_s: float | None = None) -> AsyncIterator[Reads]:
        """Starts the node, waits for its replay, and ends like a crash."""
        machine = self.world.machine
        reads = Reads(
            self.log, self.log, member, record_delay_s=1e6, sync_limit_s=sync_limit_s or open_journal.SYNC_LIMIT_S
        )
        files = set(self.files())
        listed = set(machine.opens.journals.of_host(member))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(reads.run)
            nursery.start_soon(
                open_journals.JournalService(
                    self.log, self.log, member, reads, self.data_dir, Poller(), sync_limit_s=sync_limit_s or 1e6
                ).run
            )
            await until(lambda: files.isdisjoint(self.files()), LIMIT_S)
            await until(lambda: listed.isdisjoint(machine.opens.journals.of_host(member)), LIMIT_S)
            await until(lambda: reads.journal or not machine.options.opens_are_journaled, LIMIT_S)
            yield reads
            nursery.cancel_scope.cancel()

    async def open(self, reads: Reads) -> int:
        return int((await open_file(reads, self.session, path("f")))["open"])

    def files(self) -> list[Path]:
        return list(self.data_dir.open_journals.glob("*"))

    def problems(self) -> list[str]:
        return [one["target"].split(":")[0] for one in self.log.records("admin") if "open journal" in one["target"]]


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Host]:
    monkeypatch.setattr(reads_module, "now_ms", lambda: 1_800_000_000_123)
    monkeypatch.setattr(open_journal, "RING_BYTES", 4096)
    host = Host(tmp_path)
    yield host
    host.world.machine.close()


async def test_opens_are_replayed_once_although_their_user_member_and_option_are_gone(host: Host) -> None:
    async with host.running() as reads:
        await host.open(reads)
        host.log.trouble = OutcomeUnknown("applied, but the node does not learn that")
        with suppress(OutcomeUnknown):
            await reads.record()
        host.log.trouble = None
        await host.open(reads)
    (first,) = host.log.records()
    for command in (c.ConfigSet("audit.opens", "strict"), c.MemberRemove(ME), c.UserRemove("ann")):
        host.world.ok(command)
    copy = shutil.copytree(host.data_dir.open_journals, host.data_dir.path / "copy")
    for _ in range(2):
        async with host.running("id-n2"):
            _, second = host.log.records()
        shutil.copytree(copy, host.data_dir.open_journals, dirs_exist_ok=True)
    assert all(first[key] == second[key] for key in ("user", "address", "path", "session", "member", "size", "digest"))
    assert second["outcome"].endswith(", opened at 2027-01-15T08:00:00.123Z") and not host.problems()
    assert [end["outcome"] for end in host.log.records("read_end")] == ["finish unknown"] * 2


@pytest.mark.parametrize(("problem", "recorded"), [("damaged", 1), ("missing", 0)])
async def test_a_loss_is_reported_in_the_audit_log(host: Host, problem: str, recorded: int) -> None:
    async with host.running() as reads:
        await host.open(reads)
        await host.open(reads)
    (file,) = host.files()
    damage(file, open_journal.PAGE_BYTES) if problem == "damaged" else file.unlink()
    async with host.running():
        assert host.problems() == [f"open journal of n1 {problem}"]
        assert len(host.log.records()) == len(list(host.data_dir.damaged.glob("*"))) == recorded


async def test_opens_are_strict_without_a_journal_and_while_it_is_full(host: Host) -> None:
    assert await host.open(Reads(host.log, host.log, ME)) > 0
    async with host.running() as reads:
        while await host.open(reads) < 0:
            assert len(host.log.records()) == 1
        await reads.record()
        assert await host.open(reads) < 0


@pytest.mark.parametrize("is_stalled", [False, True])
async def test_an_open_whose_journal_write_fails_is_committed_through_raft_or_refused(
    host: Host, monkeypatch: pytest.MonkeyPatch, is_stalled: bool
) -> None:
    is_over = threading.Event()

    def fail(*_: object) -> None:
        is_over.wait(LIMIT_S if is_stalled else 0)
        raise OSError(errno.ENOSPC, "No space left on device")

    async with host.running(sync_limit_s=0.01 if is_stalled else None) as reads:
        monkeypatch.setattr(open_journal, "pwrite_all", fail)
        assert await host.open(reads) < 0 and len(host.log.records()) == 1
        host.log.trouble = NoQuorum("no quorum")
        host.log.applies = False
        with pytest.raises(NoQuorum):
            await host.open(reads)
    is_over.set()


async def test_opens_and_their_ends_share_one_entry(host: Host) -> None:
    async with host.running() as reads:
        whole, part, _ = [await host.open(reads) for _ in range(3)]
        before = host.world.index
        reads.ended(End(host.session, whole, 10, 10, "closed", ((0, 10),)))
        reads.ended(End(host.session, part, 5, 10, "closed", ((0, 5),)))
        await until(lambda: host.log.records("read_end"), LIMIT_S)
    assert host.world.index == before + 1
    host.world.ok(host.log.commands[-1])
    assert [end["outcome"] for end in host.log.records("read_end")] == ["ok", "incomplete"]
    assert len(host.log.records()) == 3 and host.world.machine.opens.count() == 1
