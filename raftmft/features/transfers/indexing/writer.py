"""Writes transfers and steps, and holds the state that all kinds of records share."""

from __future__ import annotations

import json
import re
import sqlite3
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from raftmft.core.audit.coverage import LogCoverage
from raftmft.core.names import bytes_of
from raftmft.features.transfers.indexing import deliveries
from raftmft.features.transfers.indexing.places import FilePlace, Places
from raftmft.features.transfers.indexing.sessions import IndexedSession, Mounts, Sessions
from raftmft.features.transfers.indexing.steps import ARRIVALS
from raftmft.text.temporary_names import DEFAULT, FORMER_DEFAULT, TemporaryNames

HASH_BYTES = 4
"""The stored part of a record's hash. It only has to distinguish the records of one Raft index."""
_TEMPORARY_SUFFIXES = (".filepart", ".partial", ".part", ".tmp", ".writing")
_TEMPORARY_SUFFIX = re.compile(r"(\.[0-9a-f]{8}(?=\.partial$))?\.[a-z]+$")
_HEX = re.compile(r"(?:[0-9a-f]{2})+")


class NumberedRecord(NamedTuple):
    """An audit record with its number in the log and its hash. A missing user or path is ""."""

    idx: int
    time: int
    kind: str
    user: str
    path: str
    target: str | None
    member: str | None
    address: str | None
    session: int | None
    size: int | None
    digest: str | None
    outcome: str
    no: int
    hash: bytes

    @property
    def label(self) -> str | None:
        """The target, if it is a location in a shared folder."""
        return self.target if self.target and self.target.startswith("/:") else None

    @property
    def location(self) -> str:
        """The location of the path, for the kinds of client records whose target is the label."""
        return self.label or f"/{self.user}{self.path}"


class Scan(NamedTuple):
    """The result of an inspection, until a later record shows which file it is about. `what` is its kind of step."""

    no: int
    what: str
    outcome: str
    path: str
    quarantine: str | None = None
    mark: int = 0


@dataclass
class IndexerState(LogCoverage):
    """The indexer's own variables, in JSON's types.

    `ordinal` counts the transfers of the Raft index `idx`. `notes` has what earlier records of the Raft index
    `noted_idx` have left for later ones.
    """

    temporary_names: str = FORMER_DEFAULT
    last_directory: int = 0
    idx: int = 0
    ordinal: int = 0
    noted_idx: int = 0
    notes: dict[str, Any] = field(default_factory=dict)

    @classmethod
    def load(cls, db: sqlite3.Connection) -> IndexerState:
        """Returns the state that the index has stored."""
        return cls(**json.loads(db.execute("SELECT state FROM position").fetchone()[0]))


class TransferWriter:
    """The tables, as the handlers of records use them. It is valid for one transaction."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self.db = db
        self.changed: set[int] = set()
        self.stale: set[int] = set()
        """The transfers whose events have changed. Their `deliveries` are derived once, by `save`."""
        self.arrivals: list[tuple[int, int, str]] = []
        self._last_uses: dict[int, int] = {}
        self.state = IndexerState.load(db)
        self.places = Places(db, self.state.last_directory)
        self.sessions = Sessions(db)
        self.mounts = Mounts(db)
        self.temporary_names = TemporaryNames.parse(self.state.temporary_names)

    def save(self, time: int) -> None:
        """Stores the state after a batch whose last record has this time."""
        self.state.last_directory = self.places.last_directory
        self.sessions.save(time)
        for no in self.stale:
            derived = deliveries.derive(self.db, no)
            text = json.dumps(derived, separators=(",", ":")) if derived else None
            if self.columns(no, "deliveries") != (text,):
                self.change(no, deliveries=text, delivery=deliveries.worst_state(derived))
        self.db.executemany("UPDATE sessions SET used_idx = max(used_idx, ?2) WHERE id = ?1", self._last_uses.items())
        self.db.execute("UPDATE position SET state = ?", (json.dumps(vars(self.state)),))

    def session(self, record: NumberedRecord) -> IndexedSession:
        """Returns the state of the record's session."""
        return self.sessions.get(record.session, record.time)

    def note(self, record: NumberedRecord, name: str, value: Any) -> None:
        """Leaves a JSON value for the later records of the same Raft entry."""
        if self.state.noted_idx != record.idx:
            self.state.noted_idx = record.idx
            self.state.notes = {}
        self.state.notes[name] = value

    def take_note(self, record: NumberedRecord, name: str) -> Any:
        """Removes and returns a value that an earlier record of the same Raft entry has left, or returns None."""
        return self.state.notes.pop(name, None) if self.state.noted_idx == record.idx else None

    def set_temporary_names(self, text: str) -> None:
        """Follows the option upload.temporary_names, where "" is the default. Raises ValueError."""
        text = text or (DEFAULT if self.state.waits_for_senders else FORMER_DEFAULT)
        self.temporary_names = TemporaryNames.parse(text)
        self.state.temporary_names = text

    def is_temporary(self, path: str) -> bool:
        """Returns whether a file has a name that clients use until an upload is complete."""
        try:
            name = bytes_of(path.rpartition("/")[2])
        except ValueError:
            return False
        is_provisional = not self.state.waits_for_senders and self.temporary_names.is_provisional(name)
        return is_provisional or self.temporary_names.is_temporary(name)

    # --- transfers -----------------------------------------------------------------------------------------------
    def add(self, record: NumberedRecord, kind: str, result: str, location: str, **columns: Any) -> int:
        """Adds the transfer that begins with a record, and returns its key."""
        state = self.state
        path = record.path
        if record.idx >= state.idx:
            state.ordinal = ordinal = state.ordinal + 1 if record.idx == state.idx else 1
            state.idx = record.idx
        else:  # an upload that never ended is named after its open, which had an entry of its own
            ordinal = 1
            self.changed.add(record.no)
        if path.endswith(_TEMPORARY_SUFFIXES):
            columns["alias"] = _TEMPORARY_SUFFIX.sub("", path)
        if self.session(record).link:
            columns["is_visit"] = 1
        names = "".join([f", {name}" for name in columns])
        values = ",?" * len(columns)
        self.db.execute(
            "INSERT INTO transfers (no, idx, ordinal, time, kind, user, path, label, session, size, digest, result, "
            f"hash{names}) VALUES (?,?,?,?,?,?,?,?,?,?,?,?,?{values})",
            (
                record.no,
                record.idx,
                ordinal,
                record.time,
                kind,
                record.user,
                path,
                label_of(location),
                self.client_of(record),
                record.size,
                packed(record.digest),
                result,
                record.hash[:HASH_BYTES],
                *columns.values(),
            ),
        )
        return record.no

    def change(self, no: int, result_from: NumberedRecord | None = None, **columns: Any) -> None:
        """Changes a transfer. `result_from` is the record that now states its result."""
        if result_from is not None:
            columns |= {"last_idx": result_from.idx, "hash": result_from.hash[:HASH_BYTES]}
        self.db.execute(
            f"UPDATE transfers SET {', '.join(f'{name} = ?' for name in columns)} WHERE no = ?", (*columns.values(), no)
        )
        self.changed.add(no)

    def columns(self, no: int, names: str) -> tuple[Any, ...]:
        """Returns columns of a transfer, which are all None if it does not exist."""
        row = self.db.execute(f"SELECT {names} FROM transfers WHERE no = ?", (no,)).fetchone()
        return row or (None,) * (names.count(",") + 1)

    def client_of(self, record: NumberedRecord) -> int | None:
        """Returns the row of `sessions` with the record's address and client, which is negative without a session."""
        if record.session is None and record.address is None:
            return None
        number = record.session or -record.no
        session = self.session(record)
        if not session.is_stored:
            session.is_stored = True
            self.db.execute(
                "INSERT OR IGNORE INTO sessions VALUES (?,?,?,?,NULL,?,0,?,NULL)",
                (number, record.address, record.member, session.client, session.link, session.email),
            )
        if record.idx > self._last_uses.get(number, 0):
            self._last_uses[number] = record.idx
        return number

    # --- steps ---------------------------------------------------------------------------------------------------
    def step(
        self,
        owner: int,
        record: NumberedRecord,
        what: str,
        location: str,
        *,
        source: str | None = None,
        detail: str | None = None,
        event: int | None = None,
        other: int | None = None,
    ) -> None:
        """Adds a step (steps.py) to the timeline of the transfer `owner`. Does nothing if that is 0."""
        if owner:
            self.db.execute(
                "INSERT OR REPLACE INTO steps VALUES (?,?,?,?,?,?,?,?,?,?,?,?,?,?)",
                (
                    owner,
                    record.no,
                    what,
                    record.idx,
                    record.time,
                    record.user,
                    self.client_of(record),
                    location,
                    source,
                    detail,
                    event,
                    other,
                    *((record.size, packed(record.digest)) if what in ARRIVALS else (None, None)),
                ),
            )
            if what in ARRIVALS:
                self.add_name(owner, record.no, location)

    def add_name(self, owner: int, no: int, location: str) -> None:
        """Lets searches find a transfer by the location of its step `no` (derived.py)."""
        user, path, label = self.columns(owner, "user, path, label")
        if path is not None and location != (label or f"/{user}{path}"):
            self.arrivals.append((owner, no, location))

    def attach_scan(self, owner: int, record: NumberedRecord, location: str) -> Scan | None:
        """Adds and returns the result of an inspection that was noted in the same Raft entry, if there is one."""
        if (note := self.take_note(record, "scan")) is None:
            return None
        scan = Scan(*note)
        self.step(owner, record._replace(no=scan.no), scan.what, location, detail=scan.outcome)
        if scan.quarantine:
            self.step(owner, record._replace(no=scan.no), "quarantined", scan.quarantine)
            self.places.put(scan.quarantine, record.idx, owner, scan.mark)
        return scan

    def arrive(self, record: NumberedRecord, location: str, upload: int, mark: int, there: FilePlace | None) -> None:
        """Puts a file at a location. `there` is the file that is currently at the location, which it replaces."""
        kept = self.take_note(record, "kept")
        if there is not None:
            self.places.vacate(there)
            if there.upload != upload:
                self.step(there.upload, record, "replaced", location, other=upload or None)
                self._kept(there.upload, record, location, kept)
        self.places.put(location, record.idx, upload, mark)

    def leave(
        self, record: NumberedRecord, place: FilePlace, what: str, location: str, detail: str | None = None
    ) -> None:
        """Takes a file away from its location."""
        self.places.vacate(place)
        self.step(place.upload, record, what, location, detail=detail)
        self._kept(place.upload, record, location, self.take_note(record, "kept"))

    def _kept(self, owner: int, record: NumberedRecord, location: str, kept: list[str] | None) -> None:
        if kept is not None and kept[0] == location:
            self.step(owner, record, "kept", location, detail=kept[1])


def label_of(location: str) -> str | None:
    """Returns the location if it is in a shared folder, and otherwise None."""
    return location if location.startswith("/:") else None


def packed(digest: str | None) -> bytes | str | None:
    """Returns a digest in its stored form, which is binary if the digest is hexadecimal."""
    return bytes.fromhex(digest) if digest and _HEX.fullmatch(digest) else digest
