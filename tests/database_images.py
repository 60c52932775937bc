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
