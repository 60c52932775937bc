"""A saved state of an earlier release is raised in a scratch copy, with the result that a cluster would have."""

from __future__ import annotations

import sqlite3
import stat
from contextlib import closing
from pathlib import Path

import pytest

from raftmft.core import commands as c
from raftmft.core.levels import BASELINE, CURRENT, PREVIOUS_RELEASE, RELEASE_0_5
from raftmft.core.machine import database
from raftmft.core.machine.old_state import raised
from raftmft.core.members.rsa_keys import RSA_MIGRATED_MS
from raftmft.core.members.upgrade import FeatureUpgrade
from raftmft.errors import CorruptFile, RaftmftError
from tests.support.core.machine_world import MEMBERS, World
from tests.support.database_images import image_of

pytestmark = pytest.mark.slow


def world_at(level: int) -> World:
    world = World(":memory:")
    world.rise(level)
    world.user("ann")
    world.put(world.login("ann"), "file")
    for member in MEMBERS:
        world.ok(c.MemberBoot(member.id, b"upgraded", "1.0", CURRENT.newest))
    return world


def save(world: World, folder: Path) -> Path:
    path = folder / "state.db"
    path.write_bytes(image_of(world.machine._db))
    database.settle(str(path))
    return path


def rows_of(path: Path, query: str) -> list[tuple]:
    with closing(database.open_unchanged(str(path))) as db:
        return db.execute(query).fetchall()


@pytest.mark.parametrize("level", [BASELINE, 4, 9, 12, 13, RELEASE_0_5])
def test_the_copy_equals_an_upgraded_cluster_but_keeps_its_clock_and_audit_log(tmp_path: Path, level: int) -> None:
    world = world_at(level)
    saved = save(world, tmp_path)
    world.ok(c.FeatureRaise(PREVIOUS_RELEASE))
    queries = ["SELECT name, sql FROM sqlite_master ORDER BY name"]
    queries.append(f"SELECT * FROM settings WHERE key != '{RSA_MIGRATED_MS}' ORDER BY key")
    for table, order in world.machine.tables.items():
        if table not in ("clock", "settings"):
            queries.append(f"SELECT * FROM {table} ORDER BY {order}")
    with raised(saved) as copy:
        for query in queries:
            assert rows_of(copy, query) == world.machine._db.execute(query).fetchall(), query
        for query in ("SELECT applied, time_ms, audit_count, audit_head, chain FROM clock", "SELECT * FROM audit"):
            assert rows_of(copy, query) == rows_of(saved, query)


def test_the_copy_is_private_and_leaves_no_trace(tmp_path: Path) -> None:
    saved = save(world_at(RELEASE_0_5), tmp_path)
    before = saved.read_bytes()
    with pytest.raises(KeyboardInterrupt), raised(saved) as copy:
        assert copy.parent == tmp_path
        assert stat.S_IMODE(copy.stat().st_mode) == 0o600
        raise KeyboardInterrupt
    assert list(tmp_path.iterdir()) == [saved]
    assert saved.read_bytes() == before


def test_a_full_disk_is_reported_and_leaves_no_copy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    migrate = FeatureUpgrade.migrate

    def migrate_without_space(upgrade: FeatureUpgrade, wanted: int) -> None:
        upgrade._state.db.execute("PRAGMA max_page_count=1")  # SQLite takes the present size instead
        migrate(upgrade, wanted)

    saved = save(world_at(BASELINE), tmp_path)
    monkeypatch.setattr(FeatureUpgrade, "migrate", migrate_without_space)
    with pytest.raises(RaftmftError, match="free space") as caught, raised(saved):
        pass
    assert not isinstance(caught.value, CorruptFile)
    assert list(tmp_path.iterdir()) == [saved]


@pytest.mark.parametrize("level", [PREVIOUS_RELEASE, CURRENT.newest])
def test_a_recent_state_needs_no_copy(tmp_path: Path, level: int) -> None:
    saved = save(world_at(level), tmp_path)
    with raised(saved) as same:
        assert [same] == [saved] == list(tmp_path.iterdir())


def test_a_state_of_an_unknown_format_is_left_to_its_reader(tmp_path: Path) -> None:
    saved = save(world_at(BASELINE), tmp_path)
    with closing(sqlite3.connect(saved)) as db:
        db.execute("PRAGMA user_version=99")
    with raised(saved) as same:
        assert same == saved


def test_a_file_that_is_no_database_is_damaged(tmp_path: Path) -> None:
    (tmp_path / "state.db").write_bytes(b"garbage" * 1000)
    with pytest.raises(CorruptFile, match="use another backup"), raised(tmp_path / "state.db"):
        pass
