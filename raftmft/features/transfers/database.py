"""The file of the transfer index, and its tables.

Audit records are numbered from 1 in the order of the log. A transfer's key, `no`, is the number of its first record, so
the order of the keys is also that of Raft indexes and of times. A range of either is found by bisection (`first_at`).

Writes are not synced, so that they never delay the Raft journal. The write-ahead log protects the file if a process is
killed. A power cut can damage it without a trace, which is why the file records the boot of the host that wrote it.
"""

from __future__ import annotations

import os
import sqlite3
from bisect import bisect_left
from contextlib import closing, suppress
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from raftmft.core.audit.log import GENESIS
from raftmft.core.sqlite_errors import Cause, InvalidContent, cause_of, describe
from raftmft.errors import RaftmftError
from raftmft.features.transfers.indexing.indexer import NONSENSE

APPLICATION_ID = int.from_bytes(b"rmTi", "big")
FORMAT = 16
"""Increase this with every change to the tables or to how records are interpreted. The index is then rebuilt."""
BUSY_LIMIT_S = 10.0
FAILURES = (sqlite3.Error, RaftmftError, OSError, *NONSENSE)
"""What indexing can raise."""
_SUFFIXES = ("", "-wal", "-shm")
_TABLES = (
    # `count` records are indexed. The last has the Raft index `idx` and the hash `head`. `state` is the indexer's.
    "CREATE TABLE position (count INTEGER, idx INTEGER, head BLOB, state TEXT, boot TEXT)",
    "CREATE TABLE start (count INTEGER, idx INTEGER, time INTEGER)",
    # pruning.py. `number` is the table that is being pruned, or NULL between passes.
    "CREATE TABLE pruning (count INTEGER, idx INTEGER, key INTEGER, number INTEGER, cursor TEXT)",
    # The packs that could not be read, and whose records are missing.
    "CREATE TABLE gaps (start INTEGER PRIMARY KEY, first INTEGER, last INTEGER, records INTEGER)",
    # The Raft indexes of the records that could not be interpreted.
    "CREATE TABLE skipped (idx INTEGER PRIMARY KEY)",
    # `label` is the location in a shared folder, or NULL in the home. `alias` is another path under which a search
    # finds the row. `origin` is the location of the upload before it got its final name. `upload` is the upload that a
    # download has read, or 0. A row with `merged` has turned out to be part of that other transfer, and is not listed.
    # The record with the result has the Raft index `last_idx`, or else `idx`, and its hash begins with `hash`.
    # A download's record is that of its end. Its open was `took_records` records and `took_ms` milliseconds earlier.
    # The events of an upload that `is_tracked` are recorded from their creation. `remote` has its first remote paths.
    """CREATE TABLE transfers (
        no INTEGER PRIMARY KEY, idx INTEGER, ordinal INTEGER, time INTEGER, kind TEXT, user TEXT, path TEXT,
        label TEXT, session INTEGER, size INTEGER, digest BLOB, result TEXT, hash BLOB, upload INTEGER, alias TEXT,
        reason TEXT, detail TEXT, times INTEGER, delivery TEXT DEFAULT '', origin TEXT, last_idx INTEGER,
        merged INTEGER, took_records INTEGER, took_ms INTEGER, is_visit INTEGER, is_tracked INTEGER, deliveries TEXT,
        remote TEXT)""",
    "CREATE INDEX visits ON transfers (no, session) WHERE is_visit",
    "CREATE INDEX downloads ON transfers (upload, idx) WHERE upload IS NOT NULL",
    # `protocol` is NULL for SFTP. `link` is the share link whose visitor had the session. `used_idx` is the Raft index
    # of the last transfer or step that refers to the row. `email` and `name` are the visitor's.
    """CREATE TABLE sessions (
        id INTEGER PRIMARY KEY, address TEXT, member TEXT, client TEXT, protocol TEXT, link INTEGER,
        used_idx INTEGER, email TEXT, name TEXT)""",
    # The files that were sent in a ZIP archive whose end is not recorded: it is in progress, or its node has failed.
    """CREATE TABLE archived (
        session INTEGER, path TEXT, idx INTEGER, user TEXT, location TEXT, upload INTEGER,
        PRIMARY KEY (session, path)) WITHOUT ROWID""",
    # features/transfers/indexing/links.py
    "CREATE TABLE shares (location TEXT, idx INTEGER, link INTEGER, PRIMARY KEY (location, idx)) WITHOUT ROWID",
    """CREATE TABLE link_steps (
        link INTEGER, no INTEGER, what TEXT, idx INTEGER, time INTEGER, user TEXT, session INTEGER, location TEXT,
        detail TEXT, PRIMARY KEY (link, no)) WITHOUT ROWID""",
    # What happened to the file of the transfer `owner`. features/transfers/indexing/steps.py explains `what`.
    """CREATE TABLE steps (
        owner INTEGER, no INTEGER, what TEXT, idx INTEGER, time INTEGER, user TEXT, session INTEGER, location TEXT,
        source TEXT, detail TEXT, event INTEGER, other INTEGER, size INTEGER, digest BLOB,
        PRIMARY KEY (owner, no, what)) WITHOUT ROWID""",
    # features/transfers/indexing/places.py
    "CREATE TABLE directories (parent INTEGER, name TEXT, id INTEGER, PRIMARY KEY (parent, name)) WITHOUT ROWID",
    """CREATE TABLE places (
        directory INTEGER, name TEXT, idx INTEGER, upload INTEGER, mark INTEGER, is_gone INTEGER,
        PRIMARY KEY (directory, name, idx)) WITHOUT ROWID""",
    """CREATE TABLE moves (
        source TEXT, no INTEGER, idx INTEGER, time INTEGER, user TEXT, session INTEGER, target TEXT, is_of_user INTEGER,
        PRIMARY KEY (source, idx)) WITHOUT ROWID""",
    # The last creation of each user, if the state does not know it (accounts.py).
    "CREATE TABLE additions (user TEXT PRIMARY KEY, idx INTEGER) WITHOUT ROWID",
    # features/transfers/indexing/sessions.py
    "CREATE TABLE live (session INTEGER PRIMARY KEY, ended INTEGER, state TEXT)",
    "CREATE TABLE mounts (user TEXT PRIMARY KEY, mounts TEXT) WITHOUT ROWID",
    # features/transfers/indexing/uploads.py
    """CREATE TABLE pending (
        no INTEGER PRIMARY KEY, user TEXT, session INTEGER, path TEXT, location TEXT, mark INTEGER)""",
    "CREATE INDEX pending_by_user ON pending (user, mark)",
    "CREATE TABLE partials (user TEXT, path TEXT, no INTEGER, PRIMARY KEY (user, path)) WITHOUT ROWID",
    # features/transfers/indexing/actions.py. `reports` has the transfer that each record of a failure is about.
    "CREATE TABLE reports (idx INTEGER, location TEXT, no INTEGER, PRIMARY KEY (idx, location)) WITHOUT ROWID",
    # `remaining` has the connection of each push that is still due, and `reached` those of the finished ones. A row
    # without a `rule` is that of a failure action or of a whole batch, and is no delivery.
    """CREATE TABLE events (
        id INTEGER PRIMARY KEY, owner INTEGER, transfer INTEGER, rule TEXT DEFAULT '', location TEXT,
        state TEXT DEFAULT 'waiting', reason TEXT DEFAULT '', remaining TEXT DEFAULT '', reached TEXT DEFAULT '',
        closed_idx INTEGER)""",
    "CREATE INDEX events_by_transfer ON events (transfer)",
    # The successful pushes. `no` is the number of the `action` record, `location` that of the file that was sent, and
    # `path` its remote path. An archive of a batch has a row for each transfer. `connection` is "" if the action names
    # its own server, and `transfer` is 0 if the file was not uploaded.
    """CREATE TABLE pushes (
        transfer INTEGER, no INTEGER, idx INTEGER, time INTEGER, rule TEXT, event INTEGER, connection TEXT,
        location TEXT, path TEXT, PRIMARY KEY (transfer, no)) WITHOUT ROWID""",
    "CREATE INDEX pushes_by_connection ON pushes (connection, time)",
    # features/transfers/indexing/batches.py
    """CREATE TABLE closings (
        event INTEGER PRIMARY KEY, location TEXT, files INTEGER, idx INTEGER, time INTEGER)""",
    "CREATE TABLE removed_connections (name TEXT PRIMARY KEY, idx INTEGER) WITHOUT ROWID",
    # features/transfers/indexing/misses.py
    """CREATE TABLE misses (
        id INTEGER PRIMARY KEY, idx INTEGER, user TEXT, deadline_ms INTEGER, file TEXT, names TEXT, state TEXT,
        resolved_ms INTEGER)""",
    "CREATE INDEX misses_by_deadline ON misses (deadline_ms)",
    # blocks.py, derived.py and terms.py
    """CREATE TABLE blocks (
        field INTEGER, block INTEGER, keys BLOB, tags TEXT, starts BLOB, rows BLOB, text TEXT,
        UNIQUE (field, block))""",
    "CREATE TABLE derived (id INTEGER PRIMARY KEY, steps BLOB, text TEXT)",
    "CREATE TABLE terms (segment INTEGER PRIMARY KEY, crc INTEGER, text BLOB)",
    # sums.py
    """CREATE TABLE sums (
        span INTEGER, user TEXT, uploads INTEGER, upload_bytes INTEGER, downloads INTEGER, download_bytes INTEGER,
        failed INTEGER, undelivered INTEGER, PRIMARY KEY (span, user)) WITHOUT ROWID""",
)


class Unusable(InvalidContent):
    """The file has another format, or was derived from another audit log. It must be rebuilt."""


class IndexPosition(NamedTuple):
    """The number of indexed records, and the Raft index and hash of the last one."""

    records: int = 0
    raft_index: int = 0
    head: bytes = GENESIS


class Start(NamedTuple):
    """The number of records before those that the index covers, and the Raft index and time of the last of them."""

    records: int = 0
    raft_index: int = 0
    time_ms: int = 0


def is_damage(error: BaseException) -> bool:
    """Returns whether an error shows that the file must be rebuilt, unlike a full disk, a lock or bad SQL."""
    return isinstance(error, NONSENSE) or cause_of(error) in (Cause.DAMAGE, Cause.CONSTRAINT)


def problem_of(error: BaseException) -> str:
    """Returns the text of one of FAILURES."""
    if isinstance(error, sqlite3.Error) and cause_of(error) is Cause.STATEMENT:
        return describe(error, "the transfer index")
    return str(error)


def open_writer(path: Path) -> sqlite3.Connection:
    """Opens the index, and creates it if it is missing. Raises sqlite3.Error or OSError."""
    with suppress(FileExistsError):
        os.close(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600))
    db = sqlite3.connect(path, timeout=BUSY_LIMIT_S, isolation_level=None)
    try:
        db.execute("PRAGMA synchronous = OFF")
        if db.execute("SELECT count(*) FROM sqlite_master").fetchone() == (0,):
            _create(db)
        _check(db)
    except BaseException:
        db.close()
        raise
    return db


def open_reader(path: Path) -> sqlite3.Connection:
    """Opens the index for reading, in one transaction. Raises sqlite3.Error."""
    db = sqlite3.connect(
        f"file:{quote(os.fsencode(path))}?mode=ro", timeout=BUSY_LIMIT_S, uri=True, isolation_level=None
    )
    try:
        db.execute("BEGIN")
        _check(db)
    except BaseException:
        db.close()
        raise
    return db


def discard(path: Path) -> None:
    """Deletes the index. Raises OSError."""
    for suffix in reversed(_SUFFIXES):
        Path(f"{path}{suffix}").unlink(missing_ok=True)


def replace(source: Path, path: Path) -> None:
    """Makes `source` the index at `path`. Neither may have a writer. Raises sqlite3.Error or OSError."""
    with closing(open_writer(source)) as db:
        if db.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()[0]:
            raise OSError(f"{source} is in use")
    discard(path)
    source.rename(path)
    discard(source)


def sync(path: Path) -> None:
    """Makes the index durable, so that a power cut after a clean stop cannot damage it. Raises OSError."""
    for suffix in _SUFFIXES[:2]:
        with suppress(FileNotFoundError), open(f"{path}{suffix}", "rb") as file:
            os.fsync(file.fileno())


def position_of(db: sqlite3.Connection) -> IndexPosition:
    """Returns how far the index has read the audit log."""
    row = db.execute("SELECT count, idx, head FROM position").fetchone()
    if row is None or tuple(map(type, row)) != (int, int, bytes):
        raise Unusable("its position is damaged")
    return IndexPosition(*row)


def start_of(db: sqlite3.Connection) -> Start:
    """Returns where the index begins."""
    row = db.execute("SELECT * FROM start").fetchone()
    if row is None or tuple(map(type, row)) != (int, int, int):
        raise Unusable("its start is damaged")
    return Start(*row)


def first_key(db: sqlite3.Connection) -> int:
    """Returns the lowest key that may be shown. The start can split a Raft index, whose ordinals are then unknown."""
    start = start_of(db)
    return start.records and max(start.records + 1, first_at(db, "idx, ordinal", start.raft_index + 1, 0))


def boot_id() -> str:
    """Returns the id of this host's current boot, or "" if it is unknown."""
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    except OSError:
        return ""


def first_at(db: sqlite3.Connection, columns: str, *values: int) -> int:
    """Returns the lowest key from which on `columns` are at least `values`. They are "time" or "idx, ordinal"."""

    def values_from(no: int) -> tuple[int, ...]:
        return tuple(db.execute(f"SELECT {columns} FROM transfers WHERE no >= ? LIMIT 1", (no,)).fetchone())

    (last,) = db.execute("SELECT max(no) FROM transfers").fetchone()
    return 0 if last is None else bisect_left(range(last + 1), values, key=values_from)


def _create(db: sqlite3.Connection) -> None:
    db.execute("PRAGMA journal_mode = WAL")
    db.execute("BEGIN")
    db.execute(f"PRAGMA application_id = {APPLICATION_ID}")
    db.execute(f"PRAGMA user_version = {FORMAT}")
    for statement in _TABLES:
        db.execute(statement)
    db.execute("INSERT INTO position VALUES (0, 0, ?, '{}', ?)", (GENESIS, boot_id()))
    db.execute("INSERT INTO start VALUES (0, 0, 0)")
    db.execute("INSERT INTO pruning VALUES (0, 0, 0, NULL, 'null')")
    db.execute("COMMIT")


def _check(db: sqlite3.Connection) -> None:
    if db.execute("SELECT * FROM pragma_application_id, pragma_user_version").fetchone() != (APPLICATION_ID, FORMAT):
        raise Unusable("it has another format")
