"""Records the newest arrival that rules have delivered to each *place*, which is a path here or on another server.

A record outlives its file, because the receiver may have collected that. Beyond KEPT_RECORDS, the records of the oldest
arrivals are deleted once no unfinished event is older, and beyond MAX_RECORDS regardless. The *horizon* is the newest
arrival whose record was deleted. For an older one, a missing record proves nothing.
"""

from __future__ import annotations

import hashlib
import json
from typing import NamedTuple

from raftmft.core.command import RELEASE_0_5, RELEASE_0_6
from raftmft.core.fs.namespace import Namespace
from raftmft.core.rules.events import FAILED, WAITING, Event
from raftmft.core.rules.file_lists import ENTRY, SUBDIRECTORY
from raftmft.core.rules.registry import arrival_of, origin_of
from raftmft.core.state import State

KEPT_RECORDS = 100_000
MAX_RECORDS = 1_000_000
SWEEP_AT_ONCE = 1000
WRITING, SENT, DELIVERED = range(3)
"""The stages of a record. A file that is SENT may have reached its place, but nothing has confirmed that."""
FORMER_LOCATIONS = "former_locations"
"""The fact with [Raft index, [[new location, old location], ...]] for each rename of a user since the event began,
newest first. Places are hashes, so a rename cannot change the records."""


def place_of(*parts: object) -> bytes:
    """Returns the key for a location, a version, or the values that identify a server and a path."""
    return hashlib.sha256(json.dumps(parts).encode()).digest()[:16]


class DeliveryRecord(NamedTuple):
    """One delivery. `version` is that of a file in the cluster. `turn` is set while an attempt claims the place.

    From feature level 15, `source` identifies the path that was uploaded, and `sender` is the uploader's ID.
    """

    place: bytes
    arrival: int
    event: int
    step: int
    size: int
    stage: int = DELIVERED
    version: int = 0
    turn: int | None = None
    temporary: str = ""
    source: bytes = b""
    sender: int = 0

    @property
    def text(self) -> str:
        """Names the file for an administrator."""
        return f"transfer {self.arrival}" + (f" (event {self.event})" if self.event else "")


def _displaced(record: DeliveryRecord) -> bytes:
    return place_of(record.place.hex(), record.source.hex())


class Deliveries:
    """Reads and changes the records."""

    def __init__(self, state: State, namespace: Namespace) -> None:
        self._state = state
        self._namespace = namespace
        self.kept_records = KEPT_RECORDS
        self.max_records = MAX_RECORDS

    @property
    def is_on(self) -> bool:
        """Whether the cluster is at feature level 14 or above. Below it, the tables do not exist."""
        return self._namespace.profiles.catalog.level >= RELEASE_0_5

    @property
    def knows_sources(self) -> bool:
        """Whether the cluster is at feature level 15 or above."""
        return self._namespace.profiles.catalog.level >= RELEASE_0_6

    @property
    def horizon(self) -> int:
        """See the module's docstring."""
        return int(self._state.db.execute("SELECT horizon FROM delivery_totals").fetchone()[0])

    def at(self, place: bytes) -> list[DeliveryRecord]:
        """Returns the records of a place, newest first."""
        return self._select("place = ? ORDER BY arrival DESC, event DESC", place)

    def record_of(self, file: Event, place: bytes) -> DeliveryRecord:
        """Returns the record for the delivery of a file by its event's current step."""
        facts = file.facts
        record = DeliveryRecord(place, arrival_of(facts), file.id, file.step + 1, file.size)
        if not self.knows_sources:
            return record
        tree, _, path = origin_of(facts).removeprefix("/").partition("/")
        root = self._namespace.sent_names.locate(f"/{tree}/_")  # it stays the same if the user is renamed
        entry = [facts.get(SUBDIRECTORY), facts["name"]] if ENTRY in facts else None
        profile = self._namespace.profiles.get(facts["user"])
        return record._replace(
            source=place_of(root and root[0], path, entry), sender=profile.view.uid if profile else 0
        )

    def displaced(self, own: DeliveryRecord) -> list[DeliveryRecord]:
        """Returns the records of the same source and place that deliveries from other sources have followed."""
        return self.at(_displaced(own)) if own.source else []

    def unconfirmed(self, event: int) -> list[DeliveryRecord]:
        """Returns the records of an event's ended attempts whose outcome is unknown."""
        return self._select("event = ? AND turn IS NULL AND stage = ?", event, SENT)

    def _select(self, where: str, *values: object) -> list[DeliveryRecord]:
        return [
            DeliveryRecord(*row) for row in self._state.db.execute(f"SELECT * FROM deliveries WHERE {where}", values)
        ]

    def before_renames(self, event: Event, location: str) -> list[DeliveryRecord]:
        """Returns the records that a location got under its former names."""
        records = []
        for index, moves in event.facts.get(FORMER_LOCATIONS, ()):
            location = next(
                (old + location[len(new) :] for new, old in moves if location.startswith(f"{new}/")), location
            )
            records += [record for record in self.at(place_of(location)) if record.arrival < index]
        return records

    def current(self, location: str) -> DeliveryRecord | None:
        """Describes the file at a location. Its arrival is 0 if no user has written it and it has no record."""
        where = self._namespace.sent_names.locate(location)
        place = place_of(location)
        row = (
            where
            and self._state.db.execute(
                "SELECT version, size, gid > 0 OR version != id FROM dentries JOIN inodes ON id = inode "
                "WHERE parent = ? AND name = ? AND version > 0",
                where,
            ).fetchone()
        )
        if not row:
            return None
        version, size, is_uploaded = row
        return next(
            (record for record in self.at(place) if record.version == version),
            DeliveryRecord(place, version if is_uploaded else 0, 0, 0, size, version=version),
        )

    def sender_at(self, location: str) -> tuple[str, int]:
        """Returns the user who has created a file, or "" if a rule has delivered it, and the ID of its sender."""
        if (record := self.current(location)) is None or record.event:
            return "", record.sender if record else 0
        query = "SELECT u.name, u.uid FROM inodes JOIN users u ON u.uid = gid WHERE version = ? AND version > 0"
        return self._state.db.execute(query, (record.version,)).fetchone() or ("", 0)

    def arrival_at(self, location: str) -> int:
        """Returns the arrival of the file at a location, its version if that is unknown, or 0 if there is no file."""
        if (record := self.current(location)) is None:
            return 0
        return max([record.arrival or record.version, *(one.arrival for one in self.at(place_of(record.version)))])

    def has_delivered(self, event: int, step: int) -> bool:
        """Returns whether a step has delivered a file that no rule has replaced since."""
        return (
            self._state.db.execute(
                "SELECT 1 FROM deliveries WHERE event = ? AND turn IS NULL AND step = ? AND stage = ? LIMIT 1",
                (event, step, DELIVERED),
            ).fetchone()
            is not None
        )

    # --- apply ---------------------------------------------------------------------------------------------------
    def put(self, record: DeliveryRecord) -> None:
        """Stores a record. A completed delivery replaces the records that are not newer."""
        db = self._state.db
        if record.stage == DELIVERED:
            for other in self.at(record.place) if record.source else ():
                if other.source not in (b"", record.source) and other.stage != WRITING:
                    self.delete(other)  # it must still keep its own older versions from being delivered
                    self.put(other._replace(place=_displaced(other)))
            db.execute("DELETE FROM deliveries WHERE place = ? AND arrival <= ?", record[:2])
        values = record if self.knows_sources else record[:-2]
        db.execute(
            f"INSERT INTO deliveries VALUES ({','.join('?' * len(values))}) ON CONFLICT (place, arrival, event) DO "
            "UPDATE SET stage = max(stage, excluded.stage), turn = excluded.turn, temporary = excluded.temporary",
            values,
        )

    def note_arrival(self, version: int, arrival: int) -> None:
        """Remembers if a file arrived later than its version, as by a rename, so that `rule run` gives it the same
        arrival. It would otherwise be superseded by its own delivery.
        """
        if 0 < version < arrival:
            self.put(DeliveryRecord(place_of(version), arrival, 0, 0, 0))

    def delete(self, record: DeliveryRecord) -> None:
        """Deletes a record."""
        self._state.db.execute("DELETE FROM deliveries WHERE place = ? AND arrival = ? AND event = ?", record[:3])

    def end_attempt(self, event: Event, has_succeeded: bool) -> None:
        """Releases the event's claims. If the attempt has succeeded, the claim of this turn becomes a delivery."""
        if not self.is_on:
            return
        for record in self._select("event = ? AND turn >= 0", event.id):
            if has_succeeded and record.turn == event.turn:
                record = record._replace(stage=DELIVERED, temporary="")
            self.put(record._replace(turn=None))

    def sweep(self) -> bool:
        """Deletes the oldest records. Returns True if there may be more to delete."""
        db = self._state.db
        (count,) = db.execute("SELECT records FROM delivery_totals").fetchone()
        if count <= self.kept_records:
            return False
        excess = count - self.max_records
        needed = [self._state.index]
        if excess <= 0:
            excess = count - self.kept_records
            needed += [
                arrival_of(json.loads(facts))
                for state in (WAITING, FAILED)
                for (facts,) in db.execute("SELECT facts FROM events WHERE state = ? ORDER BY id LIMIT 1", (state,))
            ]
        rows = self._select(
            "arrival < ? ORDER BY arrival, place, event LIMIT ?", min(needed), min(excess, SWEEP_AT_ONCE)
        )
        for record in rows:
            self.delete(record)
        if rows:
            db.execute("UPDATE delivery_totals SET horizon = max(horizon, ?)", (record.arrival,))
        return len(rows) == SWEEP_AT_ONCE
