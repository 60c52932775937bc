"""Opens, copies, discards and digests the SQLite file of the replicated state. Each domain declares its own tables.

The file is changed only by `Machine.apply_batch`, one transaction a batch. It is a cache of the Raft journal: it is
written with synchronous=OFF and made again from the journal after an unclean stop, so no commit waits for a disk.
journal_mode is WAL and not memory: a process killed in the middle of a commit leaves a whole database, and a second
connection can pin a snapshot (for copies, digests and long queries in a thread) while batches go on being applied.
"""

from __future__ import annotations

import hashlib
import os
import sqlite3
from contextlib import closing

from raftmft.core import features
from raftmft.core.features import FIRST, LEVEL, Features
from raftmft.errors import CorruptFile, ProgramTooOld

APPLICATION_ID = 0x724D4654  # "rMFT" in the SQLite header
FORMAT_VERSION = 7
MAX_FREE_PAGES = 1024
"""With more, and most of the file unused, a copy leaves them out."""


def open_state(path: str, known: Features | None = None) -> sqlite3.Connection:
    """The state's one writing connection, made with its tables if the file is new.

    Raises CorruptFile (naming the file) if it is another program's, of an unknown format, or no database at all;
    ProgramTooOld if it is at a feature level above those `known` (by default, to this program).
    """
    db = sqlite3.connect(path, isolation_level=None, check_same_thread=False, cached_statements=512)
    try:
        application, version, tables = _identify(db)
        if not tables and application == 0 and version == 0:
            _create(db)
        else:
            _check(path, application, version)
            _check_level(path, db, known or features.CURRENT)
        db.execute("PRAGMA journal_mode=WAL")
        db.execute("PRAGMA synchronous=OFF")
        db.execute("PRAGMA temp_store=MEMORY")  # the statement journal of a savepoint never becomes a file
        db.execute("PRAGMA cache_size=-32768")
    except sqlite3.DatabaseError as error:
        db.close()
        if isinstance(error, sqlite3.OperationalError):
            raise
        raise CorruptFile(f"{path} is no state database ({error}); discard it to rebuild it from the journal") from None
    except BaseException:
        db.close()
        raise
    return db


def open_reader(path: str) -> sqlite3.Connection:
    """A read-only connection for long queries in another thread; it pins a snapshot from its BEGIN and first SELECT.

    The caller closes it. Raises CorruptFile as `open_state` does, sqlite3.OperationalError if there is no file.
    """
    db = sqlite3.connect(f"file:{_uri_path(path)}?mode=ro", uri=True, isolation_level=None, check_same_thread=False)
    try:
        application, version, _ = _identify(db)
        _check(path, application, version)
    except BaseException:
        db.close()
        raise
    return db


def copy(path: str, target: str) -> int:
    """Copies the state at `path` as of one moment into a new file at `target`; the Raft index that it is of.

    For a thread: the moment is pinned by a read transaction, and the writing connection goes on meanwhile. `target` is
    not synced. Raises as `open_reader` does, and OSError: `target` cannot be written.
    """
    reader = open_reader(path)
    try:
        free, pages = (reader.execute(f"PRAGMA {name}").fetchone()[0] for name in ("freelist_count", "page_count"))
        if free > max(MAX_FREE_PAGES, pages // 2):
            return _copy_used(reader, target)
        reader.execute("BEGIN")
        (applied,) = reader.execute("SELECT applied FROM clock").fetchone()
        discard(target)
        made = sqlite3.connect(target, isolation_level=None)
        try:
            made.execute("PRAGMA journal_mode=OFF")
            made.execute("PRAGMA synchronous=OFF")
            reader.backup(made)
        except sqlite3.OperationalError as error:
            raise OSError(f"the state cannot be copied to {target}: {error}") from error
        finally:
            made.close()
    finally:
        reader.close()
    return int(applied)


def _copy_used(reader: sqlite3.Connection, target: str) -> int:
    """Row by row: slower for each, but without the room that a long audit log left when it was packed."""
    discard(target)
    try:
        reader.execute("VACUUM INTO ?", (os.path.abspath(target),))
        with closing(open_reader(target)) as made:
            return int(made.execute("SELECT applied FROM clock").fetchone()[0])
    except sqlite3.OperationalError as error:
        raise OSError(f"the state cannot be copied to {target}: {error}") from error


def check_format(path: str, known: Features | None = None) -> None:
    """Raises CorruptFile, ProgramTooOld as `open_state` does, without changing the database: no side file is made."""
    still = "" if os.path.exists(path + "-wal") else "&immutable=1"  # a WAL that a reader kept alive must be read, too
    db = sqlite3.connect(f"file:{_uri_path(path)}?mode=ro{still}", uri=True)
    try:
        application, version, tables = _identify(db)
        if tables or application or version:
            _check(path, application, version)
            _check_level(path, db, known or features.CURRENT)
    except sqlite3.DatabaseError as error:
        raise CorruptFile(f"{path} is no state database ({error}); discard it to rebuild it from the journal") from None
    finally:
        db.close()


def close_synced(db: sqlite3.Connection, path: str) -> None:
    """Closes the writing connection; when this returns, everything committed is on disk, also if power fails next.

    Until now nothing was ever synced. Raises OSError if a sync fails: then the file must not be trusted.
    """
    db.close()  # moves the WAL into the file and removes it, unless a reader is still there
    for name in (path, path + "-wal"):
        if os.path.exists(name):
            _fsync(name)
    _fsync(os.path.dirname(os.path.abspath(path)))


def discard(path: str) -> None:
    """Removes the database and its side files; no error if there are none. The journal makes them again."""
    for suffix in ("", "-wal", "-shm", "-journal"):
        try:
            os.remove(path + suffix)
        except FileNotFoundError:
            continue


def digest(db: sqlite3.Connection, known: Features | None = None) -> str:
    """SHA-256 (hex) over every row of every table in key order; the audit log stands in by the head of its chain.

    Equal on all members at equal applied index. Takes about a second for a million rows: on a busy node run it in a
    thread, in a read transaction of `open_reader`.
    """
    sha = hashlib.sha256()
    tables = (known or features.CURRENT).tables(_level(db))
    for table, order in tables.items():
        sha.update(b"%s\n" % table.encode())
        for row in db.execute(f"SELECT * FROM {table} ORDER BY {order}"):
            # ascii(), since repr() depends on the Unicode tables of the Python at hand.
            sha.update(ascii(row).encode())
    return sha.hexdigest()


def _identify(db: sqlite3.Connection) -> tuple[int, int, int]:
    (application,) = db.execute("PRAGMA application_id").fetchone()
    (version,) = db.execute("PRAGMA user_version").fetchone()
    (tables,) = db.execute("SELECT count(*) FROM sqlite_master").fetchone()
    return application, version, tables


def _check(path: str, application: int, version: int) -> None:
    if application != APPLICATION_ID:
        raise CorruptFile(f"{path} is not a raftmft state (application id {application:#x}); move it away")
    if version != FORMAT_VERSION:
        raise CorruptFile(f"{path} has state format {version}, this program reads format {FORMAT_VERSION}: "
                          f"run the version that wrote it, or discard the file to rebuild it from the journal")


def _level(db: sqlite3.Connection) -> int:
    row = db.execute("SELECT value FROM settings WHERE key = ?", (LEVEL,)).fetchone()
    return FIRST if row is None else int(row[0])


def _check_level(path: str, db: sqlite3.Connection, known: Features) -> None:
    level = _level(db)
    if level > known.newest:
        raise ProgramTooOld(f"{path}: {features.too_old(level, known.newest)}")


def _create(db: sqlite3.Connection) -> None:
    db.execute("BEGIN IMMEDIATE")  # all or nothing, the format numbers included
    for statement in features.INITIAL.changes:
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
