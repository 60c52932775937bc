"""Assigns each upload to one batch, and follows what happens to it until that batch is closed."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from raftmft.core.audit.kinds import NO_EFFECT
from raftmft.core.command import RELEASE_0_6
from raftmft.core.fs.namespace import FILE_MODE, Namespace, Resolved
from raftmft.core.identity.access.permissions import Principal
from raftmft.core.names import bytes_of, path_text, text_of
from raftmft.core.rules.batches.store import (
    IN_LINE,
    MARKER_POSITION,
    MAX_FILES,
    MAX_GAPS,
    OPEN,
    PART,
    SET_ASIDE,
    Batch,
    BatchEntry,
    BatchStore,
)
from raftmft.core.rules.batches.trees import Trees
from raftmft.core.rules.events import DONE, HELD_MS, Event, Events
from raftmft.core.rules.file_lists import MARKER
from raftmft.core.rules.missing import BEGUN, NOT_ACCEPTED, REFUSED, MissingFiles
from raftmft.core.rules.registry import SIZES, Facts, RuleRegistry, StoredRule, beside, is_marker, without
from raftmft.core.rules.restorable import if_superseded
from raftmft.core.rules.store import is_batched
from raftmft.core.rules.uploads import UPLOAD, UploadEvents
from raftmft.core.state import State

MAX_EXAMINED = 100
"""How many of a directory's newest batches can still get a late file."""
LATE_MS = 3_600_000
"""How long a failed batch still takes an awaited file or a repeated marker. Tomorrow's have the same names."""
QUEUE_WAS_FULL = "files were missed while the rule's queue was full"
NOT_COLLECTED = "arrived while the rule did not apply to it"
NO_SPACE = "was refused for its size or a quota"
"""It is part of the stored format, and cannot be reworded."""
Files = Sequence[tuple[Facts, int]]
Absent = tuple[bytes, str, int, str]
"""The name and the sender of a file that a batch lacks, and `since` and `reason` of its gap."""


def _position(facts: Facts, sequence: int) -> int:
    """Returns the Raft index that places a file before or after a marker. A marker counts from its end."""
    return sequence if MARKER in facts else min(sequence, int(facts.get(BEGUN, sequence)))


def _interrupted(batch: Batch) -> str:
    return f"batch interrupted {batch.parent}"


class Collector:
    """Takes the place of `Events.add_all` for the rules that have batches. Nothing here raises Refuse."""

    def __init__(
        self,
        state: State,
        namespace: Namespace,
        registry: RuleRegistry,
        events: Events,
        uploads: UploadEvents,
        store: BatchStore,
        missing: MissingFiles,
    ) -> None:
        self._state = state
        self._namespace = namespace
        self._registry = registry
        self._events = events
        self._uploads = uploads
        self._store = store
        self._missing = missing
        self.trees = Trees(events, store)
        self.max_files = MAX_FILES

    def may_select(self, rule: StoredRule, facts: Facts, name: bytes, user: str) -> bool:
        """Returns whether a user's unfinished upload beside the file with these facts could join the rule's batch."""
        unknown = (*SIZES, "networks", "protocols", *("names",) * self._namespace.fresh.is_temporary(name))
        return not self._registry.unmet(
            without(rule, *unknown), {**beside(facts, text_of(name)), "user": user, "folder": facts["folder"]}
        )

    def add(self, rule: StoredRule, subjects: Files, delay_ms: int) -> None:
        """Adds the files of one request to the batches of their directories, with the markers last."""
        directories: dict[str, tuple[list[Any], list[Any]]] = {}
        for facts, file in subjects:
            if file:
                both = directories.setdefault(facts["file"].rpartition("/")[0], ([], []))
                both[is_marker(rule.spec, facts)].append((facts, file))
        for files, markers in directories.values():
            for group in filter(None, (files, *([(facts | {MARKER: True}, file)] for facts, file in markers))):
                self._add(rule, group, delay_ms and self._state.stamp_ms + delay_ms)

    def awaiting(self, facts: Facts) -> list[StoredRule]:
        """Returns the rules whose next marker would announce a file that has not been published."""
        if self._namespace.profiles.is_private(facts["file"]):
            return []
        return [
            rule
            for rule in self._registry.candidates(UPLOAD, facts)  # a rule with a marker is one for any name
            if rule.spec.get("batch_marker")
            and rule.name not in facts.get("chain", ())
            and not is_marker(rule.spec, facts)
            and self.may_select(rule, facts, bytes_of(facts["name"]), facts["user"])
        ]

    def is_awaited(self, principal: Principal, target: Resolved) -> bool:
        """Returns whether a marker would announce an upload to this name, which must then be live from its open on."""
        if self._namespace.profiles.catalog.level < RELEASE_0_6 or not self._registry.has(UPLOAD):
            return False
        return bool(self.awaiting(self._registry.facts(user=principal.user, path=path_text(target.path))))

    def unrenamed(self, batch: Batch, now_ms: int) -> list[bytes]:
        """Returns the temporary names of the complete uploads that a batch waits for at feature level 15."""
        if self._namespace.profiles.catalog.level != RELEASE_0_6:
            return []
        return [
            name
            for name, user in self._namespace.fresh.unrenamed(batch.parent, batch.marker, now_ms)
            if self.may_select(self._registry.all[batch.rule], self._store.event_of(batch).facts, name, user)
        ]

    def refused(self, facts: Facts, sequence: int = 0, reason: str = NOT_ACCEPTED) -> None:
        """Notes that a file was not let through. `sequence` is its position, unless that is the current entry."""
        if self._missing.is_on and "chain" not in facts:
            self._missing.refused(facts, sequence or self._state.index, REFUSED if reason == NO_SPACE else reason)
            return
        if (where := self._namespace.sent_names.locate(facts["file"])) is None:
            return
        facts = facts | {"sequence": sequence or self._state.index}
        for rule in self.awaiting(facts):
            if (batch := self._batch_for(rule, where[0], facts)) and not self._store.entries(
                batch, "name = ? AND file_version >= ? AND ?", where[1], sequence, reason == NO_SPACE
            ):
                self._store.add_gap(batch, where[1], reason=reason)

    def left(self, record: dict[str, Any]) -> None:
        """Follows the audit record of a removal or a rename. Only its sender can take a file out of a batch."""
        store = self._store
        user = record["user"] or ""
        is_rename = record["kind"] == "rename"
        was_taken = record["outcome"].startswith(NO_EFFECT)  # a failure action may have moved the file
        if not (
            ((self._missing.is_on and record["address"]) or store.select("1"))
            and record["path"]
            and (record["outcome"].startswith("ok") or was_taken)
        ):
            return
        old, new = (
            self._registry.facts(user=user, path=path or "", file="" if record["address"] else path or "")
            for path in (record["path"], is_rename and record["target"])
        )
        if self._missing.is_on and record["address"] and not was_taken:
            self._missing.left(old, new if is_rename else None, record["session"])
            if is_rename:
                self.trees.moved(old["file"], new["file"])
        where, target = (self._namespace.sent_names.locate(facts["file"]) for facts in (old, new))
        if where is None or (record["address"] and self._namespace.lookup(*where)):  # a rule records first
            return
        if target and not was_taken:
            self.renamed(where, target)
        for batch in store.select("parent = ? AND state != 'open'", where[0], limit=MAX_EXAMINED * store.has_repairs):
            is_beside = target and target[0] == where[0]
            if not (is_beside and self.may_select(self._registry.all[batch.rule], old, bytes_of(new["name"]), user)):
                store.withdraw(batch, old["name"], user)
        if was_taken:
            return
        for batch in store.select("parent = ? AND state != 'started'", where[0], limit=MAX_GAPS):
            rule = self._registry.all[batch.rule]
            for entry in store.entries(batch, "name = ?", where[1]):
                if batch.state != OPEN or entry.facts["user"] != user:
                    store.detach(batch, entry.name)
                    continue
                store.remove(batch, entry, f"its sender has {'renamed' if is_rename else 'deleted'} it")
                moved = entry.facts | {key: new[key] for key in ("path", "file", "name", "folder")}
                moved |= {"sent_as": [], "sequence": self._state.index}
                # Unless all of this applies, the rename is an upload, or no match.
                if (
                    target
                    and old["folder"] == new["folder"]
                    and is_batched(rule.spec)
                    and not self._uploads.unmet(rule, moved)
                ):
                    self.add(rule, [(moved, entry.file)], 0)
                self._discard_if_empty(batch)

    def renamed(self, source: tuple[int, bytes], target: tuple[int, bytes]) -> None:
        """Follows the rename of a file that a batch may be waiting for. Each end is a directory and a name."""
        for batch in self._store.select("parent = ? AND state != 'started'", source[0], limit=MAX_GAPS):
            if self._fill_gap(batch, source[1]) and target[0] == source[0]:
                self._store.add_gap(batch, target[1])

    def delayed(self, file: int, version: int, due_ms: int | None) -> None:
        """Follows a provisional upload: it is final at `due_ms` or, with None, its events are withdrawn."""
        store = self._store
        if self._missing.is_on and (due_ms is None or due_ms >= self._state.stamp_ms + HELD_MS):
            self._missing.continued(file, is_held=due_ms is not None or not version)
        for number, name in store.rows(
            "SELECT event, name FROM batch_names WHERE file = ? AND due_ms > 0 ORDER BY event, name", file
        ):
            (batch,) = store.select("event = ?", number)
            for entry in store.entries(batch, "name = ? AND ? IN (0, file_version)", name, version):
                if due_ms is not None:
                    store.rows("UPDATE batch_names SET due_ms = ? WHERE event = ? AND name = ?", due_ms, number, name)
                elif version and self._missing.is_on:
                    self._withdraw(batch, entry)
                elif version:
                    store.remove(batch, entry, "it was only a part of the upload")
                    store.add_gap(batch, name, self._state.index)
                elif entry.due_ms > self._state.stamp_ms and not store.select(
                    "parent = ? AND rule = ? AND event > ?", batch.parent, batch.rule, number
                ):
                    store.add_gap(batch, name)

    def _withdraw(self, batch: Batch, entry: BatchEntry) -> None:
        """Removes a provisional file. It returns by its fact BEGUN, and a marker by its gap, unless nothing is left."""
        store = self._store
        store.remove(batch, entry, "its sender has renamed, extended or deleted it")
        if entry.position == MARKER_POSITION:
            store.add_gap(batch, entry.name, self._state.index)
        if not store.rows(
            "SELECT 1 FROM event_files WHERE event = ?1 UNION ALL SELECT 1 FROM batch_gaps WHERE event = ?1 AND "
            "reason != '' UNION ALL SELECT 1 FROM batches WHERE source = ?1 AND source > 0 LIMIT 1",
            batch.event,
        ):
            self._events.delete(store.event_of(batch))

    def _add(self, rule: StoredRule, files: Files, due_ms: int) -> None:
        store = self._store
        facts = files[0][0]
        parent = (self._namespace.sent_names.locate(facts["file"]) or (0,))[0]
        if (batch := self._batch_for(rule, parent, self._as_uploaded(*files[0]))) is None:
            store.miss(rule, len(files) - 1)
            return
        if batch.used or batch.state != OPEN or store.rows("SELECT 1 FROM batch_gaps WHERE event = ?", batch.event):
            files = [(one, file) for one, file in files if self._make_way(batch, one, file)]
        if MARKER not in facts and batch.files + len(files) > self.max_files and rule.spec.get("batch_marker"):
            store.miss(rule, len(files))
            store.add_gap(batch, b"", reason=f"it has more than {self.max_files} files")
        elif files:
            store.append(batch, files, due_ms)
            if MARKER in facts and (batch.state == OPEN or batch.standing == PART):
                self._close(rule, batch, facts)
            elif MARKER in facts and facts.get("before") and self._missing.is_on:  # it has got another path
                store.close(batch, facts)
            elif (
                batch.state == OPEN
                and batch.files + len(files) >= self.max_files
                and (not rule.spec.get("batch_marker"))
            ):
                store.close(batch)

    def _as_uploaded(self, facts: Facts, file: int) -> Facts:
        """At feature level 15, gives a file that has just lost its temporary name the position of its upload."""
        if self._namespace.profiles.catalog.level != RELEASE_0_6 or MARKER in facts:
            return facts
        directory, _, name = facts.get("before", "").rpartition("/")
        is_in_place = bool(name) and directory == facts["path"].rpartition("/")[0]
        content = is_in_place and self._namespace.fresh.is_temporary(bytes_of(name)) and self._namespace.content(file)
        return facts | {"sequence": min(content[0], facts.get("sequence") or content[0])} if content else facts

    def _make_way(self, batch: Batch, facts: Facts, file: int) -> bool:
        """Removes what a new file replaces in its batch. Returns False if the batch already has this file."""
        self._fill_gap(batch, name := bytes_of(facts["name"]))
        for entry in self._store.entries(batch, "name = ?", name):
            if entry.file == file and self._namespace.is_current(file, entry.version):
                return False
            if entry.facts["user"] == facts["user"] or MARKER in facts:
                self._store.remove(
                    batch, entry, f"a newer upload has replaced it{self.keep(batch, entry.position, facts)}"
                )
        return True

    def keep(self, batch: Batch, position: int, newer: Facts) -> str:
        """Puts replaced content into the trash, like any other that is superseded. Returns a clause that says so."""
        _, tree, path = newer["file"].split("/", 2)
        old = self._events.files.first(self._store.event_of(batch), 0, position)
        if not (old and old.size and (root := self._namespace.sent_names.locate(f"/{tree}/_"))):
            return ""
        version = self._namespace.gate.protect_content(
            root[0],
            f"/{path}",
            old.file_version,
            old.content,
            old.facts["digest"],
            FILE_MODE,
            old.facts["time"] // 1000,
            if_superseded(self._registry.all[batch.rule].spec),
        )
        return f"; the trash has it as version {version}"

    def _fill_gap(self, batch: Batch, name: bytes) -> bool:
        return bool(
            self._state.db.execute(
                "DELETE FROM batch_gaps WHERE event = ? AND name = ? AND (reason = '' OR ?)",
                (batch.event, name, batch.state == OPEN),
            ).rowcount
        )

    def _batch_for(self, rule: StoredRule, parent: int, facts: Facts) -> Batch | None:
        """Returns the batch to which a file belongs, or None if that is new and the rule's queue is full."""
        store = self._store
        sequence = facts.get("sequence") or self._state.index
        batches = [
            Batch(*row)
            for row in store.rows(
                "SELECT * FROM batches WHERE parent = ? AND rule = ? AND state != 'started' "
                "ORDER BY event DESC LIMIT ?",
                parent,
                rule.name,
                MAX_EXAMINED,
            )
        ][::-1]
        has_new_files = self._missing.is_on and MARKER in facts and self.trees.has_open_below(rule.name, facts)
        for batch in batches:
            is_last = batch is batches[-1] and not has_new_files
            if batch.state != OPEN and self._is_late_for(batch, facts, sequence, is_last=is_last):
                return batch
        if self._missing.is_on and (
            tree := self.trees.above(rule.name, facts["file"], facts["user"], _position(facts, sequence))
        ):
            part = self._open(rule, parent, facts)
            return part and self.trees.attach(part, tree)
        batches = [batch for batch in batches if batch.standing != PART]
        current = batches[-1] if batches and batches[-1].state == OPEN else self._open(rule, parent, facts)
        # A marker that is pending inspection has ended its batch, even if this file was inspected sooner.
        for number, name, user in (
            store.rows(
                "SELECT id, name, user FROM held WHERE +parent = ? AND id > ? AND id < ? ORDER BY id",
                parent,
                max((batch.marker for batch in batches), default=0),
                sequence,
            )
            if rule.spec.get("batch_marker")
            else ()
        ):
            if current and is_marker(rule.spec, {"name": text_of(name)}) and self.may_select(rule, facts, name, user):
                self._close(rule, current, facts | beside(facts, text_of(name)) | {"sequence": number, "user": user})
                store.add_gap(current, name, number)
                current = self._open(rule, parent, facts)
        return current

    def _is_late_for(self, batch: Batch, facts: Facts, sequence: int, *, is_last: bool) -> bool:
        """Returns whether a file belongs to a closed batch.

        It does if it is awaited, precedes the marker, or fills a placeholder.
        """
        store = self._store
        name = bytes_of(facts["name"])
        same = store.entries(batch, "name = ?", name)
        if (
            MARKER in facts
            and not any(entry.position == MARKER_POSITION for entry in same)
            and store.rows(
                "SELECT 1 FROM event_files WHERE event = ? AND step = 0 AND position = ?", batch.event, MARKER_POSITION
            )
        ):
            return False
        if batch.standing == SET_ASIDE and self._state.stamp_ms > store.event_of(batch).due_ms + LATE_MS:
            return sequence <= batch.marker
        if (sequence if batch.standing == SET_ASIDE else _position(facts, sequence)) <= batch.marker or store.rows(
            "SELECT 1 FROM batch_gaps WHERE event = ? AND name = ? AND reason = ''", batch.event, name
        ):
            return True
        return is_last and any(
            MARKER in facts or (facts["size"] and not entry.size and entry.due_ms > self._state.stamp_ms)
            for entry in same
        )

    def _open(self, rule: StoredRule, parent: int, facts: Facts) -> Batch | None:
        batch = self._store.open(rule, parent, facts)
        subject = f"batch missed {parent}"
        if batch and self._events.mark(rule.name, subject):
            self._store.add_gap(batch, b"", reason=QUEUE_WAS_FULL)
        self._events.set_mark(rule.name, subject, int(batch is None and MARKER not in facts))
        return batch

    def _close(self, rule: StoredRule, batch: Batch, marker: Facts) -> None:
        """Closes a batch at its marker, and notes the files that should have preceded that."""
        store = self._store
        event = self._store.event_of(batch)
        store.close(batch, marker)
        absent = self._uncollected(rule, batch, event, marker)
        if self._missing.is_on:
            store.update(batch, standing=IN_LINE, source=0)
            self.trees.adopt(batch.event)
        else:
            absent = self._unfinished_below_16(rule, batch, event, marker) + absent
        for name, user, since, reason in absent:
            if (
                not is_marker(rule.spec, {"name": text_of(name)})
                and self.may_select(rule, marker, name, user)
                and not (since and store.entries(batch, "name = ? AND file_version >= ?", name, since))
            ):
                store.add_gap(batch, name, since, reason)
                # Below feature level 16, the next batch then ignores this attempt.
                self._events.set_mark(rule.name, _interrupted(batch), marker.get("sequence") or self._state.index)
        # The key of a delivered file ends with the ID of the event that has delivered it.
        source = self._events.get(int(marker["key"].rpartition("-")[2])) if marker.get("chain") else None
        if (
            source
            and source.state != DONE
            and source.rule != rule.name
            and any(action["line"].startswith("unzip") for action in self._registry.spec_of(source.version)["actions"])
        ):
            store.update(batch, source=source.id)

    def _unfinished_below_16(self, rule: StoredRule, batch: Batch, event: Event, marker: Facts) -> list[Absent]:
        """Returns anyone's interrupted and open uploads in a batch's directory. missing.py has replaced this."""
        store = self._store
        sequence = marker.get("sequence") or self._state.index
        interrupted = store.rows(
            "SELECT a.name, u.name, a.id, '' FROM attempts a JOIN users u USING (uid) WHERE parent = ? AND +a.id > ? "
            "AND +a.id < ? ORDER BY 1, 3 LIMIT ?",
            batch.parent,
            max(event.version, self._events.mark(rule.name, _interrupted(batch))),
            sequence,
            MAX_GAPS,
        )
        absent = [row for row in interrupted if not self._namespace.fresh.is_temporary(row[0])]
        absent += store.rows(
            "SELECT p.name, u.name, p.id * (file = 0 OR truncate), '' FROM uploads p JOIN users u USING (uid) WHERE "
            "parent = ?1 AND base >= 0 AND p.id < ?2 UNION ALL SELECT r.name, u.name, r.id, '' FROM resumable r JOIN "
            "users u USING (uid) WHERE parent = ?1 AND NOT is_complete AND r.id < ?2 ORDER BY 1, 3",
            batch.parent,
            sequence,
        )
        return absent

    def _uncollected(self, rule: StoredRule, batch: Batch, event: Event, marker: Facts) -> list[Absent]:
        """Returns the files that have arrived while an earlier version of the rule did not apply to them."""
        store = self._store
        if rule.version == event.version:
            return []
        return [
            (name, marker["user"], 0, NOT_COLLECTED)
            for name, size in store.rows(
                "SELECT name, size "
                "FROM (SELECT name, inode FROM dentries WHERE parent = ? ORDER BY name LIMIT ?) d "
                "JOIN inodes ON id = inode WHERE version > ? AND version < ? "
                "AND NOT EXISTS (SELECT 1 FROM batch_names WHERE event = ? AND name = d.name) "
                "ORDER BY name LIMIT ?",
                batch.parent,
                MAX_FILES,
                event.facts["index"],
                rule.version,
                batch.event,
                MAX_GAPS,
            )
            if not self._uploads.unmet(rule, marker | beside(marker, text_of(name)) | {"size": size})
        ]

    def _discard_if_empty(self, batch: Batch) -> None:
        if self._store.select(
            "event = ?1 AND state = 'open' AND files = 0 AND NOT EXISTS (SELECT 1 FROM batch_gaps WHERE event = ?1)",
            batch.event,
        ):
            self._events.delete(self._store.event_of(batch))
