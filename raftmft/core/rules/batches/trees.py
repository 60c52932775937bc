"""Lets a marker take the files below its directory. Requires feature level 16.

Each directory collects its own batch, because a marker of its own may yet close it. A marker makes its sender's open
batches below it its *parts*. When its batch has nothing left to wait for, their files move into it, a bounded number in
each log entry, and keep their relative directories as the fact SUBDIRECTORY.
"""

from __future__ import annotations

from itertools import accumulate

from raftmft.core.audit.kinds import FILE_REMOVED
from raftmft.core.names import bytes_of
from raftmft.core.rules.batches.store import CLOSED, IN_LINE, MAX_FILES, MAX_GAPS, PART, Batch, BatchStore
from raftmft.core.rules.events import FAILED, Event, Events
from raftmft.core.rules.file_lists import DEFERRED_HOLD, SUBDIRECTORY, relative_path
from raftmft.core.rules.registry import Facts

_BELOW = "rule = ?1 AND directory > ?2 || '/' AND directory < ?2 || '0'"
_SENDER = "(SELECT json_extract(facts, '$.user') FROM events WHERE id = event)"
PART_COST = 5
"""Deleting a part costs about as much as moving this many files."""


class Trees:
    """A part is closed, has the standing PART and the `marker` of its tree, and that batch's event as its `source`."""

    def __init__(self, events: Events, store: BatchStore) -> None:
        self._events = events
        self._store = store

    def above(self, rule: str, location: str, user: str, position: int) -> Batch | None:
        """Returns the nearest waiting batch above a file's directory whose marker announces the file."""
        for directory in reversed(list(accumulate(location.split("/")[:-2], "{}/{}".format))[1:]):
            for batch in self._store.select(
                f"rule = ? AND directory = ? AND standing = {IN_LINE} AND +state = 'closed' AND marker >= ? AND "
                f"{_SENDER} = ?",
                rule,
                directory,
                position,
                user,
            ):
                return batch
        return None

    def has_open_below(self, rule: str, marker: Facts) -> bool:
        """Returns whether a marker would get parts."""
        return bool(
            self._store.rows(
                f"SELECT 1 FROM batches INDEXED BY batches_by_directory WHERE {_BELOW} AND state = 'open' AND "
                f"{_SENDER} = ?3 LIMIT 1",
                rule,
                marker["file"].rpartition("/")[0],
                marker["user"],
            )
        )

    def unfinished_below(self, batch: Batch) -> str:
        """Describes a batch of a subdirectory that the marker must follow, or returns ""."""
        event = self._store.event_of(batch)
        for (number,) in self._store.rows(
            f"SELECT event FROM batches INDEXED BY batches_by_directory WHERE {_BELOW} AND standing != {PART} AND "
            f"(state = 'started' OR state = 'closed' AND marker <= ?3) AND {_SENDER} = ?4 ORDER BY directory, "
            "standing, event LIMIT 1",
            batch.rule,
            batch.directory,
            batch.marker,
            event.facts["user"],
        ):
            other = self._events.get(number)
            return f"event {number}, a {'failed ' if other and other.state == FAILED else ''}batch in a subdirectory"
        return ""

    def parts_with_provisional_files(self, batch: Batch) -> list[Batch]:
        """Returns the parts that may have files whose uploads are unfinished."""
        return self._store.select(
            f"source = ? AND source > 0 AND standing = {PART} AND EXISTS (SELECT 1 FROM batch_names n WHERE "
            "n.event = batches.event AND due_ms > 0)",
            batch.event,
            limit=MAX_GAPS,
        )

    # --- apply ---------------------------------------------------------------------------------------------------
    def adopt(self, number: int) -> None:
        """Makes the parts of a batch that a marker has just closed. It also takes those of a later marker above it."""
        (batch,) = self._store.select("event = ?", number)
        self._store.rows(
            f"UPDATE batches INDEXED BY batches_by_directory SET state = 'closed', standing = {PART}, marker = ?3, "
            f"source = ?4 WHERE {_BELOW} AND {_SENDER} = ?5 AND (state = 'open' OR standing = {PART} AND marker >= ?3 "
            "AND (SELECT length(directory) FROM batches tree WHERE tree.event = batches.source) < length(?2))",
            batch.rule,
            batch.directory,
            batch.marker,
            batch.event,
            self._store.event_of(batch).facts["user"],
        )

    def attach(self, part: Batch, tree: Batch) -> Batch:
        """Makes a new batch a part, for a file that has arrived after the marker."""
        self._store.update(part, state=CLOSED, standing=PART, marker=tree.marker, source=tree.event)
        return self._store.select("event = ?", part.event)[0]

    def release(self, batch: Batch) -> None:
        """Follows a batch that is dropped. Its parts are open again, and a tree that loses a part is incomplete."""
        store = self._store
        store.rows(
            f"UPDATE batches SET state = 'open', standing = {IN_LINE}, marker = 0, source = 0 WHERE source = ? AND "
            f"source > 0 AND standing = {PART}",
            batch.event,
        )
        if batch.standing == PART and batch.files and (tree := store.get(batch.source)):
            store.add_gap(tree, b"", reason=f"event {batch.event}, which had some of its files, was dropped")

    def moved(self, source: str, target: str) -> None:
        """Follows the rename of a directory with batches that have not started."""
        self._store.rows(
            "UPDATE batches INDEXED BY batches_unstarted SET directory = ?2 || substr(directory, length(?1) + 1) WHERE "
            "state != 'started' AND directory >= ?1 AND directory < ?1 || '0' AND "
            "instr(directory || '/', ?1 || '/') = 1",
            source,
            target,
        )

    def merge(self, batch: Batch, budget: int) -> int:
        """Moves about `budget` files of its parts into a batch. Returns the rest, which is 0 if parts may be left."""
        store = self._store
        while budget > 0 and (parts := store.select(f"source = ? AND source > 0 AND standing = {PART}", batch.event)):
            part = parts[0]
            files = self._events.files.page(store.event_of(part), 0, 0, budget)
            subdirectory = part.directory.removeprefix(f"{batch.directory}/")
            for file in files:
                self._move(part, file._replace(facts=file.facts | {SUBDIRECTORY: subdirectory}))
            if len(files) < budget:
                for name, reason in store.rows("SELECT name, reason FROM batch_gaps WHERE event = ?", part.event):
                    store.add_gap(batch, name and bytes_of(f"{subdirectory}/") + name, reason=reason)
                store.update(part, files=0)
                if hold := store.event_of(part).facts.get(DEFERRED_HOLD):
                    self._events.restate(tree := store.event_of(batch), tree.facts | {DEFERRED_HOLD: hold})
                self._events.delete(store.event_of(part))
            budget -= len(files) + PART_COST
        return max(budget, 0)

    def _move(self, part: Batch, file: Event) -> None:
        store = self._store
        (batch,) = store.select("event = ?", part.source)
        self._events.files.remove(part.event, 0, file.item)
        if file.item < part.recorded:
            store.audit(part, file.facts, FILE_REMOVED, f"the marker of batch {batch.event} has taken it")
        self._events.files.put(file._replace(id=batch.event, item=batch.used), 0)
        store.rows(
            "UPDATE OR REPLACE batch_names SET event = ?, name = ?, position = ? WHERE event = ? AND name = ? AND "
            "position = ?",
            *(batch.event, bytes_of(relative_path(file.facts)), batch.used),
            *(part.event, bytes_of(file.facts["name"]), file.item),
        )
        store.update(batch, files=batch.files + 1, used=batch.used + 1, size=batch.size + file.size)
        store.record(batch._replace(used=batch.used + 1), 1)
        if batch.files == MAX_FILES:
            store.add_gap(batch, b"", reason=f"it has more than {MAX_FILES} files")
