"""Converts between a database and the bytes of its file. Before 3.36, SQLite is usually built without `serialize`."""

from __future__ import annotations

import sqlite3
import tempfile
from contextlib import closing

CAN_SERIALIZE = sqlite3.sqlite_version_info >= (3, 36) and hasattr(sqlite3.Connection, "serialize")


def image_of(db: sqlite3.Connection) -> bytes:
    """Returns the content of the database."""
    if CAN_SERIALIZE:
        return db.serialize()
    with tempfile.NamedTemporaryFile() as file:
        with closing(sqlite3.connect(file.name)) as copy:
            copy.executescript("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF")
            db.backup(copy)
        return file.read()


def copy_state(path: str, target: str) -> int:
    """Copies a state that may be in use, and returns its index."""
    with closing(sqlite3.connect(path)) as source, closing(sqlite3.connect(target)) as copy:
        copy.execute("PRAGMA synchronous = OFF")
        source.backup(copy)
        return int(copy.execute("SELECT applied FROM clock").fetchone()[0])


def load_image(db: sqlite3.Connection, image: bytes) -> None:
    """Replaces the content of a database in memory."""
    if CAN_SERIALIZE:
        db.deserialize(image)
        return
    with tempfile.NamedTemporaryFile() as file:
        file.write(image)
        file.flush()
        with closing(sqlite3.connect(file.name)) as copy:
            copy.backup(db)
