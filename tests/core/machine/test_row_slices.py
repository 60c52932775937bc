"""The digest of rows at a comparison point has a bounded cost, and successive points cover every row."""

import tracemalloc

import pytest

from raftmft.core import commands as c
from raftmft.core.machine import row_slices, state_machine
from raftmft.core.machine.row_slices import advance_slices, digest_slices
from tests.support.core.machine_world import World

pytestmark = pytest.mark.slow

SINGLE_ROW = {"retention", "provider", "user_provider", "syslog", "directory_scan", "symlink_scan"}


@pytest.fixture
def world(monkeypatch):
    monkeypatch.setattr(row_slices, "HEAD_ROWS", 2)
    monkeypatch.setattr(row_slices, "MAX_SLICE_ROWS", 8)
    made = World(":memory:")
    made.rise()
    return made


def add_names(db, numbers):
    db.executemany("INSERT INTO dentries VALUES (?, ?, ?, 1)", [(1 + n // 7, b"\xff%05d" % n, n) for n in numbers])


def covered(db, tables, numbers):
    """The names in which the current digest notices a change."""
    found = set()
    before = digest_slices(db, tables)
    for number in numbers:
        db.execute("UPDATE dentries SET kind = 2 WHERE inode = ?", (number,))
        if digest_slices(db, tables) != before:
            found.add(number)
        db.execute("UPDATE dentries SET kind = 1 WHERE inode = ?", (number,))
    return found


def test_each_round_covers_all_rows_and_each_digest_covers_the_newest(world):
    db = world.machine._db
    tables = {"dentries": "parent, name"}
    add_names(db, range(40))
    for _ in range(2):
        seen = []
        for _ in range(6):
            advance_slices(db, tables)
            seen.append(covered(db, tables, range(40)))
        assert [len(rows - {38, 39}) for rows in seen] == [4, 8, 8, 8, 8, 2]
        assert set.union(*seen) == set(range(40)) and set.intersection(*seen) == {38, 39}


def test_a_round_ends_although_the_table_grows_faster_than_the_cursor_moves(world):
    db = world.machine._db
    tables = {"dentries": "parent, name"}
    for first in range(0, 240, 40):
        add_names(db, range(first, first + 40))
        advance_slices(db, tables)
    assert covered(db, tables, [0])


def test_the_sql_cost_of_a_digest_does_not_depend_on_the_number_of_rows(world):
    db = world.machine._db
    tables = world.machine.tables
    steps = []
    for numbers in (range(700), range(700, 7000)):
        add_names(db, numbers)
        db.execute("DELETE FROM digest_cursors")
        steps.append(counted := [])
        db.set_progress_handler(lambda counted=counted: counted.append(1), 1)
        for _ in range(3):
            advance_slices(db, tables)
            digest_slices(db, tables)
        db.set_progress_handler(None, 1)
    assert 0 < len(steps[1]) <= 1.05 * len(steps[0])


def test_every_table_is_read_by_its_primary_key(world):
    for table, key in world.machine.tables.items():
        primary = [
            name
            for (name,) in world.machine._db.execute(
                "SELECT name FROM pragma_table_info(?) WHERE pk ORDER BY pk", (table,)
            )
        ]
        assert key == ", ".join(primary) or table in SINGLE_ROW, table
        assert len(primary) <= row_slices.MAX_KEY_COLUMNS, table


def test_the_cursors_do_not_depend_on_how_entries_are_batched(world, monkeypatch):
    monkeypatch.setattr(state_machine, "POINT_EVERY", 20)
    epoch = world.machine.members.epoch("id-n1")
    for seq in range(1, 50):
        world.apply(c.UserAdd(f"user{seq}"), identity=c.CommandId("id-n1", epoch, seq))
    assert {("users",), ("outcomes",)} <= set(world.machine._db.execute("SELECT name FROM digest_cursors"))
    assert world.replayed().digest() == world.machine.digest()


def test_wide_rows_are_read_in_smaller_slices_that_still_cover_them(world):
    db = world.machine._db
    tables = {"audit_blooms": "version"}
    read = []
    db.executemany("INSERT INTO audit_blooms VALUES (?, x'00')", [(version,) for version in range(6)])
    db.row_factory = lambda _, row: (len(row) == 2 and read.append(row[0])) or row
    for _ in range(5):
        advance_slices(db, tables)
        digest_slices(db, tables)
    assert read == [5, 4, 5, 3, 5, 2, 5, 1, 5, 0]


def test_the_parts_of_a_long_plan_are_not_all_in_memory_at_once(world, monkeypatch):
    monkeypatch.setattr(row_slices, "HEAD_ROWS", 1000)
    for part in range(20):
        world.ok(c.Stage("plan", part, b"x" * 100_000))
    tracemalloc.start()
    try:
        digest_slices(world.machine._db, world.machine.tables)
        assert tracemalloc.get_traced_memory()[1] < 1_000_000
    finally:
        tracemalloc.stop()
