"""The types with which each domain declares its part of the database in its tables.py, by feature level.

The layout of a released level never changes, not even in the white space of its SQL, which SQLite stores.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple


class Table(NamedTuple):
    """A table that is part of the state's digest, which reads its rows sorted by the columns `order_by`.

    These columns must be its primary key, unless the table has only one row.

    The digest reads the tables of all domains sorted by feature level, then by `position`, then by name. Levels 1 to 7
    use positions because their tables are not in alphabetical order. Tables of a new level do not need one.
    """

    name: str
    order_by: str
    position: int = 0


class Layout(NamedTuple):
    """The SQL that one domain runs for one feature level, and the tables that this adds.

    The statements run inside the entry that raises the level, so each must be quick however large the state is. A new
    table is, and so is a column with a default, provided that all INSERTs name their columns. A statement must not
    depend on those of another domain at the same level.
    """

    statements: Sequence[str]
    tables: Sequence[Table] = ()


def upgraded_default(option: str, value: str) -> str:
    """Returns the statement that gives an option another default, unless the cluster is just being created."""
    return (f"INSERT INTO settings SELECT 'default.{option}', '{value}' WHERE EXISTS (SELECT 1 FROM users) "
            "OR EXISTS (SELECT 1 FROM settings WHERE key IN ('feature_level', 'key'))")
