"""The reference counts equal a full scan, survive crashes and damage, and cost the same at any number of files."""

from __future__ import annotations

import random
import re
import shutil
import sqlite3
from collections import Counter
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio
from blake3 import blake3

import raftmft.core
from raftmft.cluster.local_chunks import LocalChunks
from raftmft.core import commands as c
from raftmft.core.fs import content_registry, reference_log
from raftmft.core.fs.tables import REFERENCE_LOG_ROWS
from raftmft.core.levels import CURRENT, PULL_JOBS
from raftmft.core.machine.database import open_reader
from raftmft.core.manifest import CHUNK_SIZE, Manifest, split_ids
from raftmft.errors import RaftmftError
from raftmft.node.chunks import count_audit, count_file, cpu_throttle, home_index, reference_counts, references, tally
from raftmft.node.chunks.count_audit import CountAudit
from raftmft.node.chunks.inuse import key_of
from raftmft.node.chunks.reference_counts import ReferenceCounts
from raftmft.node.chunks.sweep import Sweeper
from raftmft.node.runtime.state import ReplicatedState
from tests.support.core.machine_world import World
from tests.support.core.reference_world import Scenes
from tests.support.database_images import copy_state
from tests.support.node.chunk_cluster import Disk
from tests.support.suite import first_raise
from tests.support.tiers import scaled

pytestmark = [pytest.mark.slow, pytest.mark.contract("guarantees")]


@pytest.fixture(autouse=True)
def without_threads(monkeypatch):
    async def run_sync(work, *args, **_):
        await trio.lowlevel.checkpoint()
        return work(*args)

    monkeypatch.setattr(trio.to_thread, "run_sync", run_sync)
    monkeypatch.setattr(cpu_throttle.CpuThrottle, "rest", lambda _: None)


class Site:
    """One member whose passes are run by the test."""

    def __init__(self, folder, level=CURRENT.newest):
        self.folder = folder
        self.path = folder / "references.db"
        self.world = World(folder / "state.db")
        self.disk = Disk()
        self.numbers = count()
        for member in self.world.machine.members.list():
            self.world.ok(c.MemberBoot(member.id, b"upgraded", "1.0", CURRENT.newest))
        with first_raise.remembered(self.world.machine):
            self.world.ok(c.FeatureRaise(level))
        self.machine = self.world.machine
        self.has_space = True
        self.used = set()
        self.published = []
        self.scenes = Scenes(self.machine, "id-n1", self.world.ok, self.small)

    def store(self, data=None):
        data = data or b"%d" % next(self.numbers)
        self.disk.append(chunk_id := blake3(data).digest(), data)
        return chunk_id

    def small(self):
        return Manifest(10, 0, self.store())

    def large(self):
        return Manifest(66 * CHUNK_SIZE, 1, self.store((self.store() + self.store()) * 33))

    def put(self, name, content=None):
        content = content or self.small()
        self.world.ok(c.Publish(*self.scenes.begin("plain", name), content, self.scenes.placement, "d"))
        return content.ids

    def fill(self, files):
        (uid,) = self.machine._db.execute("SELECT uid FROM users WHERE name = 'plain'").fetchone()
        rows = [(self.world.index + number + 1, uid, self.store()) for number in range(files)]
        self.machine._db.execute("BEGIN")
        self.machine._db.executemany("INSERT INTO inodes VALUES (?1,1,0,?2,0,0,0,0,10,0,?3,'',?1,1,x'')", rows)
        self.machine._db.execute("COMMIT")
        self.world.index += files
        return uid

    def read(self, chunk_id):
        if (place := self.disk.find(chunk_id)) is None:
            raise RaftmftError("no member has it")
        return self.disk.read(place, chunk_id)

    @asynccontextmanager
    async def running(self):
        self.state, read = ReplicatedState(self.machine), AsyncMock(side_effect=self.read)
        self.counts = ReferenceCounts(self.path, self.state, read, lambda: self.has_space)
        self.audit = CountAudit(
            self.counts, self.folder / "gc.json", self.folder / "recount.db", lambda: 30, self.published.append
        )
        self.sweeper = Sweeper(
            "id-n1",
            self.state,
            Mock(barrier=AsyncMock()),
            Mock(),
            LocalChunks(self.disk),
            self.disk,
            SimpleNamespace(among=AsyncMock(return_value=self.used)),
            AsyncMock(),
            read,
            self.counts,
        )
        async with trio.open_nursery() as nursery:
            await nursery.start(self.counts.run)
            yield nursery
            nursery.cancel_scope.cancel()

    def scanned(self):
        """The number of references to each chunk, according to the registry."""
        found = Counter()
        for page in content_registry.all_contents(self.machine._db):
            for _, content in page:
                found.update(content.id_list())
                for index_id in content.index_ids():
                    found.update(set(split_ids(self.read(index_id))))
        return found

    async def require_right_counts(self):
        async with self.counts.current() as file:
            counted = dict(file._db.execute("SELECT key, sum(count) FROM counts GROUP BY 1"))
        assert counted == {tally.keys_in(chunk_id)[0]: number for chunk_id, number in self.scanned().items()}

    async def require_clean_disk(self):
        await self.sweeper.look()
        assert set(self.disk.index.ids()) == set(self.scanned())

    async def audited(self):
        await self.audit.begin()
        while self.audit.report.is_wanted:
            await trio.testing.wait_all_tasks_blocked()
            assert not self.audit.last_error
        return self.audit.report.disagreements


@pytest.fixture
def site(tmp_path):
    made = Site(tmp_path)
    yield made
    made.machine.abandon()


def test_the_log_covers_the_registry_and_nothing_bypasses_its_triggers():
    tables = {logged.table for logged in reference_log.LOGGED}
    assert tables == {source.table for kind in content_registry.KINDS for source in kind.sources}
    bypass = re.compile(rf"REPLACE (INTO )?({'|'.join(tables)})\b")
    assert not [path for path in Path(raftmft.core.__file__).parent.rglob("*.py") if bypass.search(path.read_text())]


@pytest.mark.parametrize("seed", range(scaled(2, 40)))
async def test_the_counts_equal_a_full_scan_after_random_commands(tmp_path, monkeypatch, seed):
    """The build after an upgrade is interleaved with the commands, and interrupted again and again."""
    for module, name, value in (
        (reference_log, "PAGE", 6),
        (tally, "STEP_PAGES", 2),
        (tally, "FOLD_ROWS", 20),
        (tally, "MAX_PART_ROWS", 1),
        (tally, "STEP_INDEXES", 3),
    ):
        monkeypatch.setattr(module, name, value)
    site = Site(tmp_path, PULL_JOBS)
    chance = random.Random(seed)
    steps = []
    names = count()
    scenes = site.scenes
    shared = [site.small(), site.large()]
    kinds = [*scenes.all.values(), scenes.resumable, scenes.continued]

    def play(scene):
        is_small = scene in (scenes.audit_pack, scenes.resumable)
        scenes.store = site.small if is_small else lambda: chance.choice([site.small(), site.large(), *shared])
        steps.append(scene(f"file-{next(names)}"))
        if chance.random() < 0.6:
            steps.pop(chance.randrange(len(steps)))()

    for scene in kinds:
        play(scene)
    site.world.ok(c.FeatureRaise(CURRENT.newest))
    kinds.append(scenes.replaced)
    scanned_tables = []
    counts = ReferenceCounts(site.path, ReplicatedState(site.machine), AsyncMock(side_effect=site.read))
    for scene in chance.sample(kinds * 2, 2 * len(kinds)):
        with closing(count_file.CountFile(str(site.path), counts.head())) as file:
            await counts.advance(file, counts.head(), rests=False)
            scanned_tables.append(file.progress.cursor.source)
        play(scene)
    assert scanned_tables == sorted(scanned_tables) and len(set(scanned_tables)) > 3
    for _ in range(3):
        play(scenes.private_result)
        play(scenes.as2_evidence)
    async with site.running() as nursery:
        nursery.start_soon(site.audit.run)
        for step in steps:
            await site.require_right_counts()
            step()
        site.world.now_ms += 400 * count_audit.DAY_MS
        site.world.ok(c.Logout(scenes.sessions["plain"]))
        await site.require_right_counts()
        await site.require_clean_disk()
        assert await site.audited() == 0 and not any(site.published) and site.counts.queue == (0, 0)
    logged = {source for (source,) in site.machine._db.execute("SELECT source FROM reference_log WHERE seq > 0")}
    assert logged == set(range(len(reference_log.LOGGED)))
    site.machine.abandon()


@pytest.mark.parametrize(
    "damage",
    [
        "UPDATE counts SET count = count - 1",
        "DELETE FROM counts",
        "UPDATE counts SET key = key + 1",
        f"DELETE FROM counts; DELETE FROM sums WHERE bits = {tally.BUCKET}",
        "DELETE FROM counts; DELETE FROM sums",
        "DELETE FROM staged",
        "DELETE FROM unexpanded",
        "UPDATE index_chunks SET content = zeroblob(64)",
        "DELETE FROM index_chunks",
        "UPDATE progress SET crc = crc + 1",
        "UPDATE sums SET total = 'text'",
        "",
    ],
)
async def test_damaged_counts_delete_nothing_that_is_needed_and_are_rebuilt(site, damage):
    shared = site.small()
    site.put("a", shared), site.put("b", shared), site.put("large", site.large())
    async with site.running():
        await site.require_clean_disk()
        site.put("c", site.large())
        site.counts._file.follow(site.machine.path, site.counts.head().seq)
    with closing(sqlite3.connect(site.path)) as db:
        db.executescript(damage)
    if not damage:
        site.path.write_bytes(b"no database" * 1000)
    site.scenes.remove("plain", "b"), site.scenes.remove("plain", "large")
    async with site.running() as nursery:
        with suppress(RaftmftError):
            await site.sweeper.look()
        assert "is damaged" in site.published[-1] and site.audit.report.disagreements == 1
        await site.require_clean_disk()
        nursery.start_soon(site.audit.run)
        assert await site.audited() == 0 and not site.published[-1]


@pytest.mark.parametrize("is_in_checksums", [False, True])
async def test_the_audit_reports_a_count_that_is_one_too_low_and_the_data_is_kept(site, is_in_checksums):
    site.put("a", shared := site.small()), site.put("b", shared)
    async with site.running() as nursery:
        async with site.counts.current() as file:
            key, owner = file._db.execute("SELECT key, owner FROM counts").fetchone()
            file._stage([(key, -1, owner, 0)]) if is_in_checksums else file._db.execute("UPDATE counts SET count = 1")
        nursery.start_soon(site.audit.run)
        assert await site.audited() == 1 and "gc rebuild" in site.published[-1]
    site.scenes.remove("plain", "b")
    site.store()
    async with site.running() as nursery:
        await site.require_clean_disk()
        assert site.counts.is_distrusted
        nursery.start_soon(site.audit.run)
        await site.audit.rebuild()
        assert await site.audited() == 0 and site.counts.is_active


async def test_an_audit_starts_when_it_is_due_and_can_be_cancelled(site, monkeypatch, autojump_clock):
    site.put("a", site.large())
    async with site.running() as nursery:
        await site.counts.catch_up()
        site.counts._read_index = lambda _: trio.sleep_forever()
        nursery.start_soon(site.audit.run)
        for days, is_due in ((29, False), (30, True), (59, False), (60, True)):
            monkeypatch.setattr(count_audit, "now_ms", Mock(return_value=site.counts.created_ms + days * 86_400_000))
            await trio.sleep(2 * count_audit.LOOK_EVERY_S)
            assert site.audit.report.is_wanted == (site.folder / "recount.db").exists() == is_due
            await site.audit.cancel()
        assert not site.audit.report.audited_ms


@pytest.mark.parametrize("removed", ["", "bz", "byz"])
async def test_counts_of_another_history_are_not_used(site, removed):
    for name in "abyz":
        site.put(name)
    copy_state(site.machine.path, earlier := str(site.folder / "earlier.db"))
    async with site.running():
        await site.require_clean_disk()
        site.scenes.remove("plain", "a"), site.scenes.remove("plain", "z")
        await site.counts.catch_up()
        site.state.load(earlier)
        for name in removed:
            site.scenes.remove("plain", name)
        await site.require_clean_disk()


async def test_the_log_is_bounded_and_counts_that_fall_out_of_it_are_rebuilt(site):
    async with site.running():
        await site.counts.catch_up()
        site.put("a")
        site.machine._db.execute("INSERT INTO reference_log (seq, chain) VALUES (?, 0)", (2 * REFERENCE_LOG_ROWS,))
        assert site.machine._db.execute("SELECT count(*) FROM reference_log").fetchone() == (1,)
        await site.require_clean_disk()


@pytest.mark.parametrize("damage", ["ids = zeroblob(32)", "delta = 0", "depth = 0", "source = 64"])
async def test_a_damaged_row_of_the_log_causes_a_rebuild_and_no_deletion(site, damage, caplog):
    async with site.running():
        await site.require_clean_disk()
        site.put("a", site.large())
        site.machine._db.execute(f"UPDATE reference_log SET {damage} WHERE seq = ?", (site.counts.head().seq,))
        await site.require_clean_disk()
        assert "log of references is damaged" in caplog.text


async def test_the_counts_follow_a_backlog_without_a_pass(site, monkeypatch, autojump_clock):
    monkeypatch.setattr(reference_counts, "BACKLOG_ROWS", 10)
    async with site.running():
        await site.counts.catch_up()
        for files, counted in ((9, 0), (1, 10)):
            site.fill(files)
            site.state.apply_batch([])
            await trio.sleep(5)
            assert site.counts.counted == counted


async def test_counts_that_a_power_failure_has_moved_back_catch_up(site, monkeypatch):
    @contextmanager
    def keeping_a_copy(file, transaction=count_file.CountFile._synced_transaction):
        with transaction(file):
            yield
        with closing(sqlite3.connect(site.folder / "synced")) as copy:
            file._db.backup(copy)

    monkeypatch.setattr(count_file.CountFile, "_synced_transaction", keeping_a_copy)
    async with site.running():
        for name in "ab":
            site.put(name, site.large())
            await site.require_clean_disk()
        site.scenes.remove("plain", "a")
        await site.require_clean_disk()
    shutil.copy(site.folder / "synced", site.path)
    site.put("b")
    async with site.running():
        await site.require_clean_disk()
    assert not any(site.published)


@pytest.mark.parametrize("is_listed", [True, False])
async def test_chunks_of_an_abandoned_upload_are_deleted_after_a_restart(site, is_listed):
    async with site.running():
        site.used.add(key_of(site.store()))
        assert await site.sweeper.look() == 0 and site.counts.queue == (1, 0)
    site.store()
    site.used.clear()
    if not is_listed:
        site.disk.index.stored_since = Mock(side_effect=[None, ([], site.disk.index.position)])
    async with site.running():
        assert await site.sweeper.look() + await site.sweeper.look() == 2


async def test_a_crash_does_not_repeat_the_walk_that_follows_a_rebuild_of_the_chunk_index(site):
    site.put("a")
    index = site.disk.index
    durable = [0]
    index.stored_since = lambda position, _: ([], position) if position else None
    index.sync = lambda: durable.append(index.checked)
    index.ids_after = Mock(wraps=index.ids_after)
    for is_first_start in (True, False):
        index.checked = durable[-1]
        index.ids_after.reset_mock()
        async with site.running():
            assert await site.sweeper.look() + await site.sweeper.look() == 0
        assert index.ids_after.called == is_first_start


async def test_chunks_in_use_do_not_hide_the_rest_of_the_queue(site, monkeypatch):
    monkeypatch.setattr(count_file, "MAX_RETRIED", 2)
    site.used.update(keys := [key_of(site.store()) for _ in range(6)])
    async with site.running():
        await site.sweeper.look()
        for key in keys:
            site.used.remove(key)
            assert sum([await site.sweeper.look() for _ in range(3)]) == 1


@pytest.mark.parametrize("is_noticed", [True, False])
async def test_space_is_freed_although_the_counts_cannot_be_written(site, is_noticed, autojump_clock):
    site.put("a")
    async with site.running():
        await site.require_clean_disk()
        site.fill(300)
        site.scenes.remove("plain", "a")
        site.has_space = not is_noticed
        site.counts._file._db.execute(f"PRAGMA max_page_count={1000 if is_noticed else 1}")
        await site.require_clean_disk()
        assert "full" in site.counts.obstacle
        site.has_space = True
        await trio.sleep(reference_counts.RETRY_S)
        await site.require_right_counts()


def test_a_paged_scan_sees_content_that_moves_behind_it(site, monkeypatch):
    monkeypatch.setattr(reference_log, "PAGE", 4)
    steps = [site.scenes.event(f"file-{number}") for number in range(16)]
    found = Counter()
    with closing(open_reader(site.machine.path)) as reader:
        for page in reference_log.all_changes(reader):
            assert not reader.in_transaction
            for delta, *_, ids in page:
                found[bytes.fromhex(ids)] += delta
            expected = site.scanned()
            if steps:
                steps.pop()()
    assert found == expected


async def test_nothing_is_deleted_while_a_referenced_index_chunk_cannot_be_read(site):
    index_id = site.put("a", site.large())
    site.disk.drop(index_id, site.disk.find(index_id))
    async with site.running():
        with pytest.raises(RaftmftError, match="cannot be listed"):
            await site.sweeper.look()
        site.scenes.remove("plain", "a")
        assert await site.sweeper.look() == 2


async def test_costs_do_not_grow_with_the_number_of_files(site, monkeypatch):
    """Counts SQL steps for a restart, an upload, a delete, the name of a chunk and a home's chunk set."""
    steps = count()
    connect = sqlite3.connect
    costs = []

    def counting(*args, **options):
        db = connect(*args, **options)
        db.set_progress_handler(lambda: next(steps) < 0, 10)
        return db

    monkeypatch.setattr(home_index, "PAGE", 100)
    oldest = site.put("oldest", Manifest(CHUNK_SIZE, 0, site.store()))
    for files in (500, 4500):
        uid = site.fill(files)
        async with site.running():
            await site.require_clean_disk()
        with monkeypatch.context() as patch:
            patch.setattr(sqlite3, "connect", counting)
            patch.setattr(site.disk.index, "ids", None)
            before = next(steps)
            async with site.running():
                site.put("a")
                assert await site.sweeper.look() == 0
                site.scenes.remove("plain", "a")
                assert await site.sweeper.look() == 1
                assert await references.files_of([oldest], site.state, None, site.counts) == {oldest: "/plain/oldest"}
                homes = home_index.HomeIndex(lambda: site.machine.references, site.machine.path, None, site.counts)
                await homes._add_published(uid, home := home_index.Home())
                assert list(home.files_with(oldest))
            costs.append(next(steps) - before)
    assert costs[1] < 1.2 * costs[0], costs
