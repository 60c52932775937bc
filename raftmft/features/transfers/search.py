"""Reads transfers from the index. These functions block, and take a connection such as that of `Transfers.read`."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from dataclasses import replace
from itertools import chain, groupby, islice
from typing import Any

from raftmft.core.audit.query import END
from raftmft.core.protocols import SFTP
from raftmft.features.transfers import derived
from raftmft.features.transfers.accounts import UserScope
from raftmft.features.transfers.blocks import BLOCK_RECORDS, BlockSearch, Candidate
from raftmft.features.transfers.database import first_at, first_key, position_of
from raftmft.features.transfers.globs import NamePattern
from raftmft.features.transfers.indexing.deliveries import decode
from raftmft.features.transfers.indexing.values import NO_RULE
from raftmft.features.transfers.model import FAILED, Transfer, TransferPage, TransferQuery, folder_of, id_text, parse_id

MAX_MERGES = 8
MAX_MATCHED = 10
_SELECT = """SELECT idx, ordinal, kind, time, user, path, label, size, digest, result, reason, detail, times, delivery,
    address, client, member, session, last_idx, protocol, link, email, name, is_tracked, deliveries,
    session > (SELECT s.idx FROM start s)
    FROM transfers LEFT JOIN sessions ON id = session WHERE no = ?"""


def matching(db: sqlite3.Connection, query: TransferQuery, scope: UserScope | None = None) -> Iterator[Transfer]:
    """Yields all transfers that match a query, newest first. Its `limit` is ignored, and `scope` replaces its user."""
    low = max(first_key(db), first_at(db, "time", query.since) if query.since else 0)
    high = first_at(db, "time", query.until) if query.until < END else position_of(db).records + 1
    if query.before is not None:
        high = min(high, first_at(db, "idx, ordinal", *(parse_id(query.before) or (0, 0))))
    pattern = NamePattern(query.name or "*")
    for no, is_direct, steps in _candidates(db, query, scope, low, high):
        transfer = transfer_at(db, no)
        index = transfer.raft_index
        if not (scope.has(transfer.user, index, index) if scope else query.user in (None, transfer.user)):
            continue
        is_in_folder = query.folder in (None, folder_of(transfer.location))
        if is_direct and is_in_folder:
            yield transfer
            continue
        locations = (one for one in derived.locations(db, no, steps) if is_in_folder or folder_of(one) == query.folder)
        remote = (path for path, _ in pushed_as(db, no, pattern)) if is_in_folder else ()
        if matched := tuple(dict.fromkeys(islice(chain(locations, remote), MAX_MATCHED))):
            yield replace(transfer, matched=matched)


def pushed_as(db: sqlite3.Connection, no: int, pattern: NamePattern) -> Iterator[tuple[str, str]]:
    """Yields the remote path and the location of each file of a transfer that was pushed under a matching name."""
    for path, location in db.execute("SELECT path, location FROM pushes WHERE transfer = ?", (no,)):
        if pattern.matches("/" + path.lstrip("/")):
            yield path, location


def _candidates(
    db: sqlite3.Connection, query: TransferQuery, scope: UserScope | None, low: int, high: int
) -> Iterator[Candidate]:
    """With a filter for visitors, searches only the blocks that have their transfers."""
    search = BlockSearch(query, scope)
    if query.visitor is None:
        yield from search.candidates(db, low, high)
        return
    wanted = query.visitor.strip().casefold()
    visits = db.execute(
        "SELECT no, printf('%s %s', email, name) FROM transfers INDEXED BY visits CROSS JOIN sessions "
        "ON id = session WHERE is_visit AND no >= ? AND no < ? AND session > (SELECT idx FROM start) "
        "ORDER BY no DESC",
        (low, high),
    )
    for _, block in groupby((no for no, who in visits if wanted in who.casefold()), lambda no: no // BLOCK_RECORDS):
        keys = set(block)
        yield from (one for one in search.candidates(db, min(keys), max(keys) + 1) if one.no in keys)


def page(db: sqlite3.Connection, query: TransferQuery, scope: UserScope | None = None) -> TransferPage:
    """Returns the newest transfers that match a query."""
    found = list(islice(matching(db, query, scope), query.limit + 1))
    return TransferPage(found[: query.limit], found[query.limit - 1].id if len(found) > query.limit else None)


def key_of(db: sqlite3.Connection, transfer_id: str) -> int | None:
    """Returns the key of the transfer with an id, or of the transfer that it has become a part of, or None."""
    if (wanted := parse_id(transfer_id)) is None:
        return None
    row = db.execute(
        "SELECT idx, ordinal, no FROM transfers WHERE no >= ? LIMIT 1", (first_at(db, "idx, ordinal", *wanted),)
    ).fetchone()
    if row is None or row[:2] != wanted:
        return None
    no: int = row[2]
    first = first_key(db)
    for _ in range(MAX_MERGES):
        if no < first:
            return None
        no = db.execute("SELECT coalesce(merged, no) FROM transfers WHERE no = ?", (no,)).fetchone()[0]
    return no


def transfer_at(db: sqlite3.Connection, no: int) -> Transfer:
    """Returns the transfer with a key, which must exist."""
    (
        index,
        ordinal,
        kind,
        time,
        user,
        path,
        label,
        size,
        digest,
        result,
        reason,
        detail,
        times,
        delivery,
        address,
        client,
        member,
        session,
        last_index,
        protocol,
        link,
        email,
        name,
        is_tracked,
        deliveries,
        has_login,
    ) = db.execute(_SELECT, (no,)).fetchone()
    if result == FAILED:
        delivery = ""  # a rule may have reported the failure, but "done" would suggest that the file was delivered
        deliveries = None
    elif is_tracked and not delivery:
        delivery = NO_RULE
    session = session if session and session > 0 else None
    if session and not has_login:
        client = link = email = name = None
    return Transfer(
        id_text(index, ordinal),
        kind,
        time,
        user,
        path.rpartition("/")[2],
        path,
        label or (path and f"/{user}{path}"),
        size,
        hex_of(digest),
        result,
        reason or "",
        detail or "",
        times or 1,
        delivery,
        address or "",
        client or "",
        member or "",
        session,
        last_index or index,
        protocol=(protocol or SFTP) if has_login else "",
        link=link,
        visitor_email=email,
        visitor_name=name,
        deliveries=decode(deliveries),
        key=no,
    )


def hex_of(digest: Any) -> str | None:
    """Returns the text of a stored digest."""
    return digest.hex() if isinstance(digest, bytes) else digest
