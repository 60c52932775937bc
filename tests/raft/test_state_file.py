"""The state file returns to a checkpoint after any power failure, and damage to any one file is repaired.

tests/sim/mutants has patches that these tests must catch.
"""

import errno
import os
import shutil
import sqlite3
import threading
from collections import Counter
from contextlib import closing, suppress
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest

from raftmft.core.machine import database
from raftmft.errors import PromisesLost
from raftmft.node.runtime.clean_stop import leave_stamp
from raftmft.node.runtime.state import prepare_state
from raftmft.raft import state_file
from raftmft.raft.checkpoint import BLOCK_BYTES, StateFailed
from raftmft.raft.snapshots import SnapshotFolder
from raftmft.raft.state_file import StateFile
from tests.support.raft.cluster import data_dir_in, quick_disk  # noqa: F401

pytestmark = pytest.mark.slow

PAGE = 4096
COPY = "raft/checkpoint/state.db"
REDO = "raft/checkpoint/redo"
STATE = "state/state.db"


@pytest.fixture(autouse=True)
def only_listed_blocks(monkeypatch):
    monkeypatch.setattr(state_file, "CHECKED_BYTES", 0)


def start(folder):
    """Prepares the state of a member whose log is compacted."""
    data_dir = data_dir_in(folder)
    return prepare_state(data_dir, SimpleNamespace(base_index=1, path="log"), SnapshotFolder(str(data_dir.snapshots)))


def rows_of(db):
    return db.execute("SELECT applied FROM clock").fetchone()[0], db.execute("SELECT * FROM t").fetchall()


class Member:
    """Begins as an earlier release leaves it, with a table of one row per page. `saved` has each checkpoint's rows."""

    def __init__(self, folder, rows=100):
        self.folder = folder
        self.rng = Random(1)
        self.path = data_dir_in(folder).state
        with closing(database.open_state(str(self.path))) as db:
            db.executescript("CREATE TABLE t (id INTEGER PRIMARY KEY, value); UPDATE clock SET applied = 1; BEGIN")
            db.executemany("INSERT INTO t VALUES (?, ?)", [(row, b"row %05d " % row * 300) for row in range(rows)])
            db.commit()
            self.saved = [rows_of(db)]
        data_dir_in(folder).leave_clean_mark()

    def __enter__(self):
        checkpoint = start(self.folder)
        data_dir_in(self.folder).take_clean_mark()
        self.db = database.open_state(str(self.path))
        self.db.execute("PRAGMA wal_autocheckpoint=0")
        self.file = StateFile(self.path, checkpoint)
        self.file.start_listing()
        return self

    def __exit__(self, *_):
        self.file.close()
        self.db.close()

    def write(self, *rows):
        self.db.execute("BEGIN IMMEDIATE")
        self.db.executemany(
            "INSERT INTO t VALUES (?1, ?2) ON CONFLICT (id) DO UPDATE SET value = ?2",
            [(row, self.rng.randbytes(3000)) for row in rows],
        )
        self.db.execute("UPDATE clock SET applied = applied + 1")
        self.db.commit()

    def save(self):
        assert self.file.drain(0)
        self.saved.append(rows_of(self.db))
        self.write(0)  # the writer continues meanwhile
        self.file.save()
        del self.saved[:-1]

    def run_and_stop(self, is_compared=True):
        with self:
            self.write(20, 80)
            if is_compared:
                self.saved.append(rows_of(self.db))
            assert self.file.save_last(0)
            del self.saved[:-1]
        leave_stamp(data_dir_in(self.folder), self.file.checkpoint)

    def killed(self):
        return shutil.copytree(self.folder, self.folder.with_suffix(".killed"))

    def assert_recovers(self, folder):
        checkpoint = start(folder)
        assert (folder / STATE).read_bytes() == checkpoint.path.read_bytes()
        with closing(sqlite3.connect(folder / STATE)) as db:
            assert rows_of(db) in self.saved and rows_of(db)[0] == checkpoint.index


class Power:
    """Replaces fsync. Before each, it tries a start from what a power failure could leave of the member's files."""

    def __init__(self, member, seed, after_cut=lambda folder: None):
        self.member = member
        self.rng = Random(seed)
        self.cuts = 0
        self.after_cut = after_cut
        self.synced = {path.stat().st_ino: path.read_bytes() for path in self.files()}

    def files(self):
        return [path for path in sorted(self.member.folder.rglob("*")) if path.is_file()]

    def fsync(self, fd):
        path = Path(os.readlink(f"/proc/self/fd/{fd}"))
        if path.is_relative_to(self.member.folder):
            self.cut()
            if path.is_file():
                self.synced[path.stat().st_ino] = path.read_bytes()

    def cut(self):
        left = self.member.folder.with_name("left")
        for path in self.files():
            versions = (self.synced.get(path.stat().st_ino, b""), path.read_bytes())
            size = len(self.rng.choice(versions))
            pages = [self.rng.choice(versions)[at : at + PAGE].ljust(PAGE, b"\0") for at in range(0, size, PAGE)]
            target = left / path.relative_to(self.member.folder)
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_bytes(b"".join(pages)[:size])
        self.after_cut(left)
        self.member.assert_recovers(left)
        shutil.rmtree(left)
        self.cuts += 1


@pytest.fixture
def member(tmp_path):
    with Member(tmp_path / "member") as running:
        yield running


def damage(path, row=None):
    offset = path.stat().st_size - 1 if row is None else path.read_bytes().index(b"row %05d" % row)
    with path.open("r+b") as file:
        os.pwrite(file.fileno(), bytes([os.pread(file.fileno(), 1, offset)[0] ^ 1]), offset)


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(1, 20))])
def test_power_may_fail_at_any_step_of_a_migration_a_flush_a_checkpoint_or_a_recovery(tmp_path, monkeypatch, seed):
    member = Member(tmp_path / "member")
    power = Power(member, seed)
    monkeypatch.setattr(os, "fsync", power.fsync)
    with member:
        for step in range(8):
            member.write(*power.rng.sample(range(100), 2), 100 + step)
            assert member.file.drain(0) if step % 2 else member.file.flush(0)
            power.cut()
            if step % 3 == 2:
                member.save()
    member.run_and_stop()
    with member:
        power.cut()
    assert power.cuts > 40


@pytest.mark.parametrize("name", [STATE, REDO])
def test_a_power_failure_during_a_checkpoint_may_also_damage_a_file(member, monkeypatch, name):
    def spoil(folder):
        if name == STATE:
            (folder / name).write_bytes(b"damaged")
        elif (folder / name).exists():
            damage(folder / name)

    power = Power(member, 0, spoil)
    monkeypatch.setattr(os, "fsync", power.fsync)
    for rows in ([5, 50], range(90, 130)):
        member.write(*rows)
        member.save()
    assert power.cuts > 10 and not (member.folder / REDO).exists()


@pytest.mark.parametrize("is_foreseen", [False, True])
def test_a_checkpoint_is_saved_with_a_warning_if_the_redo_file_does_not_fit(member, monkeypatch, is_foreseen):
    def fsync(fd):
        if os.readlink(f"/proc/self/fd/{fd}").endswith(REDO):
            raise OSError(errno.ENOSPC, "No space left on device")

    warnings = []
    monkeypatch.setattr("raftmft.raft.checkpoint.logger.warning", lambda text, *_: warnings.append(text))
    member.write(5, 50)
    with monkeypatch.context() as patch:
        if is_foreseen:
            patch.setattr(shutil, "disk_usage", lambda path: SimpleNamespace(free=1 << 20))
        else:
            patch.setattr(os, "fsync", fsync)
        member.save()
    assert "no space for a redo file" in warnings[0] and not (member.folder / REDO).exists()
    member.assert_recovers(member.killed())


@pytest.mark.parametrize("event", ["written", "exchanged", "decayed", "copied", "no checkpoint", "no copy", "no stamp"])
def test_the_state_of_a_clean_stop_survives_damage_to_or_loss_of_one_file(tmp_path, monkeypatch, event):
    member = Member(folder := tmp_path / "member")
    older = shutil.copy(member.path, tmp_path / "older")
    member.run_and_stop()
    if event in ("written", "decayed"):
        damage(member.path, 50)
        os.utime(member.path, (0, 0))  # the file system's clock may not have advanced yet
    if event == "decayed":
        monkeypatch.setattr(state_file, "CHECKED_BYTES", 16 << 20)
        leave_stamp(data_dir_in(folder), member.file.checkpoint)
    elif event == "exchanged":
        older.rename(member.path)
    elif event == "copied":
        folder = member.killed()
    elif event == "no checkpoint":
        shutil.rmtree(member.file.checkpoint.folder)
    elif event != "written":
        (folder / (COPY if event == "no copy" else "state/stamp")).unlink()
    member.assert_recovers(folder)
    assert data_dir_in(folder).was_clean() == (event in ("copied", "no checkpoint", "no copy"))


@pytest.mark.parametrize("is_lost", [False, True])
@pytest.mark.parametrize(
    "name", [STATE, f"{STATE}-wal", COPY, *(f"raft/checkpoint/{name}" for name in ("sums", "record", "changes"))]
)
def test_any_one_file_is_repaired_at_the_start(member, name, is_lost):
    member.write(5, 200)
    member.save()
    if name != COPY:  # it is the only source of the pages that a flush overwrites
        member.write(50, 200)
        member.file.flush(0)
    folder = member.killed()
    (folder / name).unlink() if is_lost else damage(folder / name)
    if name == COPY:
        (folder / "raft/checkpoint/changes").unlink()
    member.assert_recovers(folder)


def test_a_block_that_is_damaged_in_both_files_is_reported_and_nothing_is_discarded(member):
    member.write(5)
    member.file.stop_listing()
    folder = member.killed()
    for name in (STATE, COPY):
        damage(folder / name, 50)
    before = {name: (folder / name).read_bytes() for name in (STATE, f"{STATE}-wal", COPY)}
    with pytest.raises(PromisesLost, match="checkpoint is lost or damaged"):
        start(folder)
    assert before == {name: (folder / name).read_bytes() for name in before}


def test_another_program_may_flush_the_wal_before_and_after_a_crash(member):
    member.write(20)
    member.db.execute("PRAGMA wal_checkpoint")
    member.write(70)
    member.save()
    member.write(50)
    folder = member.killed()
    with closing(sqlite3.connect(folder / STATE)) as db:
        rows_of(db)
    member.assert_recovers(folder)


@pytest.mark.parametrize("when", ["scrub", "flush", "save"])
def test_damage_in_an_old_page_is_found_before_it_reaches_the_checkpoint(member, when):
    member.write(49, 51)
    member.file.flush(0)
    damage(member.path, 50)
    if when == "flush":
        member.write(50)
    with pytest.raises(StateFailed, match="fails its checksum"):
        member.file.scrub(range(1000)) if when == "scrub" else member.save()
    member.assert_recovers(member.killed())


def put(member, row, version):
    member.db.execute(
        "INSERT INTO t VALUES (?1, ?2) ON CONFLICT (id) DO UPDATE SET value = ?2", (row, b"row %05d " % version * 300)
    )


@pytest.mark.parametrize("when", ["scrub", "rewrite", "save", "stop", "stop without a checkpoint"])
@pytest.mark.parametrize("where", ["file", "appended page", "lost write", "new frame", "verified frame"])
def test_damage_in_a_changed_page_is_found_before_it_reaches_the_checkpoint(member, where, when):
    row = 500 if where == "appended page" else 50
    put(member, row, 7000)
    assert member.file.drain(0)
    before = member.path.read_bytes()
    put(member, row, 7001)
    if where != "new frame":
        member.file.scrub([]) if where == "verified frame" else member.file.flush(0)
    if where == "lost write":
        member.path.write_bytes(before)
    else:
        damage(Path(f"{member.path}-wal") if "frame" in where else member.path, 7001)
    if when == "rewrite":
        member.db.execute("PRAGMA shrink_memory")
        member.db.execute("UPDATE t SET value = value || 'more' WHERE id = ?", (row,))
    steps = {
        "scrub": lambda: member.file.scrub([]),
        "stop": lambda: member.file.save_last(0),
        "stop without a checkpoint": member.file.verify_all,
    }
    with pytest.raises(StateFailed, match="fails its checksum"):
        steps.get(when, member.save)()
    del member.saved[1:]
    member.assert_recovers(member.killed())


@pytest.mark.parametrize("seed", [*range(4), *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(4, 200))])
def test_random_work_causes_no_alarm_and_random_damage_is_never_saved(member, seed):
    rng = Random(seed)
    with closing(database.open_reader(str(member.path))) as reader:

        def pin():
            reader.rollback()
            reader.execute("BEGIN")
            reader.execute("SELECT * FROM clock").fetchall()

        def overflow_the_cache():
            def change():
                first = rng.randrange(170)
                count = rng.randrange(40)
                return f"REPLACE INTO t SELECT id + {first}, zeroblob({rng.randrange(5000)}) FROM t WHERE id < {count};"

            member.db.executescript(
                f"PRAGMA cache_size=10; BEGIN; {change()} SAVEPOINT one; {change()} {change()} "
                f"ROLLBACK TO one; {change()} COMMIT"
            )

        steps = [
            overflow_the_cache,
            pin,
            reader.rollback,
            member.file.verify_all,
            lambda: member.file.scrub([]),
            lambda: member.file.flush(0),
            lambda: member.file.drain(0),
            lambda: member.db.execute("PRAGMA wal_checkpoint").fetchall(),
            lambda: member.db.execute("DELETE FROM t WHERE id % 9 = ?", (rng.randrange(9),)),
            *[lambda: member.write(*rng.sample(range(130), 20))] * 3,
        ]
        for step in rng.choices(steps, k=100):
            step()
    member.saved.append(rows_of(member.db))
    path = rng.choice([member.path, Path(f"{member.path}-wal")])
    with path.open("r+b") as file:
        file.seek(rng.randrange(0, path.stat().st_size, 512))
        file.write(rng.choice([bytes(512), rng.randbytes(1)]))
    with suppress(StateFailed, sqlite3.DatabaseError):
        member.file.save_last(0)
    member.file.stop_listing()
    member.assert_recovers(member.killed())


def test_a_transaction_that_outgrows_the_cache_and_returns_to_a_savepoint_is_not_damage(member):
    member.db.executescript("""PRAGMA cache_size=10; BEGIN; SAVEPOINT command;
        UPDATE t SET value = randomblob(3000); UPDATE t SET value = randomblob(3000) WHERE id > 70 AND id < 80;
        INSERT INTO t SELECT id + 100, value FROM t; UPDATE t SET value = randomblob(3000) WHERE id > 150;
        ROLLBACK TO command; UPDATE clock SET applied = 2; COMMIT;
        BEGIN; SAVEPOINT command; INSERT INTO t SELECT id + 100, value FROM t;
        UPDATE t SET value = randomblob(3000) WHERE id > 150;
        ROLLBACK TO command; UPDATE clock SET applied = 3; COMMIT""")
    member.write(5)
    member.save()
    member.assert_recovers(member.killed())


@pytest.mark.parametrize("is_changed", [False, True])
def test_a_damaged_checkpoint_is_repaired_while_the_member_runs(member, is_changed):
    member.write(50 if is_changed else 5)
    member.file.flush(0)
    damage(member.folder / COPY, 50)
    member.file.scrub(range(1000))
    assert member.file.is_copy_damaged == is_changed
    if is_changed:
        member.save()
    folder = member.killed()
    (folder / STATE).unlink()
    member.assert_recovers(folder)


def test_a_deleted_checkpoint_is_written_again_while_the_member_runs(member):
    shutil.rmtree(member.file.checkpoint.folder)
    member.file.scrub([0])
    assert member.file.is_copy_damaged
    member.save()
    folder = member.killed()
    (folder / STATE).unlink()
    member.assert_recovers(folder)


def test_a_reader_delays_the_flush_and_the_wal_shrinks_afterward(member, monkeypatch):
    monkeypatch.setattr(state_file, "LARGE_WAL_BYTES", 20 * PAGE)
    monkeypatch.setattr(state_file, "FLUSH_FRAMES", 10)
    with closing(database.open_reader(str(member.path))) as reader:
        reader.execute("BEGIN")
        before = rows_of(reader)
        member.write(*range(50))
        assert not member.file.drain(0) and member.file.is_flush_due() and rows_of(reader) == before
    member.save()
    assert not member.file.is_flush_due() and os.path.getsize(f"{member.path}-wal") < 5 * PAGE
    member.assert_recovers(member.killed())


def test_the_wal_stays_bounded_and_no_page_is_missed_beside_a_writer_and_readers(member):
    done = threading.Event()

    def read():
        with closing(database.open_reader(str(member.path))) as reader:
            while not done.is_set():
                reader.execute("BEGIN")
                reader.execute("SELECT * FROM clock").fetchall()
                done.wait(0.002)
                reader.rollback()

    readers = [threading.Thread(target=read) for _ in range(3)]
    for reader in readers:
        reader.start()
    try:
        for first in range(10):
            writer = threading.Thread(target=lambda rows: [*map(member.write, rows)], args=[range(first, 100, 10)])
            writer.start()
            while writer.is_alive():
                member.file.flush(0)
            assert member.file.drain(60)
    finally:
        done.set()
        for reader in readers:
            reader.join()
    assert os.path.getsize(f"{member.path}-wal") < 30 * PAGE
    member.save()
    member.assert_recovers(member.killed())


def test_a_checkpoint_a_clean_stop_and_any_start_cost_the_same_at_ten_times_the_size(tmp_path):
    def transferred():
        lines = Path("/proc/thread-self/io").read_text().splitlines()
        return Counter({name: int(count) for name, count in map(str.split, lines[:2])})

    def cost(rows):
        with Member(tmp_path / str(rows), rows) as member:
            before = transferred()
            member.write(10, 90)
            assert member.file.drain(0)
            member.file.save()
            member.write(50)
            member.file.flush(0)
            saving = transferred() - before
            folder = member.killed()
        member.folder, member.path = folder, folder / STATE
        before = transferred()
        member.run_and_stop(is_compared=False)
        start(folder)
        return saving + (transferred() - before)

    small = cost(320)
    large = cost(3200)
    assert all(large[name] < small[name] + BLOCK_BYTES for name in small) and len(small) == 2
