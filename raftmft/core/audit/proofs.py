"""Computes the root of the audit log's Merkle tree, proofs for records, and the subtree that becomes the next pack.

Call these functions in a thread, within one read transaction.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Sequence
from itertools import islice
from typing import Any, NamedTuple

from raftmft.core.audit import packs
from raftmft.core.audit.log import FIELDS, AuditLog
from raftmft.core.audit.merkle import Siblings, root_of, salt_of
from raftmft.core.audit.query import Record, keys_of
from raftmft.core.audit.removed import too_old
from raftmft.errors import RaftmftError


class PackDraft(NamedTuple):
    """The bytes of a new pack, and the values that AuditPack needs for it."""

    data: bytes
    records: int
    head: bytes
    root: bytes
    bloom: bytes


def draft(log: AuditLog, most: int) -> PackDraft:
    """Builds the next pack from at most `most` records. The state must contain that many. Raises ChainBroken."""
    records = list(islice(log.unpacked_lines(), packs.fitting(log.packed()[0], most)))
    while (data := packs.encode([line for line, _ in records])) is None:
        del records[len(records) // 2 :]
    keys = {key for line, _ in records for key in keys_of(_record(line))}
    return PackDraft(data, len(records), records[-1][1], root_of(records), packs.bloom_of(keys))


def prove(log: AuditLog, records: int, index: int = -1) -> tuple[bytes, list[dict[str, Any]]]:
    """Returns the root hash of the log's first `records` records, and a proof for each one with the Raft `index`.

    Reads only the packs that contain that index or the end of the range. Raises ChainBroken or PackUnreadable.
    """
    begin = b"[%d," % index
    return _prove(log, records, [index], lambda line, _: line.startswith(begin))


def prove_records(log: AuditLog, wanted: Sequence[Record]) -> tuple[bytes, list[dict[str, Any]]]:
    """Like `prove` for the whole log, but only for these records, and not for others that have the same index."""
    hashes = {bytes.fromhex(record["hash"]) for record in wanted}
    return _prove(log, log.count, [record["index"] for record in wanted], lambda _, chained: chained in hashes)


def _prove(
    log: AuditLog, records: int, indexes: Sequence[int], is_wanted: Callable[[bytes, bytes], bool]
) -> tuple[bytes, list[dict[str, Any]]]:
    tree = log.removed.tree()
    if records < tree.leaves:
        raise RaftmftError(too_old(log.removed, records))
    found: list[tuple[bytes, bytes, Siblings]] = []

    def add(lines: Iterable[tuple[bytes, bytes]]) -> None:
        for line, chained in islice(lines, records - tree.leaves):
            if is_wanted(line, chained):
                found.append((line, chained, []))
                tree.add(*found[-1])
            else:
                tree.add(line, chained)

    for pack in log.packs("start < ?", records):
        if any(pack.first <= index <= pack.last for index in indexes) or pack.start + pack.records > records:
            add(log.lines_of(pack))
        else:
            tree.add_subtree(pack.records, pack.root)
    add(log.unpacked_lines())
    root = tree.finish()
    return root, [
        {
            "record": _record(line),
            "salt": salt_of(chained).hex(),
            "siblings": [[side, sibling.hex()] for side, sibling in siblings],
        }
        for line, chained, siblings in found
    ]


def _record(line: bytes) -> Record:
    return dict(zip(FIELDS, json.loads(line.decode()), strict=True))
