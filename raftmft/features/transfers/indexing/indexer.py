"""Passes each audit record to its handler.

What a handler does must depend only on the record and on the tables, so that the index is the same however the log was
divided into batches. The work for one record is bounded, except that it may touch what the same Raft entry touched.
"""

from __future__ import annotations

import re
import sqlite3
import struct
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial

from raftmft.core.audit.kinds import (
    ACTION,
    CLIENT,
    CONFIG_SET,
    DOWNLOAD_FAILED,
    EXPECTATION,
    FEATURE_LEVEL,
    LOCATIONS,
    OPERATION_FAILED,
    PROTOCOL,
    PULL,
    SHARE_LINK,
    TO_WRITE,
    UPLOAD_FAILED,
    USER_ADD,
    UserRenamed,
)
from raftmft.core.identity.access.permissions import VISITOR_METHOD
from raftmft.core.options import TEMPORARY_KEY
from raftmft.features.transfers.indexing.actions import Actions
from raftmft.features.transfers.indexing.changes import Changes
from raftmft.features.transfers.indexing.downloads import Downloads
from raftmft.features.transfers.indexing.failures import Failures
from raftmft.features.transfers.indexing.links import link_recorded
from raftmft.features.transfers.indexing.misses import miss_recorded
from raftmft.features.transfers.indexing.uploads import Uploads
from raftmft.features.transfers.indexing.writer import NumberedRecord, TransferWriter
from raftmft.text.temporary_names import FORMER_DEFAULT

NONSENSE = (ValueError, TypeError, LookupError, AttributeError, OverflowError, struct.error)
"""What an unexpected value in a record or in the file can cause."""
_ADMIN = re.compile(
    rf"{FEATURE_LEVEL}(?P<level>\d+)|{CONFIG_SET}{re.escape(TEMPORARY_KEY)}=(?P<names>.*)"
    r"|(?P<tree>user|folder) remove (?P<name>[^:]+)",
    re.DOTALL,
)
_CONNECTION_REMOVED = re.compile(r"connection remove ([^:]+): ")
_ADDED = re.compile(rf"{USER_ADD}([^:]+)")


class Indexer:
    """Indexes records within one transaction of the caller's."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._writer = writer = TransferWriter(db)
        self.arrivals = writer.arrivals
        failures = Failures(writer)
        self._uploads = Uploads(writer, failures)
        self._downloads = Downloads(writer, failures)
        self._changes = Changes(writer, self._uploads, self._downloads)
        uploads = self._uploads
        downloads = self._downloads
        changes = self._changes
        self._time = 0
        self._actions = Actions(writer)
        self._handlers: dict[str, Callable[[NumberedRecord], None]] = {
            "login": self._login,
            CLIENT: self._client,
            PROTOCOL: self._protocol,
            "admin": self._admin,
            "open": self._open,
            **dict.fromkeys(("logout", "session_expired", "session_killed"), uploads.session_ended),
            **dict.fromkeys(("mkdir", "rmdir", "setstat"), self._learn_mount),
            LOCATIONS: self._locations,
            "publish": uploads.published,
            "partial": uploads.partial,
            "inspect": uploads.inspected,
            UPLOAD_FAILED: uploads.failed,
            "read_end": downloads.ended,
            DOWNLOAD_FAILED: downloads.failed,
            "rename": changes.renamed,
            "link": changes.linked,
            "copy": changes.copied,
            "remove": changes.removed,
            "retention": changes.retention,
            OPERATION_FAILED: changes.operation_failed,
            PULL: uploads.pulled,
            ACTION: self._actions.attempted,
            EXPECTATION: partial(miss_recorded, db),
            SHARE_LINK: partial(link_recorded, writer),
        }

    def add(self, records: Iterable[NumberedRecord]) -> None:
        """Indexes the next records of the log."""
        handlers = self._handlers
        for record in records:
            self._time = record.time
            if (handler := handlers.get(record.kind)) is None:
                continue
            try:
                handler(record)
            except NONSENSE:  # otherwise, one unexpected record would stop the index for ever
                self._writer.db.execute("INSERT OR IGNORE INTO skipped VALUES (?)", (record.idx,))

    def assume(self, targets: Iterable[str]) -> None:
        """Takes the settings from the targets of `admin` records that precede the start of the index."""
        for match in filter(None, map(_ADMIN.fullmatch, targets)):
            self._set(match)

    def save(self) -> set[int]:
        """Stores what is only in memory, before the caller commits. Returns the keys of the transfers that were
        changed, or were added out of order.
        """
        self._writer.save(self._time)
        return self._writer.changed

    def _login(self, record: NumberedRecord) -> None:
        if record.session is not None:
            self._writer.sessions.begin(record.session)
            if (record.target or "").startswith(VISITOR_METHOD):
                link, _, email = str(record.target).removeprefix(VISITOR_METHOD).partition(" ")
                session = self._writer.session(record)
                session.link = int(link)
                session.email = email or None

    def _client(self, record: NumberedRecord) -> None:
        self._writer.session(record).client = record.target or ""

    def _protocol(self, record: NumberedRecord) -> None:
        self._writer.db.execute(
            "UPDATE sessions SET protocol = ? WHERE id = ?", (record.target, self._writer.client_of(record))
        )

    def _open(self, record: NumberedRecord) -> None:
        self._learn_mount(record)
        (self._uploads if record.outcome == TO_WRITE else self._downloads).opened(record)

    def _learn_mount(self, record: NumberedRecord) -> None:
        if record.session is not None and (record.kind == "open" or record.label):
            self._writer.mounts.learn(record.user, record.path, record.label)

    def _locations(self, record: NumberedRecord) -> None:
        self._writer.note(record, "locations", [record.path, record.target])

    def _admin(self, record: NumberedRecord) -> None:
        if record.path:
            self._actions.requested(record)
        if removed := _CONNECTION_REMOVED.match(record.target or ""):
            self._writer.db.execute("INSERT OR REPLACE INTO removed_connections VALUES (?,?)", (removed[1], record.idx))
        if renamed := UserRenamed.parse(record.target or ""):
            self._changes.user_renamed(record, *renamed)
        elif not self._writer.state.state_knows_user_creations and (added := _ADDED.match(record.target or "")):
            self._writer.db.execute("INSERT OR REPLACE INTO additions VALUES (?,?)", (added[1], record.idx))
        if (match := _ADMIN.fullmatch(record.target or "")) is None:
            return
        writer = self._writer
        if match["tree"] == "user":
            self._changes.tree_removed(record, f"/{match['name']}")
            writer.mounts.forget(match["name"])
            writer.db.execute("DELETE FROM partials WHERE user = ?", (match["name"],))
        elif match["tree"]:
            self._changes.tree_removed(record, f"/:{match['name']}")
        else:
            if match["level"]:
                writer.state.advance(int(match["level"]), record.idx)
            self._set(match)

    def _set(self, match: re.Match[str]) -> None:
        writer = self._writer
        if match["level"]:
            writer.state.level = int(match["level"])
            if writer.state.temporary_names == FORMER_DEFAULT:
                writer.set_temporary_names("")
        elif match["names"] or (match["names"] == "" and writer.state.waits_for_senders):
            with suppress(ValueError):
                writer.set_temporary_names(match["names"])
