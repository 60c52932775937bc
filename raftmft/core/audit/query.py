"""Filters for audit records, in the forms needed for the database table, for packs and for their Bloom filters."""

from __future__ import annotations

import json
import re
from bisect import bisect_left, bisect_right
from dataclasses import replace
from typing import Any, NamedTuple

from raftmft.immutable import immutable

END = 1 << 62
_SEARCHED = ("path", "target", "address", "digest")

Record = dict[str, Any]


class NamePeriod(NamedTuple):
    """The Raft indexes, with since <= index < until, at which a user name in a record means one account."""

    name: str
    since: int = 0
    until: int = END

    def has(self, name: str | None, index: int) -> bool:
        """Returns whether a record with this user and Raft index is in the period."""
        return name == self.name and self.since <= index < self.until


@immutable
class AuditQuery:
    """Selects the records that match all given filters, with after < index < before and since <= time < until.

    `path` matches a record's path or target, and `folder` matches the shared folder of its target. `contains` ignores
    the case of ASCII letters. `periods` selects the records of one account.
    """

    user: str | None = None
    kind: str | None = None
    path: str | None = None
    folder: str | None = None
    contains: str | None = None
    after: int = 0
    before: int = END
    since: int = 0
    until: int = END
    periods: tuple[NamePeriod, ...] = ()

    def sql(self) -> tuple[str, list[Any]]:
        """Returns an SQL condition for the `audit` table, and its parameters."""
        given: dict[str, Any] = {
            "idx > ?": self.after,
            "idx < ?": self.before,
            "time >= ?": self.since,
            "time < ?": self.until,
            "user = ?": self.user,
            "kind = ?": self.kind,
            "? IN (path, target)": self.path,
            "instr(target, ?) = 1": self._prefix,
        }
        if self.contains:
            has_text = " OR ".join(f"{column} LIKE ? ESCAPE '!'" for column in _SEARCHED)
            given[f"({has_text})"] = "%" + re.sub(r"[%_!]", r"!\g<0>", self.contains) + "%"
        used = [clause for clause, value in given.items() if value is not None]
        values = [given[clause] for clause in used for _ in range(clause.count("?"))]
        if self.periods:
            used.append(f"({' OR '.join(['user = ? AND +idx >= ? AND +idx < ?'] * len(self.periods))})")
        return " AND ".join(used), values + [value for period in self.periods for value in period]

    def by_name(self, first: int, last: int) -> list[AuditQuery]:
        """Returns queries with at most one user each, which together match the same records in a range of indexes."""
        names = {one.name for one in self.periods if one.since <= last and first < one.until}
        return [replace(self, user=name) for name in sorted(names)] if self.periods else [self]

    def keys(self) -> list[str]:
        """Returns keys that `keys_of` includes for every matching record."""
        return [key for key in (self.user, self.kind, self.path, self._prefix) if key is not None]

    def sift(self, lines: list[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
        """Returns the (line, hash) pairs that might match, without parsing them as JSON."""
        lines = lines[bisect_right(lines, self.after, key=_index) : bisect_left(lines, self.before, key=_index)]
        for text in map(_as_in_line, self.keys()):
            lines = [one for one in lines if text in one[0]]
        if self.contains:
            text = _as_in_line(self.contains).lower()
            lines = [one for one in lines if text in one[0].lower()]
        return lines

    def fits(self, record: Record) -> bool:
        """Returns whether the record matches. Equivalent to the condition from `sql`."""
        return (
            self.after < record["index"] < self.before
            and self.since <= record["time"] < self.until
            and self.user in (None, record["user"])
            and self.kind in (None, record["kind"])
            and (not self.periods or any(one.has(record["user"], record["index"]) for one in self.periods))
            and self.path in (None, record["path"], record["target"])
            and (record["target"] or "").startswith(self._prefix or "")
            and (
                not self.contains
                or any(self.contains.encode().lower() in (record[field] or "").encode().lower() for field in _SEARCHED)
            )
        )

    @property
    def _prefix(self) -> str | None:
        return None if self.folder is None else f"/:{self.folder}/"


def keys_of(record: Record) -> list[str]:
    """Returns the keys under which a record is entered in a pack's Bloom filter."""
    folder = re.match("/:[^/]*/", record["target"] or "")
    keys = (record["user"], record["kind"], record["path"], record["target"], folder[0] if folder else None)
    return [key for key in keys if key is not None]


def _index(one: tuple[bytes, bytes]) -> int:
    return int(one[0][1:].partition(b",")[0])


def _as_in_line(text: str) -> bytes:
    return json.dumps(text)[1:-1].encode()
