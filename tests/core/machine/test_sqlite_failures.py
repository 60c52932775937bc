"""An unsupported SQLite is refused, and an SQL error is never taken for a problem of the disk or the file."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftmft.cli.main import cli
from raftmft.core import commands as c
from raftmft.core.machine import database
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.core.sqlite_errors import Cause, cause_of, describe
from raftmft.errors import ConfigError, CorruptFile, RaftmftError
from raftmft.features.transfers.database import is_damage
from raftmft.repository.errors import ObjectDamaged
from raftmft.repository.trees import StateTrees
from raftmft.server.doctor import host
from raftmft.server.offline import backups
from tests.support.core.machine_world import open_machine
from tests.support.repository.memory import new_storage, repository_in

pytestmark = pytest.mark.slow

WRONG = "SELECT FROM"
REFUSAL = "this Python uses SQLite 3.33.0, but raftmft requires SQLite 3.34 or later"


@pytest.fixture
def old_sqlite(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sqlite3, "sqlite_version", "3.33.0")
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 33, 0))


@pytest.mark.usefixtures("old_sqlite")
@pytest.mark.parametrize(
    "command",
    [
        "init --cluster-name c --data-dir new --name a --advertise 127.0.0.1 --listen 127.0.0.1",
        "join --token-file file --data-dir new --name a --advertise 127.0.0.1",
        "restore file --data-dir new --name a --advertise 127.0.0.1",
        "node --data-dir new",
        "node --auto --data-dir new",
        "dev --dir file/new",
        "recover --data-dir .",
        "backup verify file",
        "backup verify ./ --passphrase-file file",
        "backup extract ./ --passphrase-file file --to new",
    ],
)
def test_an_old_version_is_refused_before_anything_is_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("file").touch(0o600)
    result = CliRunner().invoke(cli, command)
    assert isinstance(result.exception, ConfigError), result.output
    assert str(result.exception).startswith(f"{REFUSAL}; install the single file")
    assert [path.name for path in tmp_path.iterdir()] == ["file"]


@pytest.mark.usefixtures("old_sqlite")
def test_doctor_reports_an_old_version() -> None:
    finding = host._sqlite()
    assert (finding.verdict, finding.found) == ("problem", REFUSAL)


@pytest.mark.parametrize(
    ("sql", "cause"),
    [
        (WRONG, Cause.STATEMENT),
        ("SELECT unknown()", Cause.STATEMENT),
        ("SELECT * FROM absent", Cause.STATEMENT),
        ("INSERT INTO t VALUES (NULL)", Cause.CONSTRAINT),
        ("ATTACH 'garbage' AS g", Cause.DAMAGE),
        ("ATTACH 'absent/db' AS a", Cause.ACCESS),
        ("ATTACH 'db' AS again; BEGIN EXCLUSIVE", Cause.LOCK),
        ("PRAGMA max_page_count = 2; INSERT INTO t VALUES (zeroblob(100000))", Cause.FULL),
    ],
)
def test_errors_are_described_by_their_cause(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, sql: str, cause: Cause
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("garbage").write_bytes(b"x" * 5000)
    with closing(sqlite3.connect("db", timeout=0)) as db, pytest.raises(sqlite3.Error) as caught:
        db.executescript(f"CREATE TABLE t (a NOT NULL); {sql}")
    text = describe(caught.value, "db")
    assert cause_of(caught.value) is cause
    assert ("disk" in text) == (cause in (Cause.ACCESS, Cause.FULL)) and ("damaged" in text) == (cause is Cause.DAMAGE)
    assert is_damage(caught.value) == (cause in (Cause.DAMAGE, Cause.CONSTRAINT))


def assert_sql_error(action: Callable[[], object]) -> None:
    with pytest.raises(RaftmftError, match=f"^SQL error in .* with SQLite {sqlite3.sqlite_version} ") as caught:
        action()
    assert not isinstance(caught.value, CorruptFile | ObjectDamaged)


def test_an_sql_error_in_apply_stops_the_member_without_an_outcome(tmp_path: Path) -> None:
    machine = open_machine(str(tmp_path / "state.db"))
    machine._handlers[c.UserAdd] = lambda _: machine._db.execute(WRONG)
    with closing(machine._db):
        assert_sql_error(lambda: machine.apply_batch([CommittedEntry(1, 1, c.Envelope(c.UserAdd("ann")))]))
    assert machine.applied == 0


def test_an_sql_error_does_not_make_a_snapshot_or_backup_damaged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "state.db"
    database.open_state(str(path)).close()
    with closing(StateTrees(path)) as trees:
        assert_sql_error(lambda: trees._rows(WRONG))
    monkeypatch.setattr(database, "_identify", lambda db: db.execute(WRONG))
    assert_sql_error(lambda: database.check_format(str(path)))
    assert_sql_error(lambda: backups.verify_state("backup", path, backups.Origin("", 0, 0), (), bytes))


def test_an_sql_error_does_not_discard_the_backup_cache(tmp_path: Path) -> None:
    with closing(repository_in(new_storage(), tmp_path)) as repository:
        use = repository.catalog.use
        use(lambda cache: cache.db.executescript("CREATE TABLE marker (a)"))
        assert_sql_error(lambda: use(lambda cache: cache.db.execute(WRONG)))
        assert use(lambda cache: cache.db.execute("SELECT * FROM marker").fetchall()) == []
