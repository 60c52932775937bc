"""Real RaftDrivers with real journals in one trio process, joined by links in memory."""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from random import Random

import pytest
import trio

from raftmft.core.commands import CommandId, Envelope, NoOp
from raftmft.core.machine import database
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.core.outcome import Outcome
from raftmft.node.host.datadir import DataDir
from raftmft.node.runtime.state import prepare_state
from raftmft.raft.checkpointer import Checkpointer
from raftmft.raft.disk import Disk
from raftmft.raft.driver import RaftDriver
from raftmft.raft.journal import Journal
from raftmft.raft.replica import Replica
from raftmft.raft.snapshots import SnapshotFolder
from raftmft.raft.snapshotter import Snapshotter
from raftmft.raft.timing import RaftTiming
from tests.sim.machine import MemoryMachine

QUICK = RaftTiming(tick_s=0.01, heartbeat_s=0.03, election_min_s=0.15, election_max_s=0.3, step_down_s=0.2)


@pytest.fixture(autouse=True)
def quick_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    """A busy disk takes longer for a vote than QUICK for an election, and no power is cut here: syncs end at once."""
    for name in ("fsync", "fdatasync"):
        monkeypatch.setattr(os, name, lambda fd: None)


def data_dir_in(folder: Path) -> DataDir:
    data_dir = DataDir(folder)
    for path in (data_dir.state, data_dir.journal):
        path.parent.mkdir(parents=True, exist_ok=True)
    return data_dir


class StoredMachine:
    """Keeps a MemoryMachine in a real state file."""

    def __init__(self, memory: MemoryMachine, path: Path) -> None:
        self._memory = memory
        self._path = str(path)
        self._open()

    def _open(self) -> None:
        self.db = database.open_state(self._path)
        for (saved,) in self.db.execute("SELECT value FROM settings WHERE key = 'memory'"):
            self._memory.take(saved)

    @property
    def applied(self) -> int:
        return self._memory.applied

    def apply_batch(self, entries: Sequence[CommittedEntry]) -> list[Outcome]:
        outcomes = self._memory.apply_batch(entries)
        self.db.execute("BEGIN IMMEDIATE")
        self.db.execute("REPLACE INTO settings VALUES ('memory', ?)", (self._memory.save(),))
        self.db.execute("UPDATE clock SET applied = ?", (self.applied,))
        self.db.execute("COMMIT")
        return outcomes

    def stop_flushing(self) -> None:
        self.db.execute("PRAGMA wal_autocheckpoint=0")

    def check(self, path: str) -> None:
        database.check_format(path)

    def load(self, path: str) -> None:
        self.db.close()
        database.discard(self._path)
        os.rename(path, self._path)
        self._open()


class FileSnapshotter(Snapshotter):
    """Offers only snapshot files, as 0.6.0 does in a cluster that has not finished an upgrade from 0.3.0."""

    def _offer_checkpoint(self) -> None:
        pass

    async def save(self) -> None:
        snapshot = await self.make()
        self._driver.alter(lambda replica: replica.compaction.made(snapshot))


class Host:
    """One member: its directory lives on; start and kill its driver at will."""

    def __init__(self, cluster: LiveCluster, name: str) -> None:
        self.cluster = cluster
        self.name = name
        self.machine = MemoryMachine()
        self.driver: RaftDriver | None = None
        self.error: BaseException | None = None
        self._scope = trio.CancelScope()
        self._ended = trio.Event()

    @property
    def path(self) -> Path:
        return self.cluster.directory / f"{self.name}.journal"

    @property
    def snapshots_path(self) -> str:
        return str(self.path) + "-snapshot"

    @property
    def base_index(self) -> int:
        """Behind which entry its log begins; 0 while it is down."""
        return self.driver._replica.journal.base_index if self.driver is not None else 0

    async def start(self, disk: Disk | None = None) -> None:
        cluster = self.cluster
        self.machine = MemoryMachine()
        journal = Journal(str(self.path), disk=disk)
        with ExitStack() as files, ExitStack() as on_failure:
            on_failure.callback(journal.close)
            machine, folder = self.machine, SnapshotFolder(self.snapshots_path)
            if cluster.snapshots:
                self.data_dir = data_dir_in(cluster.directory / self.name)
                checkpoint = prepare_state(self.data_dir, journal, folder)
                machine = StoredMachine(self.machine, self.data_dir.state)
                files.callback(lambda: machine.db.close())
            self.began_with = machine.applied
            replica = Replica(
                self.name,
                cluster.names,
                journal,
                machine,
                timing=QUICK,
                rng=Random(cluster.rng.random()),
                snapshots=folder.held,
            )
            self.driver = RaftDriver(replica, lambda member, body: cluster.send(self.name, member, body))
            if cluster.snapshots:
                self.checkpointer = Checkpointer(
                    self.driver, machine, self.data_dir.state, checkpoint, look_every_s=0.02
                )
                files.callback(self.checkpointer.close)
                kind = FileSnapshotter if cluster.snapshots == "files" else Snapshotter
                self.snapshotter = kind(
                    self.driver, folder, self.checkpointer, cluster.fetch, **cluster.snapshot_timings
                )
            self._files = files.pop_all()
            on_failure.pop_all()
        self._scope = trio.CancelScope()
        self._ended = trio.Event()
        await cluster.nursery.start(self._run)
        for other in cluster.hosts.values():
            if other is not self and other.driver is not None:
                self.driver.peer_connected(other.name)
                other.driver.peer_connected(self.name)

    async def _run(self, task_status: trio.TaskStatus[None]) -> None:
        assert self.driver is not None
        driver = self.driver
        try:
            with self._files, self._scope:
                async with trio.open_nursery() as nursery:
                    if self.cluster.snapshots:
                        nursery.start_soon(self.snapshotter.run)
                    await driver.run(task_status=task_status)
                    nursery.cancel_scope.cancel()
        except Exception as error:
            while isinstance(error, ExceptionGroup):
                error = error.exceptions[0]
            self.error = error
        finally:
            self.driver = None
            for other in self.cluster.hosts.values():
                if other.driver is not None:
                    other.driver.peer_disconnected(self.name)
            self._ended.set()

    async def stop(self) -> None:
        self._scope.cancel()
        await self._ended.wait()

    async def ended(self) -> None:
        await self._ended.wait()


class LiveCluster:
    def __init__(self, nursery: trio.Nursery, directory: Path, size: int = 3, snapshots: str = "") -> None:
        self.snapshots = snapshots
        """Their kind: "files" or "streams". Without any, the state is only in memory."""
        self.snapshot_timings = {"look_every_s": 0.02, "fetch_again_s": 0.05}
        self.nursery = nursery
        self.directory = directory
        self.names = [f"n{i}" for i in range(size)]
        self.hosts = {name: Host(self, name) for name in self.names}
        self.rng = Random(0)
        self._in_transit: deque[tuple[RaftDriver, str, bytes]] = deque()
        self.cut: set[str] = set()
        self.drop: Callable[[str, str, bytes], bool] = lambda source, target, body: False
        self.spoil: Callable[[str, bytes, bytes | None], bytes | None] = lambda member, wanted, data: data

    async def start(self) -> None:
        for host in self.hosts.values():
            await host.start()

    async def stop(self) -> None:
        for host in self.hosts.values():
            if host.driver is not None:
                await host.stop()

    async def fetch(self, member: str, wanted: bytes) -> bytes | None:
        """A part of a member's snapshots, as the bulk links give it."""
        await trio.lowlevel.checkpoint()
        return self.spoil(member, wanted, await self.hosts[member].snapshotter.find(wanted))

    def send(self, source: str, target: str, body: bytes) -> bool:
        driver = self.hosts[target].driver
        if driver is None:
            return False
        if source in self.cut or target in self.cut or self.drop(source, target, body):
            return True
        self._in_transit.append((driver, source, body))
        trio.lowlevel.spawn_system_task(self._deliver_oldest)
        return True

    async def _deliver_oldest(self) -> None:
        """Keeps messages in order, as a control link does, although trio runs these tasks in any order."""
        driver, source, body = self._in_transit.popleft()
        driver.receive(source, body)

    async def leader(self, among: list[Host] | None = None) -> Host:
        """The member that leads and whom a majority still answers; waits for it."""
        while True:
            for host in among or list(self.hosts.values()):
                if host.driver is not None and (status := host.driver.status()).role == "leader" and status.has_quorum:
                    return host
            await trio.sleep(0.005)


async def until(condition: Callable[[], bool]) -> None:
    """Waits for a condition; the test's own timeout bounds it."""
    while not condition():
        await trio.sleep(0.005)


def command(text: bytes, seq: int = 0) -> Envelope:
    return Envelope(NoOp(text), CommandId("test", 1, seq) if seq else None)
