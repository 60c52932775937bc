"""The history checks over real links, their file and their encoding. tests/sim/test_histories.py has whole clusters."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from copy import deepcopy
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import msgpack
import pytest
import trio

from raftmft.cluster import hello
from raftmft.cluster.hello import PeerRefused
from raftmft.core.members import timeline
from raftmft.errors import NotApplied, PromisesLost, RaftmftError
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.history_file import HistoryFile
from raftmft.node.members import history_guard
from raftmft.node.members.history_guard import GREETED, HistoryGuard
from raftmft.raft.driver import RaftDriver
from raftmft.raft.history import HistoryRecord, HistoryStanding, ReplicaHistory, Sighting, has_gone_back
from raftmft.raft.journal import Journal
from raftmft.raft.messages import AppendEntries, encode
from raftmft.raft.progress import FollowerProgress
from raftmft.raft.replica import Replica
from raftmft.wire import peer
from raftmft.wire.frames import FrameError, unpack
from raftmft.wire.history import MAX_RUNS, Finding, LogPosition, decode_account, decode_verdict
from tests.sim.disk import SimDisk
from tests.sim.machine import MemoryMachine
from tests.support.peers.peer_nodes import Cluster, MemoryStorage, Node, until
from tests.support.steady_clock import GUARD_S

pytestmark = pytest.mark.slow


def new_replica(name: str = "a", *commands: bytes) -> Replica:
    replica = Replica(name, ["a", "b"], Journal("journal", disk=SimDisk()), MemoryMachine())
    replica.engine.append([(command, index, 1) for index, command in enumerate(commands, 2)])
    return replica


def new_history(replica: Replica) -> ReplicaHistory:
    record = HistoryRecord()
    record.begin_run(b"first id", replica.journal)
    return ReplicaHistory(replica, record, bytes)


class Process(Node):
    def __init__(self, cluster: Cluster, name: str, record: HistoryRecord | None = None) -> None:
        super().__init__(cluster, name, MemoryStorage())
        self.replica = new_replica(name, b"\x01")
        self.record = record or new_history(self.replica).record
        state = Mock(**{"machine.settings.get.return_value": b""})
        roster = Mock(rows=lambda: [SimpleNamespace(id=one, name=one) for one in "ab"])
        self.guard = HistoryGuard(Mock(), self.record, self.replica, state, self.links, roster, Mock(), lambda: False)
        self.guard.ask_limit_s = GUARD_S
        self.me.check_history = self.guard.begin_check

    async def greet(self, other: Process) -> None:
        (
            await hello.dial(
                self.me, other.name, other.address, peer.CONTROL, lambda: self.cluster.directory, timeout_s=GUARD_S
            )
        ).close()

    def copy(self) -> Process:
        copy = Process(self.cluster, self.name, deepcopy(self.record))
        copy.listening.close()
        return copy


@asynccontextmanager
async def linked(folder: Path) -> AsyncIterator[tuple[Process, Process]]:
    cluster = Cluster(folder)
    a, b = cluster.nodes["a"], cluster.nodes["b"] = Process(cluster, "a"), Process(cluster, "b")
    async with trio.open_nursery() as nursery:
        await nursery.start(a.run)
        await nursery.start(b.run)
        await until(lambda: a.links.connected() and b.links.connected())
        yield a, b
        nursery.cancel_scope.cancel()


async def test_a_clone_with_the_same_memory_is_refused(tmp_path: Path) -> None:
    async with linked(tmp_path) as (a, b):
        with pytest.raises(PeerRefused, match="is a clone"):
            await b.copy().greet(a)
        with pytest.raises(RaftmftError, match=history_guard.STILL_RUNNING):
            await a.guard.ensure_stopped("b")
        assert a.events == [("up", "b")] and not a.guard.problems() and b.record.standing is HistoryStanding.INTACT


async def test_a_process_may_replace_its_own_link(tmp_path: Path) -> None:
    async with linked(tmp_path) as (a, b):
        await b.greet(a)


async def test_a_half_open_link_only_delays_a_restarted_member(tmp_path: Path) -> None:
    async with linked(tmp_path) as (a, b):
        a.guard.ask_limit_s = 0.01
        b.links._handlers[GREETED] = lambda *_: trio.sleep_forever()
        restarted = b.copy()
        restarted.record.begin_run(b"other id", restarted.replica.journal)
        with pytest.raises(PeerRefused, match="retrying"):
            await restarted.greet(a)
        with pytest.raises(NotApplied):
            await a.guard.ensure_stopped("b")
        await b.kill()
        await until(lambda: not a.links.connected())
        await a.guard.ensure_stopped("b")
        await restarted.greet(a)


@pytest.mark.parametrize("message", [AppendEntries(2, 2, 2, 2, []), AppendEntries(2, 2, 1, 0, [(b"\x01", 2, 2)])])
async def test_a_leader_that_contradicts_a_commit_is_disconnected(tmp_path: Path, message: AppendEntries) -> None:
    async with linked(tmp_path) as (a, b):
        a.replica.engine.set_applied(2)
        driver = RaftDriver(a.replica, lambda *_: True)
        driver.on_contradicted = a.guard.contradicted
        driver.receive("b", encode(message))
        assert a.guard.has_fork() and not driver.has_failed and not a.links.connected()
        assert a.replica.journal.term_at(2) == 1
        with pytest.raises(PeerRefused, match="raftmft recover"):
            await b.greet(a)


async def test_a_leader_notices_lost_acknowledgments(tmp_path: Path) -> None:
    async with linked(tmp_path) as (a, _):
        progress = a.replica.engine.progress["b"] = FollowerProgress(1)
        for is_late in (True, True, False, False):
            assert not a.guard.problems() and a.links.connected()
            if is_late:
                progress.acknowledged(9)
            for _ in range(history_guard.MIN_REGRESSIONS):
                progress.refused(9, 3)
            if is_late:
                progress.acknowledged(9)
            a.guard._find_regressions()
        await until(a.guard.problems)
        assert "rejoins automatically" in a.guard.problems()[0]


def test_uncommitted_entries_of_one_term_must_be_equal() -> None:
    one, other = (new_history(new_replica("a", command)) for command in (b"\0one", b"\0other"))
    assert one.judge(other.account(b""), None) is Finding.MISMATCH


def test_a_revert_is_still_detected_after_the_log_has_grown_again() -> None:
    history = new_history(replica := new_replica())
    seen = Sighting(history.record.runs[0], LogPosition(0, 2))
    history.record.begin_run(b"other id", replica.journal)
    replica.engine.append([(b"\x01", 2, 1)])
    assert has_gone_back(history.account(b""), seen)


def test_expired_history_causes_no_false_report_of_a_revert_or_fork() -> None:
    history = new_history(replica := new_replica())
    seen = Sighting(history.record.runs[0], LogPosition(0, 1))
    marks = [b""]
    for number in range(1, 2 * max(MAX_RUNS, timeline.MAX_MARKS)):
        history.record.begin_run(b"%8d" % number, replica.journal)
        assert not has_gone_back(history.account(b""), seen)
        marks.append(timeline.extended(marks[-1], number, b"%8d" % number))
    assert not any(timeline.differ(earlier, marks[-1], applied) for applied, earlier in enumerate(marks))
    assert len(msgpack.packb(history.account(b"")._replace(timeline=marks[-1]))) < peer.MAX_HELLO // 2


def test_history_messages_are_decoded_strictly_but_may_have_extra_fields() -> None:
    account = new_history(new_replica()).account(b"nonce")
    value = unpack(msgpack.packb(account))
    assert decode_account([*value, "later"]) == account
    assert decode_verdict([99, True]).finding is Finding.UNDECIDED
    for at in range(len(value)):
        for wrong in (None, -1, [[]]):
            with pytest.raises(FrameError):
                decode_account([*value[:at], wrong, *value[at + 1 :]])


def test_a_damaged_or_foreign_history_file_is_ignored(tmp_path: Path) -> None:
    (data_dir := DataDir(tmp_path)).history.parent.mkdir()
    file = HistoryFile(data_dir, Mock(cluster_id="c", me="a"))
    record = new_history(new_replica()).record
    record.sightings["b"] = Sighting(record.runs[0], LogPosition(3, 4))
    file.write(record)
    assert file.open() == record
    file.write(HistoryRecord(standing=HistoryStanding.REJOINING))
    with pytest.raises(PromisesLost, match="gone back in time"):
        file.open()
    assert HistoryFile(data_dir, Mock(cluster_id="recovered", me="a")).open() == HistoryRecord()
    data_dir.history.write_bytes(data_dir.history.read_bytes()[:-1])
    assert file.open() == HistoryRecord()
