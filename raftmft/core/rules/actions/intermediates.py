"""Lets a rule replace its own intermediate results. Requires feature level 15.

A result is *intermediate* if it is stored beside its source only so that a later step can deliver or convert it, as in
`convert, push, delete`. Nobody collects it, so the next result of that name would wait forever.

The earlier event loses nothing by the replacement, because it references the content of its results until it is done.
Unless it is done, the replaced file also goes to the trash, since the event may be dropped. Another rule's result is
replaced only after its event is done, so two rules that encrypt one file for different recipients take turns.

A row lasts as long as its file, which can be much longer than its event and its delivery record. Results from below
level 15 have no row, so they are recognized only while those two exist.
"""

from __future__ import annotations

from typing import NamedTuple

from raftmft.core.command import RELEASE_0_6
from raftmft.core.fs.namespace import Namespace
from raftmft.core.fs.uploads import Uploads
from raftmft.core.retention.enforcement.minimum_periods import MinimumPeriod
from raftmft.core.rules.corrections.deliveries import Deliveries
from raftmft.core.rules.events import DONE, Event, Events
from raftmft.core.rules.registry import RuleRegistry
from raftmft.core.rules.restorable import if_superseded
from raftmft.core.state import State

INTERMEDIATE = "intermediate"
"""The value of `exists` in the command that writes such a result. For any other file in the way, it means WAIT."""


class Leftover(NamedTuple):
    """An intermediate result that may be replaced. `is_delivered` says whether its event has been completed."""

    file: int
    is_delivered: bool


class Intermediates:
    """Remembers which files are intermediate results, and of which rule."""

    def __init__(
        self,
        state: State,
        namespace: Namespace,
        uploads: Uploads,
        registry: RuleRegistry,
        events: Events,
        deliveries: Deliveries,
    ) -> None:
        self._state = state
        self._namespace = namespace
        self._uploads = uploads
        self._registry = registry
        self._events = events
        self._deliveries = deliveries

    @property
    def is_on(self) -> bool:
        """Whether the cluster is at feature level 15 or above. Below it, the table does not exist."""
        return self._namespace.profiles.catalog.level >= RELEASE_0_6

    def leftover(self, event: Event, location: str) -> Leftover | None:
        """Returns the file at a location if it is an unchanged intermediate result that the event may replace."""
        where = self._namespace.sent_names.locate(location)
        if where is None or (found := self._namespace.lookup(*where)) is None:
            return None
        file = found[0]
        # The version of a file that a rule has written is its inode, until someone changes the content.
        if not self._namespace.is_current(file, file) or self._uploads.is_written(file) or self._is_in_batch(file):
            return None
        row = self._state.db.execute(
            "SELECT rule, event, is_dropped FROM intermediates WHERE file = ? AND parent = ? AND name = ?",
            (file, *where),
        ).fetchone()
        if row is not None:
            rule, number, is_dropped = row
            earlier = self._events.get(number)
            is_delivered = earlier.state == DONE if earlier else not is_dropped
            return Leftover(file, is_delivered) if is_delivered or rule == event.rule else None
        earlier = self._writer_below_level_15(event, location)
        return Leftover(file, earlier.state == DONE) if earlier else None

    def _is_in_batch(self, file: int) -> bool:
        """A batch that is collecting has only the latest file of each name."""
        query = "SELECT 1 FROM event_files WHERE file_version = ? AND +step = 0 LIMIT 1"
        return self._state.db.execute(query, (file,)).fetchone() is not None

    def _writer_below_level_15(self, event: Event, location: str) -> Event | None:
        """Returns the event that has written the file at a location, if it did so in this step of the same actions."""
        record = self._deliveries.current(location)
        earlier = self._events.get(record.event) if record and record.step == event.step + 1 else None
        if earlier is None or earlier.rule != event.rule:
            return None
        actions_then, actions_now = (self._registry.spec_of(one.version)["actions"] for one in (earlier, event))
        return earlier if actions_then == actions_now else None

    # --- apply ---------------------------------------------------------------------------------------------------
    def clear(self, event: Event, location: str, parent: int, name: bytes, minimum: MinimumPeriod) -> None:
        """Removes the `leftover` at a location, if there is one. Raises Protected if retention forbids that."""
        if (leftover := self.leftover(event, location)) is None:
            return
        if not leftover.is_delivered:
            minimum = max(minimum, if_superseded({}))
        self._namespace.unlink(parent, name, leftover.file, minimum=minimum)

    def add(self, event: Event, parent: int, name: bytes, file: int) -> None:
        """Records that the event has written an intermediate result."""
        self._state.db.execute(
            "INSERT INTO intermediates VALUES (?,?,?,?,?,0)", (file, parent, name, event.rule, event.id)
        )
