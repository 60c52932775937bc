"""Content that arrives in the Raft log is in a store before its entry is dropped (promise 1 of docs/contract.md).

One member runs with its real journal, state, snapshots and confirmation. Its store and the other members are fakes.
tests/sim/mutants has patches that these tests must catch.
"""

from contextlib import asynccontextmanager, closing, nullcontext
from unittest.mock import patch

import pytest
import trio
from blake3 import blake3

from raftmft.cluster.local_chunks import LocalChunks
from raftmft.core import commands as c
from raftmft.core.levels import CURRENT
from raftmft.core.manifest import Manifest
from raftmft.core.members.placement import StorageMember, ranking
from raftmft.errors import RaftmftError
from raftmft.node.chunks import logged
from raftmft.node.chunks.confirmation import ChunkConfirmation
from raftmft.node.chunks.log_opening import LogOpener
from raftmft.node.chunks.log_scrubber import LogScrubber
from raftmft.node.chunks.logged import LoggedChunks
from raftmft.node.runtime.state import open_state, prepare_state
from raftmft.raft import compaction, journal
from raftmft.raft.checkpointer import Checkpointer
from raftmft.raft.driver import RaftDriver
from raftmft.raft.replica import Replica
from raftmft.raft.snapshots import SnapshotFolder
from raftmft.raft.snapshotter import Snapshotter
from raftmft.store.disk import SegmentStore
from raftmft.store.errors import StoreBroken, StoreFull
from raftmft.store.format import Location
from tests.support.core.machine_world import BOOTSTRAP, MEMBERS
from tests.support.raft.cluster import QUICK, data_dir_in, quick_disk  # noqa: F401

pytestmark = [pytest.mark.slow, pytest.mark.contract("uploads")]

ME = "id-n1"
OTHERS = [StorageMember(name, 100) for name in "abcd"]


@pytest.fixture(autouse=True)
def short_log(monkeypatch):
    monkeypatch.setattr(compaction, "KEEP_BYTES", 0)
    monkeypatch.setattr(journal, "SEGMENT_BYTES", 2048)


class Store:
    """Loses what was not synced when the power fails."""

    def __init__(self):
        self.chunks = []
        self.synced = 0
        self.is_full = False
        self.is_broken = False

    def find(self, chunk_id):
        return next((Location("s", at, 1) for at, (one, _) in enumerate(self.chunks) if one == chunk_id), None)

    def append(self, chunk_id, data):
        if self.is_full:
            raise StoreFull("full")
        if self.is_broken:
            raise StoreBroken("a write failed")
        self.chunks.append((chunk_id, data))
        return self.find(chunk_id)

    def sync(self, _):
        if self.is_broken:
            raise StoreBroken("a write failed")
        self.synced = len(self.chunks)

    def read(self, place, _):
        return self.chunks[place.offset][1]


class Member:
    def __init__(self, folder, storing):
        self.folder = folder
        self.storing = storing
        self.store = Store()
        self.markers = {}
        self.away = set()
        self.elsewhere = {}
        self.can_copy = True
        self.session = self.seq = 0

    @asynccontextmanager
    async def running(self):
        """Starts as after a power failure."""
        del self.store.chunks[self.store.synced :]
        data_dir = data_dir_in(self.folder)
        self.journal, snapshots = journal.Journal(str(data_dir.journal)), SnapshotFolder(str(data_dir.snapshots))
        checkpoint = prepare_state(data_dir, self.journal, snapshots)
        self.state = open_state(data_dir)
        replica = Replica(ME, [ME], self.journal, self.state, timing=QUICK, snapshots=snapshots.held)
        self.driver, self.chunks = RaftDriver(replica, lambda *_: False), LocalChunks(self.store)
        self.logged = LoggedChunks(
            self.state, replica, self.store, self.chunks, lambda chunk_id: ME in ranking(chunk_id, self.storing)[:3]
        )
        checkpointer = Checkpointer(self.driver, self.state, data_dir.state, checkpoint, self.logged.sync)
        self.snapshotter = Snapshotter(self.driver, snapshots, checkpointer, None)
        self.confirmation = ChunkConfirmation(
            ME,
            self.logged,
            lambda: self.state.applied,
            lambda: (1, self.storing, 3),
            self._markers,
            self._takers,
            self._ensure,
        )
        try:
            async with trio.open_nursery() as nursery:
                await nursery.start(self.chunks.run)
                await nursery.start(self.driver.run)
                await self.ok(c.NoOp())
                if not self.session:
                    await self._log_in()
                yield self
                nursery.cancel_scope.cancel()
        finally:
            checkpointer.close()
            self.state.machine.abandon()

    async def _markers(self, _):
        return self.markers

    def _takers(self, chunk_id):
        return ranking(chunk_id, [member for member in self.storing if member.id not in self.away])

    async def _ensure(self, ids):
        if not self.can_copy:
            raise RaftmftError("no member has space")
        self.elsewhere |= {chunk_id: await self.chunks.read(chunk_id) for chunk_id in ids}

    async def ok(self, command, identity=None):
        outcome = await self.driver.propose(c.Envelope(command, identity), timeout_s=60)
        assert outcome.ok, outcome
        return outcome.value

    async def _log_in(self):
        await self.ok(BOOTSTRAP)
        for member in reversed(MEMBERS):
            self.epoch = (await self.ok(c.MemberBoot(member.id, b"nonce", "1", CURRENT.newest)))["epoch"]
        await self.ok(c.FeatureRaise(CURRENT.newest))
        await self.ok(c.UserAdd("ann"))
        credential = self.state.machine.users.get("ann").credential
        login = c.Login(ME, self.epoch, "ann", "192.0.2.1:5", "publickey", credential)
        self.session = (await self.ok(login))["session"]

    async def put(self, name, data, times=1):
        target = self.state.machine.inline_uploads.prepare(self.session, (name,), truncate=True, mode=None).target
        chunk_id = blake3(data).digest()
        self.seq = self.seq + 1
        for _ in range(times):
            await self.ok(
                c.PutFile(self.session, target, Manifest(len(data), 0, chunk_id), data, "", c.Attrs()),
                c.CommandId(ME, self.epoch, self.seq),
            )
        return chunk_id

    async def put_many(self, count=12):
        contents = [b"%4d" % number * 300 for number in range(count)]
        return {await self.put(data[:4], data): data for data in contents}

    async def compact(self):
        """Drops as much of the log as is allowed."""
        for _ in range(3):
            await self.ok(c.NoOp(bytes(3000)))
            await self.snapshotter.save()

    async def confirm(self):
        await self.confirmation.confirm(self.state.applied)

    async def readable(self, files):
        return {chunk_id: await self.chunks.read(chunk_id) or self.elsewhere.get(chunk_id) for chunk_id in files}


@pytest.fixture
def owner(tmp_path):
    return Member(tmp_path, [StorageMember(ME, 100)])


@pytest.fixture
def witness(tmp_path):
    return Member(tmp_path, OTHERS)


@pytest.mark.parametrize("is_compacted", [False, True])
async def test_an_owner_has_its_chunks_after_a_power_failure(owner, is_compacted):
    async with owner.running():
        await owner.confirm()
        files = await owner.put_many()
        last = owner.state.applied
        if is_compacted:
            await owner.compact()
        assert (owner.journal.base_index >= last) == is_compacted
    async with owner.running():
        assert dict(owner.store.chunks) == files


async def test_content_is_applied_once_however_often_it_is_proposed_or_replayed(owner):
    async with owner.running():
        chunk_id = await owner.put(b"a", b"content", times=3)
        await owner.logged.sync()
    async with owner.running():
        assert owner.store.chunks == [(chunk_id, b"content")]
        assert len(owner.state.machine.audit.query(kind="publish")) == 1


@pytest.mark.parametrize("limit", [1000, 5])
async def test_the_log_is_kept_until_others_store_its_chunks(witness, limit, monkeypatch):
    monkeypatch.setattr(logged, "MAX_UNCONFIRMED", limit)
    async with witness.running():
        await witness.confirm()
        files = await witness.put_many()
        last = witness.state.applied
        witness.can_copy = False
        with pytest.raises(RaftmftError):
            await witness.confirm()
        await witness.compact()
    async with witness.running():
        await witness.compact()
        witness.can_copy = True
        while witness.logged.droppable() < last:
            await witness.confirm()
        await witness.compact()
        assert witness.journal.base_index >= last
        assert witness.elsewhere == files and not witness.store.chunks


async def test_an_unconfirmed_chunk_is_read_from_the_log(witness):
    async with witness.running():
        files = await witness.put_many(2)
        assert await witness.readable(files) == files and all(map(witness.logged.is_here, files))


async def test_repair_markers_confirm_only_chunks_stored_by_a_write_quorum_of_their_owners(witness):
    async with witness.running():
        files = await witness.put_many()
        witness.markers = {"a": witness.state.applied, "b": witness.state.applied, "c": 0}
        await witness.confirm()
        assert set(witness.elsewhere) == {one for one in files if not {"a", "b"} <= set(ranking(one, OTHERS)[:3])}
        assert witness.elsewhere and witness.elsewhere != files and not witness.logged.unconfirmed


async def test_a_stand_in_stores_the_chunks_of_an_owner_that_is_away(tmp_path):
    async with Member(tmp_path, [StorageMember(ME, 100), *OTHERS[:3]]).running() as member:
        files = await member.put_many()
        assert len(member.store.chunks) < len(files)
        member.away, member.markers = {"c"}, dict.fromkeys((ME, "a", "b"), member.state.applied)
        await member.confirm()
        assert dict(member.store.chunks[: member.store.synced]) == files


async def test_an_owner_whose_disk_was_full_stores_its_chunks_later(owner):
    async with owner.running():
        await owner.confirm()
        owner.store.is_full = True
        files = await owner.put_many()
        assert await owner.readable(files) == files and owner.logged.last_gap == owner.state.applied
        await owner.compact()
    owner.store.is_full = False
    async with owner.running():
        await owner.confirm()
        assert dict(owner.store.chunks) == files


@pytest.mark.parametrize("is_checkpointed", [False, True])
async def test_a_failed_write_stops_the_member_and_the_chunk_is_stored_at_its_next_start(owner, is_checkpointed):
    """The sync that stops the member runs in a thread, so a checkpoint can finish before it."""
    with pytest.RaisesGroup(StoreBroken):
        async with owner.running():
            await owner.confirm()
            owner.store.is_broken = True
            with patch.object(owner.chunks, "request_sync") as delayed:
                chunk_id = await owner.put(b"a", b"content")
                if is_checkpointed:
                    await owner.compact()
            delayed.assert_called_once_with()
            owner.chunks.request_sync()
            await trio.sleep_forever()
    owner.store.is_broken = False
    async with owner.running():
        if is_checkpointed:
            assert not owner.store.find(chunk_id), "the entry is not applied again, but it is still in the journal"
            await owner.confirm()
        assert [data for _, data in owner.store.chunks] == [b"content"]


def damage_first_file(member, files):
    """Damages the entry of the first of `files`, and removes it from them."""
    data = files.pop(next(iter(files)))
    path = next(path for path in member.folder.rglob("journal.*") if data in path.read_bytes())
    path.write_bytes(path.read_bytes().replace(data, bytes(len(data))))


@pytest.mark.parametrize("is_listed", [False, True])
async def test_the_scrub_stores_unconfirmed_chunks_before_it_drops_a_damaged_log(witness, monkeypatch, is_listed):
    monkeypatch.setattr(journal, "MEMORY_BYTES", 4000)
    monkeypatch.setattr(journal, "STRETCH_BYTES", 1)
    monkeypatch.setattr(logged, "MAX_UNCONFIRMED", 100 if is_listed else 0)
    async with witness.running():
        files = await witness.put_many()
        await witness.compact()
        damage_first_file(witness, files)
        scrubber = LogScrubber(
            witness.journal,
            witness.driver,
            witness.logged,
            witness.snapshotter.save,
            lambda: 0,
            lambda: True,
            witness.folder / "damaged",
        )
        witness.store.is_full = True
        assert not await scrubber.scrub() and (scrubber.bad, scrubber.repaired) == (1, 0)
        witness.store.is_full = False
        assert await scrubber.scrub() and (scrubber.bad, scrubber.repaired) == (1, 1)
    async with witness.running():
        assert dict(witness.store.chunks) == files


@pytest.mark.parametrize("is_missing", [False, True])
async def test_the_start_stores_the_chunks_of_the_entries_that_its_repair_drops(witness, is_missing):
    async with witness.running():
        files = await witness.put_many()
        await witness.compact()
    if is_missing:
        sorted(witness.folder.rglob("journal.*"))[-2].unlink()
    else:
        damage_first_file(witness, files)
    with closing(SegmentStore(witness.folder / "store", "node", 1 << 20)) as store:
        LogOpener(data_dir_in(witness.folder), lambda: nullcontext(store)).open().close()
        assert all(store.find(chunk_id) for chunk_id in files)


# --- erasure ---------------------------------------------------------------------------------------------------------
def scrubber_of(member):
    return LogScrubber(
        member.journal,
        member.driver,
        member.logged,
        member.snapshotter.save,
        lambda: 0,
        lambda: True,
        member.folder / "damaged",
    )


def files_with(member, data):
    return [path.name for path in member.folder.rglob("*") if path.is_file() and data in path.read_bytes()]


async def is_dropped(member, index, limit=None):
    """Takes the three steps of dropping the log through `index`."""
    for _ in range(3):
        is_done = await scrubber_of(member).drop_through(index, limit or member.state.applied)
        await member.ok(c.NoOp())  # the journal has written its next batch
    return is_done


async def test_dropping_the_log_also_deletes_its_anchor_and_damaged_copies(owner):
    async with owner.running():
        await owner.confirm()
        before = owner.state.applied
        await owner.put(b"a", b"erased content")
        erased = owner.state.applied
        await owner.put(b"b", b"other content")
        assert await scrubber_of(owner).write_anchor(before)
        (owner.folder / "damaged").mkdir()
        (owner.folder / "damaged" / "1.damaged-journal.00000001").write_bytes(b"erased content")
        assert len(files_with(owner, b"erased content")) == 3
        assert await is_dropped(owner, erased)
        assert not files_with(owner, b"erased content")
    async with owner.running():
        assert b"other content" in dict(owner.store.chunks).values()


async def test_the_log_is_not_dropped_while_it_has_the_only_copy_of_a_file(witness):
    async with witness.running():
        await witness.confirm()
        await witness.put(b"a", b"only copy")
        index = witness.state.applied
        assert not await is_dropped(witness, index)
        assert files_with(witness, b"only copy")
        await witness.confirm()
        assert await is_dropped(witness, index)
        assert not files_with(witness, b"only copy")


async def test_the_log_is_not_dropped_while_a_follower_needs_it(owner):
    async with owner.running():
        await owner.confirm()
        await owner.put(b"a", b"content")
        index = owner.state.applied
        assert not await is_dropped(owner, index, limit=index - 1)
        assert owner.journal.base_index < index
