"""Interprets the records of share links: who their visitors are, and to whom their files were sent.

A link to a folder has one row in `shares`, however many files are below it. As with the moves of directories, a
timeline finds its links by looking up the file's location and the directories above it (`links_at`).
"""

from __future__ import annotations

import sqlite3

from raftmft.core.identity.access.private_storage import STORAGE_NAME
from raftmft.core.links.records import CHANGE_RECORD, CREATED, INCLUDES, RECIPIENTS_TERM, SELECTION_TERM, USE_RECORD
from raftmft.features.transfers.indexing.places import MAX_DEPTH
from raftmft.features.transfers.indexing.writer import NumberedRecord, TransferWriter

MAX_LINKS = 100
"""The number of links that one timeline follows."""


def link_recorded(writer: TransferWriter, record: NumberedRecord) -> None:
    """Handles `share_link`."""
    if use := USE_RECORD.fullmatch(record.outcome):  # the login has no name, and cuts a long address
        writer.db.execute(
            "UPDATE sessions SET email = ?, name = ? WHERE id = ?",
            (use["email"], use["name"], writer.client_of(record)),
        )
    elif change := CHANGE_RECORD.fullmatch(record.outcome):
        link, verb, rest = change.groups()
        is_new = verb.startswith(CREATED)
        if verb == INCLUDES or (is_new and not SELECTION_TERM.search(rest)):
            writer.db.execute(
                "INSERT OR IGNORE INTO shares VALUES (?,?,?)", (record.location.rstrip("/"), record.idx, int(link))
            )
        if verb == INCLUDES:
            return
        if not is_new:
            what = "link changed"
            detail = f"{link} {'' if verb == 'expired' else 'was '}{verb}{rest}"
        elif recipients := RECIPIENTS_TERM.search(rest):
            what = "sent"
            detail = f"{', '.join(recipients[1].split())} through link {link}"
        else:
            what = "shared"
            detail = link
        writer.db.execute(
            "INSERT INTO link_steps VALUES (?,?,?,?,?,?,?,?,?)",
            (
                int(link),
                record.no,
                what,
                record.idx,
                record.time,
                record.user,
                writer.client_of(record),
                record.location,
                detail,
            ),
        )


def links_at(db: sqlite3.Connection, location: str, since_index: int, until_index: int) -> list[int]:
    """Returns links that were created between two Raft indexes for a location, or for a directory above it."""
    names = location.split("/", MAX_DEPTH)
    least_depth = 3 if names[2:3] == [STORAGE_NAME.decode()] else 1  # a link to the home excludes private storage
    return [
        link
        for depth in range(len(names), least_depth, -1)
        for (link,) in db.execute(
            "SELECT link FROM shares WHERE location = ? AND idx > ? AND idx < ? ORDER BY idx LIMIT ?",
            ("/".join(names[:depth]), since_index, until_index, MAX_LINKS + 1),
        )
    ]
