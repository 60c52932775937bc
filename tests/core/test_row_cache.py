"""The row cache never affects a result, and frequent commands stay within their number of SQL statements."""

from __future__ import annotations

import json
import random
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from raftmft.core import commands as c
from raftmft.core import row_cache
from raftmft.core.identity.access.permissions import session_of
from raftmft.core.identity.access.views import View
from raftmft.core.levels import CURRENT
from raftmft.core.machine.database import open_reader
from raftmft.core.machine.state_machine import CommittedEntry, Machine
from raftmft.core.outcome import Code
from raftmft.core.recalls.commands import FileRecall
from raftmft.core.row_cache import RowCache
from raftmft.core.rules.events import page_of
from raftmft.core.rules.registry import READ_HERE
from raftmft.core.state import Refuse, State
from raftmft.node.config.view import open_view
from tests.support.core.machine_world import MEMBERS, World, content, open_machine, path
from tests.support.core.random_commands import WEIGHTED, Author
from tests.support.database_images import copy_state
from tests.support.tiers import scaled

pytestmark = pytest.mark.slow

CHOICES = [operation for operation in WEIGHTED if operation != "retry"]


@pytest.fixture
def ready(tmp_path: Path) -> Any:
    """A world at the newest level, and a session of ann, who has the directory d."""
    world = World(tmp_path / "ready")
    world.rise()
    world.user()
    session = world.login()
    world.ok(c.Mkdir(session, path("d")))
    yield world, session
    world.machine.close()


def assert_is_current(machine: Machine) -> None:
    cache = machine._state.cache
    db = machine._db
    uncached = State(machine._db)
    for session, principal in cache.principals.items():
        assert principal == session_of(uncached, session)
    directories = db.execute("SELECT parent, name, inode FROM dentries WHERE kind = 0").fetchall()
    assert cache.directories.items() <= {(parent, name): (inode, 0) for parent, name, inode in directories}.items()
    assert cache.locations.items() <= {inode: (parent, name) for parent, name, inode in directories}.items()
    assert cache.events.items() <= {event.id: event for event in page_of(db, limit=-1)}.items()
    for version, spec in cache.specs.items():
        assert spec == json.loads(db.execute("SELECT spec FROM rule_specs WHERE version = ?", (version,)).fetchone()[0])
    for results in cache.results.values():
        for (query, *values), rows in results.items():
            assert rows == tuple(db.execute(query, values)), query
    for table, may_have_rows in cache.may_have_rows.items():
        assert may_have_rows == bool(db.execute(f"SELECT count(*) FROM {table}").fetchone()[0]), table


def assert_same_without_cache(world: World, folder: Path, first: int = 0) -> None:
    """Applies the world's entries after the `first` ones as one batch, with and without the cache."""
    with closing(open_machine(folder / "with")) as cached, closing(open_machine(folder / "without")) as uncached:
        if first:
            assert cached.apply_batch(world.entries[:first]) == uncached.apply_batch(world.entries[:first])
        outcomes = cached.apply_batch(world.entries[first:])
        with mock.patch.object(RowCache, "activate"):
            assert uncached.apply_batch(world.entries[first:]) == outcomes
        assert cached.digest() == uncached.digest() == world.machine.digest()


def fill(machine: Machine) -> None:
    """Reads everything that can be cached."""
    for session in machine.sessions.list():
        session_of(machine._state, session.id)
    for parent, name in machine._db.execute("SELECT parent, name FROM dentries").fetchall():
        machine.namespace.lookup(parent, name)
        machine.namespace.place(View(0, 0), parent, name)
    for event in machine.events.page():
        machine.rules.spec_of(machine.events.get(event.id).version)
    for table, busy_columns in row_cache.RARELY_CHANGED.items():
        columns = {name for (name,) in machine._db.execute("SELECT name FROM pragma_table_info(?)", (table,))}
        machine._state.cache.select(table, f"SELECT {', '.join(sorted(columns - set(busy_columns)))} FROM {table}")
    for table in row_cache.USUALLY_EMPTY:
        assert machine._state.cache.may_have_rows[table] in (False, True)


@pytest.mark.parametrize("seed", range(scaled(1, 10)))
def test_the_cache_matches_the_database_after_every_entry(tmp_path: Path, seed: int) -> None:
    author = Author(World(tmp_path / "author", bootstrap=False))
    chance = random.Random(seed)
    with closing(author.world.machine) as machine:
        author.world.rise()
        first = len(author.world.entries)  # in the batch of a raise, SQLite parses the schema after each rejection
        for number in range(4):
            author.step("login", number, 1, True)
        for _ in range(500):
            fill(machine)
            author.step(chance.choice(CHOICES), chance.randrange(1000), chance.randrange(1000), chance.random() < 0.5)
            assert_is_current(machine)
        assert_same_without_cache(author.world, tmp_path, first)


@pytest.mark.parametrize(
    ("change", "code"),
    [
        (lambda session: c.UserSet("ann", enabled=False), Code.DISABLED),
        (lambda session: c.UserSet("ann", read_only=True), Code.READ_ONLY),
        (lambda session: c.Logout(session, "closed"), Code.NO_SESSION),
        (lambda session: c.Rename(session, path("d"), path("e")), Code.NOT_FOUND),
        (lambda session: c.Rmdir(session, path("d")), Code.NOT_FOUND),
    ],
)
def test_a_change_applies_to_the_next_entry_of_the_same_batch(ready: Any, change: Any, code: Code) -> None:
    world, session = ready
    probe = c.BeginUpload(session, path("d/f"))
    commands = [probe, c.EndUpload(session, world.index + 1), change(session), probe]
    *before, last = world.machine.apply_batch(
        [CommittedEntry(world.index + at, world.now_ms, c.Envelope(command)) for at, command in enumerate(commands, 1)]
    )
    assert all(outcome.ok for outcome in before)
    assert last.rejection.code == code


def test_a_rollback_drops_the_rows_that_it_has_undone(ready: Any) -> None:
    world, session = ready
    mkdir = world.machine._handlers[c.Mkdir]

    def refuse_afterward(command: c.Mkdir) -> dict[str, Any]:
        mkdir(command)
        assert world.stat("e")["kind"] == "dir"
        raise Refuse(Code.CONFLICT, "refused")

    world.machine._handlers[c.Mkdir] = refuse_afterward
    world.refused(c.Mkdir(session, path("e")))
    assert world.stat("e") == Code.NOT_FOUND


def test_tables_of_a_level_that_is_raised_in_the_same_batch_are_not_taken_for_empty(tmp_path: Path) -> None:
    world = World(tmp_path / "state")
    with closing(world.machine):
        world.user()
        for member in MEMBERS:
            world.ok(c.MemberBoot(member.id, b"boot", "1.0", CURRENT.newest))
        session = world.login()
        world.put(session, "before")
        world.ok(c.FeatureRaise(CURRENT.newest))
        world.put(session, "between")
        world.ok(c.RuleSet("r", json.dumps({**READ_HERE, "on": ["upload"], "actions": [{"line": "1"}]}), 0))
        assert world.machine.namespace.fresh.get(world.put(session, "after")["file"]) is not None
        assert_same_without_cache(world, tmp_path)


def test_a_snapshot_replaces_the_cached_rows(ready: Any, tmp_path: Path) -> None:
    world, session = ready
    copy_state(world.machine.path, str(tmp_path / "snapshot"))
    world.ok(c.Mkdir(session, path("e")))
    assert world.stat("e")["kind"] == "dir"
    world.machine.load(str(tmp_path / "snapshot"))
    assert world.stat("e") == Code.NOT_FOUND
    world.ok(c.Rmdir(session, path("d")))
    assert world.stat("d") == Code.NOT_FOUND


def test_another_connection_caches_nothing(ready: Any) -> None:
    world, session = ready
    with closing(open_reader(world.file)) as reader:
        state = State(reader)
        assert session_of(state, session).enabled
        world.ok(c.UserSet("ann", enabled=False))
        assert not session_of(state, session).enabled


def test_the_cache_is_bounded(ready: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    world, session = ready
    monkeypatch.setattr(row_cache, "MAX_ROWS", 2)
    for name in "abc":
        world.ok(c.Mkdir(session, path(name)))
    assert [world.stat(name)["kind"] for name in "abcd"] == ["dir"] * 4
    assert 0 < len(world.machine._state.cache.directories) <= 2


@pytest.mark.parametrize(
    ("has_trash", "expected"),
    [
        (False, {"PutFile": 11, "SetStat": 9, "OpenRead": 8, "ReadReport": 8, "Rename": 13, "Remove": 15}),
        (True, {"PutFile": 12, "SetStat": 13, "OpenRead": 8, "ReadReport": 8, "Rename": 21, "Remove": 25}),
    ],
)
def test_a_small_file_takes_few_statements_and_compiles_none_again(
    ready: Any, has_trash: bool, expected: dict[str, int]
) -> None:
    world, session = ready
    if not has_trash:
        world.switch_off_trash()
        for tree in world.machine.retention.policies.trees():
            world.ok(c.RetentionStep(tree))
    statements: list[str] = []
    compiled: list[int] = []
    counts: dict[str, int] = {}

    def apply(command: c.Command) -> dict[str, Any]:
        statements.clear()
        value: dict[str, Any] = world.ok(command)
        counts[type(command).__name__] = len(set(statements))  # a statement is reported again for each trigger
        return value

    def authorize(action: int, *_: object) -> int:
        compiled.append(action)
        return sqlite3.SQLITE_OK

    world.machine._db.set_trace_callback(statements.append)
    world.machine._db.set_authorizer(authorize)
    for name in ("d/first", "d/second", "d/third"):  # the cache can postpone a first use to the second round
        compiled.clear()
        target = world.machine.inline_uploads.prepare(session, path(name), truncate=True, mode=None).target
        apply(c.PutFile(session, target, content(10), bytes(10), "digest", c.Attrs()))
        apply(c.SetStat(session, path(name), c.Attrs(mode=0o600)))
        opened = apply(c.OpenRead(session, path(name)))["open"]
        apply(c.ReadReport(((session, opened, 10, 10, "closed", ((0, 10),)),)))
        apply(c.Rename(session, path(name), path("d/renamed")))
        apply(c.Remove(session, path("d/renamed")))
    assert not compiled
    assert counts == expected


def test_the_query_for_due_events_is_not_compiled_again_for_another_limit(ready: Any) -> None:
    world, _ = ready
    compiled: list[int] = []
    world.machine._db.set_authorizer(lambda action, *_: compiled.append(action) or sqlite3.SQLITE_OK)
    world.machine.events.due("id-n1", "r", world.now_ms, 1, "")
    compiled.clear()
    world.machine.events.due("id-n1", "r", world.now_ms, 2, "")
    assert not compiled


def test_a_recall_takes_few_statements(ready: Any) -> None:
    world, session = ready
    statements: list[str] = []
    for name in ("d/first", "d/second"):
        inode = world.put(session, name)["file"]
        ((version,),) = world.machine._db.execute("SELECT version FROM inodes WHERE id = ?", (inode,))
        statements.clear()
        world.machine._db.set_trace_callback(statements.append)
        world.ok(FileRecall(f"/ann/{name}", inode, version, "", 0, False, "a mistake", "root"))
        world.machine._db.set_trace_callback(None)
    assert len(set(statements)) == 39


def test_a_view_reads_a_rarely_changed_row_once(ready: Any) -> None:
    world, _ = ready
    statements: list[str] = []
    with open_view(world.file) as view:
        view.fs.browser.locate("/ann/d")
        view.db.set_trace_callback(statements.append)
        view.fs.browser.locate("/ann/d")
    assert not statements
