"""Opens, copies, discards and digests the SQLite file of the replicated state. Each domain declares its own tables.

Only `Machine.apply_batch` changes the file, with one transaction per batch. It is written with synchronous=OFF, so no
commit waits for the disk. Checkpoints make it durable (raft/checkpoint.py), and it returns to the last one after an
unclean stop.

The journal mode is WAL rather than MEMORY for two reasons. A process that is killed during a commit leaves an intact
database, and a second connection can pin a consistent view for copies, digests and long queries while further batches
are applied.
"""

from __future__ import annotations

import hashlib
import os
import sqlite3
from contextlib import closing, suppress

from raftmft.core import levels
from raftmft.core.levels import BASELINE, LEVEL, Features
from raftmft.core.sqlite_errors import Cause, cause_of, describe
from raftmft.errors import CorruptFile, ProgramTooOld, RaftmftError

APPLICATION_ID = 0x724D4654  # "rMFT" in the SQLite header
FORMAT_VERSION = 7
CACHE_KIB = 32768
MAX_FREE_PAGES = 1024
"""`copy_if_sparse` omits the free pages if there are more than this and they make up more than half of the file."""


def open_state(path: str, known: Features | None = None) -> sqlite3.Connection:
    """Opens the only writing connection to the state, and creates the tables if the file is new.

    Raises CorruptFile if the file is not a database, belongs to another program or has an unknown format. Raises
    ProgramTooOld if its feature level is above those in `known`, which defaults to this program's levels. Raises
    RaftmftError if SQLite fails for another reason.
    """
    db = sqlite3.connect(path, isolation_level=None, check_same_thread=False, cached_statements=512)
    try:
        application, version, tables = _identify(db)
        if not tables and application == 0 and version == 0:
            _create(db)
        else:
            _check(path, application, version)
            _check_level(path, db, known or levels.CURRENT)
        db.execute("PRAGMA journal_mode=WAL")
        db.execute("PRAGMA synchronous=OFF")
        db.execute("PRAGMA temp_store=MEMORY")  # keeps the statement journals of savepoints off the disk
        db.execute(f"PRAGMA cache_size=-{CACHE_KIB}")
    except sqlite3.DatabaseError as error:
        db.close()
        raise _open_failure(path, error) from None
    except BaseException:
        db.close()
        raise
    return db


def open_reader(path: str, timeout_s: float = 5.0) -> sqlite3.Connection:
    """Opens a read-only connection for long queries in another thread. The caller must close it.

    After BEGIN, its first SELECT pins a consistent view. Raises CorruptFile if the file belongs to another program or
    has an unknown format, and sqlite3.OperationalError if it does not exist. `timeout_s` limits each wait for a lock.
    """
    db = sqlite3.connect(
        f"file:{_uri_path(path)}?mode=ro", timeout=timeout_s, uri=True, isolation_level=None, check_same_thread=False
    )
    try:
        application, version, _ = _identify(db)
        _check(path, application, version)
    except BaseException:
        db.close()
        raise
    return db


def copy_if_sparse(path: str, target: str) -> bool:
    """Copies a state that is not in use without its free pages, such as those of packed audit records.

    Returns False and does nothing if there are few. `target` is not synced. Raises OSError or RaftmftError.
    """
    try:
        with closing(_open_immutable(path)) as db:
            free, pages = (db.execute(f"PRAGMA {name}").fetchone()[0] for name in ("freelist_count", "page_count"))
            if free <= max(MAX_FREE_PAGES, pages // 2):
                return False
            discard(target)
            db.execute("VACUUM INTO ?", (os.path.abspath(target),))
    except sqlite3.OperationalError as error:
        raise _copy_failure(target, error) from error
    return True


def open_unchanged(path: str) -> sqlite3.Connection:
    """Opens a file that is not in use for reading, without checking it or creating side files."""
    immutable = "" if os.path.exists(path + "-wal") else "&immutable=1"  # a leftover WAL must be read too
    return sqlite3.connect(f"file:{_uri_path(path)}?mode=ro{immutable}", uri=True)


def has_known_format(db: sqlite3.Connection) -> bool:
    """Returns whether the database is a state in the format that this program reads."""
    return _identify(db)[:2] == (APPLICATION_ID, FORMAT_VERSION)


def check_format(path: str, known: Features | None = None) -> None:
    """Raises the errors of `open_state`, without changing the file or creating side files."""
    db = open_unchanged(path)
    try:
        application, version, tables = _identify(db)
        if tables or application or version:
            _check(path, application, version)
            _check_level(path, db, known or levels.CURRENT)
    except sqlite3.DatabaseError as error:
        raise _open_failure(path, error) from None
    finally:
        db.close()


def close_synced(db: sqlite3.Connection, path: str) -> None:
    """Closes the writing connection and syncs the files, so that everything committed survives a power failure.

    Raises OSError if a sync fails; the file must then not be trusted.
    """
    db.close()  # checkpoints and removes the WAL, unless a reader is still open
    for name in (path, path + "-wal"):
        if os.path.exists(name):
            _fsync(name)
    _fsync(os.path.dirname(os.path.abspath(path)))


def settle(path: str) -> None:
    """Puts a closed state into WAL mode with an empty WAL, so that the file is complete and opening it changes nothing.

    Raises CorruptFile or RaftmftError.
    """
    try:
        with closing(sqlite3.connect(path, isolation_level=None)) as db:
            db.execute("PRAGMA journal_mode=WAL")
            if db.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()[0]:
                raise RaftmftError(f"{path} is locked; stop any other program that uses it, and try again")
    except sqlite3.DatabaseError as error:
        raise _open_failure(path, error) from None


def index_of(path: str) -> int:
    """Returns the Raft index of a state that is not in use, ignoring any WAL. Raises CorruptFile or RaftmftError."""
    try:
        with closing(_open_immutable(path)) as db:
            return int(db.execute("SELECT applied FROM clock").fetchone()[0])
    except sqlite3.DatabaseError as error:
        raise _open_failure(path, error) from None


def discard(path: str) -> None:
    """Removes the database and its side files, if they exist."""
    with suppress(FileNotFoundError):
        os.remove(path)
    discard_side_files(path)


def discard_side_files(path: str) -> None:
    """Removes the WAL and the other files that SQLite would apply to the database."""
    for suffix in ("-wal", "-shm", "-journal"):
        with suppress(FileNotFoundError):
            os.remove(path + suffix)


def digest(db: sqlite3.Connection, known: Features | None = None) -> str:
    """Returns the hex SHA-256 of all rows of all tables in key order. The audit log is represented by its last hash.

    The result is equal on all members at the same applied index. It takes about one second per million rows, so a busy
    node should compute it in a thread, inside a read transaction on a connection from `open_reader`.
    """
    sha = hashlib.sha256()
    level = level_of(db)
    tables = (known or levels.CURRENT).tables(level)
    for table, order in tables.items():
        sha.update(b"%s\n" % table.encode())
        for row in db.execute(f"SELECT {levels.compared_columns(table, level)} FROM {table} ORDER BY {order}"):
            # Uses ascii() because repr() depends on the Unicode tables of the Python version.
            sha.update(ascii(row).encode())
    return sha.hexdigest()


def _open_immutable(path: str) -> sqlite3.Connection:
    return sqlite3.connect(f"file:{_uri_path(path)}?mode=ro&immutable=1", uri=True)


def _identify(db: sqlite3.Connection) -> tuple[int, int, int]:
    (application,) = db.execute("PRAGMA application_id").fetchone()
    (version,) = db.execute("PRAGMA user_version").fetchone()
    (tables,) = db.execute("SELECT count(*) FROM sqlite_master").fetchone()
    return application, version, tables


def _open_failure(path: str, error: sqlite3.DatabaseError) -> RaftmftError:
    if cause_of(error) is not Cause.DAMAGE:  # callers discard a snapshot for CorruptFile
        return RaftmftError(describe(error, path))
    return CorruptFile(f"{path} is not a valid state database ({error}); delete it to rebuild it from the journal")


def _copy_failure(target: str, error: sqlite3.OperationalError) -> Exception:
    if cause_of(error) in (Cause.ACCESS, Cause.FULL):
        return OSError(f"cannot copy the state database to {target}: {error}")
    return RaftmftError(describe(error, "the state database"))


def _check(path: str, application: int, version: int) -> None:
    if application != APPLICATION_ID:
        raise CorruptFile(
            f"{path} is not a raftmft state database (application id {application:#x}); move it to another directory"
        )
    if version != FORMAT_VERSION:
        raise CorruptFile(
            f"{path} has state format {version}, this program reads format {FORMAT_VERSION}; "
            "run the version that wrote it, or delete the file to rebuild it from the journal"
        )


def level_of(db: sqlite3.Connection) -> int:
    """Returns the feature level of a state."""
    row = db.execute("SELECT value FROM settings WHERE key = ?", (LEVEL,)).fetchone()
    return BASELINE if row is None else int(row[0])


def _check_level(path: str, db: sqlite3.Connection, known: Features) -> None:
    level = level_of(db)
    if level > known.newest:
        raise ProgramTooOld(f"{path}: {levels.too_old(level, known.newest)}")


def _create(db: sqlite3.Connection) -> None:
    db.execute("BEGIN IMMEDIATE")  # creates the tables and sets the format numbers atomically
    for statement in levels.INITIAL.changes:
        db.execute(statement)
    db.execute(f"PRAGMA application_id={APPLICATION_ID}")
    db.execute(f"PRAGMA user_version={FORMAT_VERSION}")
    db.execute("COMMIT")


def _fsync(path: str) -> None:
    fd = os.open(path, os.O_RDONLY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


def _uri_path(path: str) -> str:
    return os.path.abspath(path).replace("%", "%25").replace("?", "%3f").replace("#", "%23")
