"""Classifies and describes the errors of SQLite.

The class of an exception does not show its cause: a syntax error, a lock and a full disk are all OperationalError.
Handlers therefore ask this module before they blame the disk, call a file damaged, or ignore an error.

Result codes: https://www.sqlite.org/rescode.html
"""

from __future__ import annotations

import logging
import sqlite3
from enum import Enum, auto

from raftmft.errors import RaftmftError

log = logging.getLogger(__name__)


class Cause(Enum):
    """Why SQLite has failed."""

    STATEMENT = auto()
    """The SQL is wrong, or this library does not support it. That says nothing about the file or its disk."""
    CONSTRAINT = auto()
    """A statement conflicts with stored rows. In a file of derived data, those rows may be wrong."""
    DAMAGE = auto()
    ACCESS = auto()
    """The file cannot be opened, read or written."""
    FULL = auto()
    LOCK = auto()
    MEMORY = auto()


class InvalidContent(sqlite3.DatabaseError):
    """SQLite can read the file, but its content cannot be right."""


_CAUSES = {
    **dict.fromkeys((sqlite3.SQLITE_CONSTRAINT, sqlite3.SQLITE_MISMATCH), Cause.CONSTRAINT),
    **dict.fromkeys((sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB), Cause.DAMAGE),
    **dict.fromkeys(
        (
            sqlite3.SQLITE_IOERR,
            sqlite3.SQLITE_CANTOPEN,
            sqlite3.SQLITE_READONLY,
            sqlite3.SQLITE_PERM,
            sqlite3.SQLITE_NOLFS,
        ),
        Cause.ACCESS,
    ),
    **dict.fromkeys((sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED, sqlite3.SQLITE_PROTOCOL), Cause.LOCK),
    sqlite3.SQLITE_FULL: Cause.FULL,
    sqlite3.SQLITE_NOMEM: Cause.MEMORY,
}
_PRIMARY_CODE_MASK = 0xFF
_DAMAGE_TEXTS = ("Could not decode", "unsupported file format", "malformed JSON")
"""The signs of damage that have no result code of their own."""
_DISK_ADVICE = "check the disk, its free space and the permissions"


def cause_of(error: BaseException) -> Cause | None:
    """Returns the cause of an error of SQLite, and None for any other exception."""
    if not isinstance(error, sqlite3.Error):
        return None
    if isinstance(error, InvalidContent) or str(error).startswith(_DAMAGE_TEXTS):
        return Cause.DAMAGE
    return _CAUSES.get(getattr(error, "sqlite_errorcode", 0) & _PRIMARY_CODE_MASK, Cause.STATEMENT)


def is_sql_error(error: BaseException) -> bool:
    """Returns whether a statement is at fault, rather than the file or the host."""
    return cause_of(error) in (Cause.STATEMENT, Cause.CONSTRAINT)


def is_same_on_all_members(error: sqlite3.DatabaseError) -> bool:
    """Returns whether `apply` may record the error as an outcome. This choice is part of the replicated format.

    A statement that does not compile is excluded, because another member's library may execute it.
    """
    return isinstance(
        error, sqlite3.IntegrityError | sqlite3.DataError | sqlite3.ProgrammingError | sqlite3.NotSupportedError
    )


def describe(error: sqlite3.Error, subject: str, *, if_disk: str = _DISK_ADVICE, if_damaged: str = "try again") -> str:
    """Returns one line with the cause and the next step. `subject` names the database."""
    match cause_of(error):
        case Cause.DAMAGE:
            return f"{subject} is damaged ({error}); {if_damaged}"
        case Cause.ACCESS | Cause.FULL:
            return f"{subject} cannot be used ({error}); {if_disk}"
        case Cause.LOCK:
            return f"{subject} is locked ({error}); stop any other program that uses it, and try again"
        case Cause.MEMORY:
            return f"there is not enough memory to use {subject}; free some memory, and try again"
    return f"SQL error in {subject} with SQLite {sqlite3.sqlite_version} ({error}); this is a bug, please report it"


def failure(error: sqlite3.Error, subject: str, damage: type[RaftmftError], if_damaged: str) -> RaftmftError:
    """Returns the exception to raise instead. It has the class `damage` only if the file is really damaged."""
    kind = damage if cause_of(error) is Cause.DAMAGE else RaftmftError
    return kind(describe(error, subject, if_damaged=if_damaged))


def read_failure(error: sqlite3.Error, subject: str) -> RaftmftError:
    """Returns the exception for a failed read of a running node's state, which a snapshot may be replacing."""
    return RaftmftError(
        describe(error, subject) if is_sql_error(error) else f"{subject} cannot be read now ({error}); try again"
    )


def log_sql_error(error: BaseException, subject: str) -> None:
    """Logs the error with its traceback if a statement is at fault."""
    if isinstance(error, sqlite3.Error) and is_sql_error(error):
        log.error("%s", describe(error, subject), exc_info=error)
