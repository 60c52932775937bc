"""Search blocks, which answer every combination of filters without a B-tree for each.

A block describes the transfers whose keys are in one range of BLOCK_RECORDS. It has their names as the lines of one
text, sorted into *sections* by class (kind and result), folder and user. A search picks the sections that match these
filters, and scans only their part of the text, at the speed of `str.find`. The cost is therefore about the same whether
the values are rare, absent, or common but never together. A second block of the same range has the paths.

For the filters of deliveries, two further blocks have a transfer once for each of its *tags*: a rule, a connection, and
whether it is undelivered. There, the number of the tag takes the place of the folder, which is part of the tag.

A block is stored again after each batch that has changed one of its transfers. The block at the end of the log is not
stored, but built for each search.
"""

from __future__ import annotations

import re
import sqlite3
import struct
from array import array
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import compress, count, product
from typing import TYPE_CHECKING, NamedTuple
from zlib import crc32

from raftmft.core.names import is_temporary_user
from raftmft.features.transfers import derived
from raftmft.features.transfers.database import start_of
from raftmft.features.transfers.globs import NAMES, PATHS, NamePattern
from raftmft.features.transfers.indexing.deliveries import decode
from raftmft.features.transfers.indexing.values import FAILING, UNDELIVERED
from raftmft.features.transfers.model import FAILED, KINDS, RESULTS, TransferQuery, folder_of

if TYPE_CHECKING:  # the indexing process must not load the state machine
    from raftmft.features.transfers.accounts import UserScope

BLOCK_RECORDS = 4096
MANY_USERS = 32
"""For more users, one scan of a block's whole text is faster than a scan of each of their sections."""
_CLASSES = {one: number for number, one in enumerate(product((False, True), KINDS, RESULTS, (False, True)))}
"""The number of each (whether the user is temporary, kind, result, whether the delivery has failed)."""
_KEY = struct.Struct("=Q")
_USER_BITS = 32
_FOLDER_BITS = 24
_CLASS_SHIFT = _USER_BITS + _FOLDER_BITS
_USER_OFFSET = _KEY.pack(1).index(1) // 4 * 4
_TAGGED = 2
"""Is added to the field for the blocks of deliveries."""
_REMOTE = 1 << 15
"""Marks the row of a line that has a remote name."""
_Entry = tuple[int, int, str, str | None, str | None, str | None]
"""The section key, row, path, alias, label and remote paths of a transfer."""
_Ranges = list[tuple[int, int]]


class Block(NamedTuple):
    """`keys` has the key of each section, in order. `starts` has two numbers for each section and for the end: the
    position of the newline before its first line, and the number of that line. `rows` has the transfer of each line,
    relative to the block. `tags` has the sorted tags, each after a newline.
    """

    keys: bytes
    tags: str
    starts: bytes
    rows: bytes
    text: str


class Candidate(NamedTuple):
    """A transfer that may match, by itself with `is_direct`, or else by remote names or `steps` (derived.py)."""

    no: int
    is_direct: bool
    steps: list[int]


def update(db: sqlite3.Connection, before: int, records: int, changed: Iterable[int]) -> None:
    """Stores the complete blocks that are new or have a changed transfer, after a batch from `before` to `records`."""
    first = start_of(db).records // BLOCK_RECORDS
    complete = (records + 1) // BLOCK_RECORDS
    for number in sorted({*range((before + 1) // BLOCK_RECORDS, complete), *(no // BLOCK_RECORDS for no in changed)}):
        if first <= number < complete:
            for base in (0, _TAGGED):
                entries, tags = _entries(db, number, base)
                for field in (NAMES, PATHS):
                    block = _build(entries, tags, field)
                    db.execute("REPLACE INTO blocks VALUES (?,?,?,?,?,?,?)", (base + field, number, *block))


class BlockSearch:
    """Finds the candidates for a query.

    Users and folders are compared by their hashes, so the caller must check them. A temporary user's transfers are
    found only by a filter for that user.
    """

    def __init__(self, query: TransferQuery, scope: UserScope | None = None) -> None:
        self._classes = [
            number
            for (is_test, kind, result, is_failing), number in _CLASSES.items()
            if is_test == is_temporary_user(query.user or "")
            and query.kind in (None, kind)
            and query.result in (None, result)
            and (not query.failed or result == FAILED or is_failing)
        ]
        self._scope = scope
        self._has_all_users = scope is None and query.user is None
        self._users: dict[int, list[str]] = {}
        for name in scope.names if scope else [query.user or ""]:
            self._users.setdefault(_user_hash(name), []).append(name)
        self._finds_derived = not (scope and scope.is_limited)  # those files may be in the homes of other users
        self._query = query
        self._base = _TAGGED if query.undelivered or (query.rule, query.connection) != (None, None) else 0
        pattern = query.name or ""
        self._glob = NamePattern(pattern) if pattern.strip("*") else None
        self._field = self._glob.field if self._glob else NAMES

    def candidates(self, db: sqlite3.Connection, low: int, high: int) -> Iterator[Candidate]:
        """Yields the transfers that may match, with low <= key < high, newest first."""
        for number in range((high - 1) // BLOCK_RECORDS, low // BLOCK_RECORDS - 1, -1):
            row = db.execute(
                "SELECT rowid, keys, tags FROM blocks WHERE field = ? AND block = ?", (self._base + self._field, number)
            ).fetchone()
            block = None if row else _build(*_entries(db, number, self._base), self._field)
            keys, tags = block[:2] if block else row[1:]
            first = number * BLOCK_RECORDS
            # A derived file may be in the folder although its transfer is not.
            slots = self._slots(tags, None if self._glob else self._query.folder)
            if slots == []:
                continue
            if self._glob and not self._finds_derived and len(self._users) > MANY_USERS and row:
                (text,) = db.execute("SELECT text FROM blocks WHERE rowid = ?", row[:1]).fetchone()
                if next(iter(self._glob.line_numbers(text, 0, len(text) - 1)), None) is None:
                    continue
            own = None if self._has_all_users else self._of_users(db, keys, first)
            sections = anywhere = self._sections(keys, own, slots)
            if self._glob and self._query.folder is not None:
                sections = self._sections(keys, own, self._slots(tags, self._query.folder))
            steps = derived.find(db, number, self._glob) if self._glob and anywhere and self._finds_derived else {}
            if not sections and not steps:
                continue
            block = block or Block(
                keys,
                tags,
                *db.execute(
                    f"SELECT starts, rows, {'text' if self._glob else 'NULL'} FROM blocks WHERE rowid = ?", row[:1]
                ).fetchone(),
            )
            rows = self._rows(block, sections, self._glob)
            found = {first + one % _REMOTE for one in rows if one < _REMOTE or self._finds_derived}
            if steps:
                found |= steps.keys() & {first + one for one in self._rows(block, anywhere, None)}
            yield from (
                Candidate(no, no - first in rows, steps.get(no, []))
                for no in sorted(found, reverse=True)
                if low <= no < high
            )

    def _slots(self, tags: str, folder: str | None) -> _Ranges | None:
        """Returns the ranges of the wanted folder hashes or tag numbers, or None if all are wanted."""
        if not self._base:
            return None if folder is None else [(_folder_hash(folder), _folder_hash(folder) + 1)]
        query = self._query
        pattern, literal = _tag_pattern(query.undelivered, query.connection, query.rule, folder)
        if (at := tags.find(literal)) < 0:
            return []
        end = tags.find("\n", tags.rfind(literal) + 1)
        ranges = []
        while at >= 0 and (run := pattern.search(tags, tags.rfind("\n", 0, at + 1), len(tags) if end < 0 else end)):
            number = tags.count("\n", 0, run.start())
            ranges.append((number, number + run[0].count("\n")))
            at = tags.find(literal, run.end())  # this skips ahead much faster than the pattern does
        return ranges

    def _of_users(self, db: sqlite3.Connection, packed: bytes, first: int) -> list[int]:
        """Returns the sections of the wanted users in the block that begins at the key `first`."""
        hashes = memoryview(packed).cast("I")[_USER_OFFSET // 4 :: 2]
        if len(self._users) == 1:
            wanted = struct.pack("=I", *self._users)
            own = []
            at = -1
            while (at := packed.find(wanted, at + 1)) >= 0:
                own += [at // _KEY.size] * (at % _KEY.size == _USER_OFFSET)
        else:
            own = [
                section
                for low, high in self._sections(packed, None, None)
                for section in compress(count(low), map(self._users.__contains__, hashes[low:high]))
            ]
        if self._scope is None or not own:
            return own
        indexes = db.execute(
            "SELECT coalesce((SELECT idx FROM transfers WHERE no >= ? ORDER BY no LIMIT 1), 0), "
            "coalesce((SELECT idx FROM transfers WHERE no < ? ORDER BY no DESC LIMIT 1), 0)",
            (first, first + BLOCK_RECORDS),
        ).fetchone()
        return [
            section for section in own if any(self._scope.has(name, *indexes) for name in self._users[hashes[section]])
        ]

    def _sections(self, packed: bytes, own: list[int] | None, slots: _Ranges | None) -> _Ranges:
        """Returns the ranges of the matching sections among `own`, or among all."""
        keys = memoryview(packed).cast("Q")
        ranges = []
        slots = [(0, 1 << _FOLDER_BITS)] if slots is None else slots
        if own is None:
            at = 0
            while at < len(keys):  # a block has only a few of the classes
                number = keys[at] >> _CLASS_SHIFT
                base = number << _CLASS_SHIFT
                for low, high in slots if number in self._classes else ():
                    first = bisect_left(keys, base + (low << _USER_BITS), at)
                    ranges.append((first, bisect_left(keys, base + (high << _USER_BITS), first)))
                at = bisect_left(keys, base + (1 << _CLASS_SHIFT), at)
            return [(first, end) for first, end in ranges if first < end]
        for section in own:
            number, slot = divmod(keys[section] >> _USER_BITS, 1 << _FOLDER_BITS)
            if number in self._classes and any(low <= slot < high for low, high in slots):
                ranges.append((section, section + 1))
        return ranges

    def _rows(self, block: Block, sections: _Ranges, glob: NamePattern | None) -> set[int]:
        starts = memoryview(block.starts).cast("I")
        rows = memoryview(block.rows).cast("H")
        found: set[int] = set()
        for first, end in sections:
            start = starts[2 * first]
            line = starts[2 * first + 1]
            if glob is None:
                found.update(rows[line : starts[2 * end + 1]])
            else:
                found.update(rows[line + one] for one in glob.line_numbers(block.text, start, starts[2 * end]))
        return found


def _key(number: int, slot: int, user: int) -> int:
    return (number << _FOLDER_BITS | slot) << _USER_BITS | user


def _user_hash(user: str) -> int:
    return crc32(user.encode("utf-8", "replace"))


def _folder_hash(folder: str | None) -> int:
    return 0 if folder is None else _user_hash(folder) >> (32 - _FOLDER_BITS) | 1


@lru_cache(maxsize=4096)
def _section_key(kind: str, result: str, is_failing: bool, folder: str | None, user: str) -> int:
    return _key(_CLASSES[is_temporary_user(user), kind, result, is_failing], _folder_hash(folder), _user_hash(user))


def _tags(deliveries: str, folder: str | None) -> Iterator[str]:
    """Yields the tags of a transfer. One without a connection stands for the rule's other actions."""
    for one in decode(deliveries):
        for connection in one.connections:
            yield f"\n{int(connection in one.pending)}:{connection}:{one.rule}:{folder or ''}:"
        is_undelivered = one.state in UNDELIVERED
        if not one.connections or (is_undelivered and not one.pending):
            yield f"\n{int(is_undelivered)}::{one.rule}:{folder or ''}:"


@lru_cache(maxsize=16)
def _tag_pattern(is_undelivered: bool, *names: str | None) -> tuple[re.Pattern[str], str]:
    """Returns a pattern for consecutive tags with a connection, rule and folder, and a text that each contains."""
    parts = ["1" if is_undelivered else ".", *("[^:]*" if name is None else re.escape(name) for name in names)]
    literal = next((f":{name}:" for name in names if name is not None), "\n1")
    return re.compile(f"(?:\n{':'.join(parts)}:)+"), literal


def _entries(db: sqlite3.Connection, number: int, base: int) -> tuple[list[_Entry], str]:
    """Returns the sorted entries of a block, and its tags."""
    first = number * BLOCK_RECORDS
    rows = db.execute(
        "SELECT no, kind, result, delivery, user, deliveries, path, alias, label, remote FROM transfers WHERE "
        "no >= ? AND no < ? AND merged IS NULL AND (NOT ? OR deliveries IS NOT NULL AND result != 'failed')",
        (first, first + BLOCK_RECORDS, base),
    )
    entries: list[_Entry] = []
    tagged: dict[str, list[_Entry]] = defaultdict(list)
    for no, kind, result, delivery, user, deliveries, path, alias, label, remote in rows:
        folder = label and folder_of(label)
        key = _section_key(kind, result, delivery in FAILING, None if base else folder, user)
        entry = (key, no - first, path, alias, label, remote)
        if not base:
            entries.append(entry)
        for tag in _tags(deliveries, folder) if base else ():
            tagged[tag].append(entry)
    tags = sorted(tagged)
    for slot, tag in enumerate(tags):
        entries += [(entry[0] + _key(0, slot, 0), *entry[1:]) for entry in tagged[tag]]
    return sorted(entries), "".join(tags)


def _build(entries: list[_Entry], tags: str, field: int) -> Block:
    keys = array("Q")
    starts = array("I")
    rows = array("H")
    lines = [""]
    position = 0
    last_key = -1
    for key, row, path, alias, label, remote in entries:
        if key != last_key:
            keys.append(last_key := key)
            starts.extend((position, len(rows)))
        texts = [(text, row) for text in (path, alias, label if field == PATHS else None) if text is not None]
        if remote:
            texts += [(text, row | _REMOTE) for text in remote.splitlines()]
        first = len(lines)
        for text, marked_row in texts:
            line = (text if field == PATHS else text[text.rfind("/") + 1 :]).lower().replace("\n", " ")
            if marked_row == row or line not in lines[first:]:  # most files are pushed under their own name
                lines.append(line)
                rows.append(marked_row)
                position += len(line) + 1
    starts.extend((position, len(rows)))
    return Block(keys.tobytes(), tags, starts.tobytes(), rows.tobytes(), "\n".join(lines) + "\n")
