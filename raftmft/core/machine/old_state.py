"""Raises a saved state of an earlier release to PREVIOUS_RELEASE, so that its readers need to know no lower level.

The migration is the one that a cluster applies (core/members/upgrade.py). It therefore gives options the defaults that
the state will have after a restore. It is not a log entry, however: the index, the time and the audit log stay as they
were saved, and nothing expires. A raised state is only for reading, and no member may start from it.
"""

from __future__ import annotations

import os
import sqlite3
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from raftmft.core import levels
from raftmft.core.machine import database
from raftmft.core.sqlite_errors import failure
from raftmft.core.state import State
from raftmft.errors import CorruptFile


@contextmanager
def raised(path: Path) -> Iterator[Path]:
    """Yields a file that has the state at `path` at PREVIOUS_RELEASE or higher, and never changes `path`.

    For an older state, that is a copy with mode 0600 in the same directory, which is removed when the block ends.
    Raises RaftmftError or OSError.
    """
    if not _is_old(path):
        yield path
        return
    descriptor, name = tempfile.mkstemp(".db", "raised-", path.parent)
    os.close(descriptor)
    try:
        with _described(path), closing(database.open_unchanged(str(path))) as source:
            with closing(sqlite3.connect(name)) as copy:
                copy.executescript("PRAGMA journal_mode=OFF; PRAGMA synchronous=OFF")
                source.backup(copy)
        raise_in_place(Path(name))
        yield Path(name)
    finally:
        database.discard(name)


def raise_in_place(scratch: Path) -> None:
    """Like `raised`, for a file that already is a scratch copy. Raises RaftmftError, and the file is then unusable."""
    if not _is_old(scratch):
        return
    from raftmft.core.machine.domains import Domains  # It is slow to import, and most states do not need it.

    with _described(scratch), closing(database.open_state(str(scratch))) as db:
        db.execute("PRAGMA journal_mode=OFF")  # A WAL would need space for each changed page again.
        db.execute("BEGIN")
        Domains(State(db), levels.CURRENT).upgrade.migrate(levels.PREVIOUS_RELEASE)
        db.execute("COMMIT")  # Without State.save, the audit records of the migration are dropped.


def _is_old(path: Path) -> bool:
    """A file of an unknown format is not old. Its reader refuses it."""
    with _described(path), closing(database.open_unchanged(str(path))) as db:
        return database.has_known_format(db) and database.level_of(db) < levels.PREVIOUS_RELEASE


@contextmanager
def _described(path: Path) -> Iterator[None]:
    try:
        yield
    except sqlite3.Error as error:
        raise failure(error, f"the backup's state in {path.parent}", CorruptFile, "use another backup") from None
