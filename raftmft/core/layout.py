"""The types with which each domain declares its part of the database in its tables.py, by feature level.

The layout of a released level never changes, not even in the white space of its SQL, which SQLite stores.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import KW_ONLY, dataclass
from typing import NamedTuple

CHAIN_MODULUS = (1 << 40) - 87
SPAN_BITS = 12
STAMP_LIMIT = 1 << 62


@dataclass(frozen=True, slots=True)
class Table:
    """A table of the state. The state's digest reads its rows sorted by the columns `order_by`.

    These columns must be its primary key, unless the table has only one row. None excludes a log from the digest.

    The digest reads the tables of all domains sorted by feature level, then by `position`, then by name. Levels 1 to 7
    use positions because their tables are not in alphabetical order. Tables of a new level do not need one.
    """

    name: str
    order_by: str | None
    position: int = 0
    _: KW_ONLY
    is_configuration: bool
    """Whether an export must contain it or report its omission (server/documents/left_out.py). Stored files, work in
    progress and the members' bookkeeping are not configuration.
    """
    is_rehearsed: bool
    """Whether its rows are copied for the rehearsal of a plan (identity/rehearsal.py). They must be if they can decide
    whether a configuration change is rejected. Any other table that grows with files or transfers must not be copied.
    """


class Layout(NamedTuple):
    """The SQL that one domain runs for one feature level, and the tables that this adds.

    The statements run inside the entry that raises the level, so each must be quick however large the state is. A new
    table is, and so is a column with a default, provided that all INSERTs name their columns. A statement must not
    depend on those of another domain at the same level.
    """

    statements: Sequence[str]
    tables: Sequence[Table] = ()


class Logged(NamedTuple):
    """A table in the log of references. `key` is an indexed integer column, by which the scan proceeds.

    `owner`, `position`, `depth` and `condition` are SQL, in which @ is the row. `columns` lists the other columns on
    which the owner, the depth and the condition depend. The position is only a hint, so its changes are not logged.
    """

    table: str
    key: str
    owner: str
    position: str
    columns: str
    condition: str = "@.size > 0"
    depth: str = "@.depth"


def echo_of(numbers: str, ids: str) -> str:
    """Returns SQL that repeats the seven numbers and the ids of a log row as text. SQL has no hash function."""
    return f"printf('%d %d %d %d %d %d %d %s', {numbers}, hex({ids}))"


def log_triggers(source: int, logged: Logged) -> Iterator[str]:
    """Yields the SQL for a table's triggers. `source` is its index in LOGGED (fs/reference_log.py)."""
    values = f"@.{logged.key}, {logged.owner}, @.size, {logged.depth}"
    compared = f"({values}, @.ids, {logged.condition})"
    has_changed = f" AND {compared.replace('@', 'old')} != {compared.replace('@', 'new')}"
    update = f"UPDATE OF {logged.key}, size, ids, {logged.columns}".rstrip(", ")
    for name, event, row, delta, also in (
        ("inserted", "INSERT", "new", 1, ""),
        ("deleted", "DELETE", "old", -1, ""),
        ("gained", update, "new", 1, has_changed),
        ("lost", update, "old", -1, has_changed),
    ):
        chain = (
            f"((SELECT chain FROM reference_log ORDER BY seq DESC LIMIT 1) * 1000003 + "
            f"@.{logged.key} % {CHAIN_MODULUS} * 8191 + {delta} * @.size) % {CHAIN_MODULUS}"
        )
        numbers = f"{delta}, {logged.position}, {source}, {values}"
        yield (
            f"CREATE TRIGGER {logged.table}_reference_{name} AFTER {event} ON {logged.table} "
            f"WHEN {logged.condition}{also} BEGIN INSERT INTO reference_log "
            f"VALUES (NULL, {chain}, {numbers}, @.ids, {echo_of(numbers, '@.ids')}); END"
        ).replace("@", row)


def stamp_triggers(table: str, position: str, columns: str) -> Iterator[str]:
    """Yields the SQL for the triggers of a table in STAMPED (backup/tables.py)."""
    # A sum does not depend on the order in which a statement visits rows. The amount comes from the content, so that a
    # state that was rolled back does not reach the same stamp by other changes. hex(hex()) has only decimal digits.
    update = f"UPDATE OF size, ids, {columns}"
    for event, row in (("INSERT", "new"), ("DELETE", "old"), (update, "old"), (update, "new")):
        yield (
            f"CREATE TRIGGER stamp_{table}_{event.split()[0].lower()}_{row} AFTER {event} ON {table} "
            f"WHEN {row}.size > 0 BEGIN INSERT INTO content_stamps "
            f"VALUES ({position.format(row=row)} >> {SPAN_BITS}, {row}.size + "
            f"CAST(hex(hex(substr({row}.ids, -4))) AS INTEGER)) "
            f"ON CONFLICT (span) DO UPDATE SET stamp = (stamp + excluded.stamp) % {STAMP_LIMIT}; END"
        )


def upgraded_default(option: str, value: str) -> str:
    """Returns the statement that gives an option another default, unless the cluster is just being created."""
    return (
        f"INSERT INTO settings SELECT 'default.{option}', '{value}' WHERE EXISTS (SELECT 1 FROM users) "
        "OR EXISTS (SELECT 1 FROM settings WHERE key IN ('feature_level', 'key'))"
    )
