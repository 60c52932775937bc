"""The lists of files that belong to an event. Requires feature level 14.

List 0 has the files of a batch. List N has the results of step N, if they are private or the event has another list.
A *file* is an Event with that file's facts and content, whose `item` is its position in the list. A step whose input
is a list takes one turn for each file, and the event's own `item` is its cursor.

A *private* result has no inode. When its event fails, it is *discarded*: the row keeps its facts and loses its content,
and the node rebuilds it if a later turn needs it. The cursor therefore never goes back, and no delivery is repeated.

One entry cleans up a bounded number of rows. An event that has more is listed in `event_leftovers`, and does not run
until EventFilesSweep has dealt with them.
"""

from __future__ import annotations

import json
import posixpath
import shlex
from collections.abc import Mapping
from functools import lru_cache
from typing import Any

from raftmft.core.command import RELEASE_0_5
from raftmft.core.rules.commands import EventFilesSweep
from raftmft.core.rules.event import ALL_FILES, Event
from raftmft.core.rules.registry import Facts, RuleRegistry
from raftmft.core.rules.store import FAILURE_FACTS, NOTIFICATIONS
from raftmft.core.rules.tables import PRIVATE_CONTENT
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State

MARKER = "marker"
"""The fact of a batch's last file, which conversions pass on unchanged."""

# The facts of a privately unpacked file and of its results. SUBDIRECTORY is its directory in the archive, BASE is the
# archive's own directory, and ENTRY is [its number from 1, the number of files in the archive]. A file of a batch has
# SUBDIRECTORY too, if it is below its marker's directory.
SUBDIRECTORY = "subdirectory"
BASE = "base"
ENTRY = "entry"

MADE_FROM = "made_from"
"""A fact of a private result: [step, position] of its input."""
MADE_AT = "made_at"
"""A fact of a private result, from feature level 15: the Raft index that first stored it."""
LIST_BYTES = "list_bytes"
"""A fact of a private result: the size of its list up to and including it."""
FORMER_NAMES = "former_names"
"""The fact with [step, previous name] for each step that has renamed the file. Rebuilding a result needs them."""
FILES_OF = "files_of"
"""The fact of an event that works on the batch of another event, with that event's ID."""
WITHDRAWN = "withdrawn"
"""The fact of a failed file, or of one in a closed batch, with the Raft index at which its sender deleted it."""
BATCH = "batch"
SENDERS = "senders"
BATCH_FACTS = (BATCH, "count", "names", SENDERS)
"""The facts of a batch's event: its directory, the number of its files and, once it has started, their first names and
(from feature level 15) their senders.
"""
MAX_SENDERS = 20
DEFERRED_HOLD = "deferred_hold"
"""The fact of a batch that is held when it starts (holds.py): the kind of the hold, and its reason."""
_LIST_FACTS = (*BATCH_FACTS, MARKER, SUBDIRECTORY, BASE, ENTRY, MADE_FROM, MADE_AT, LIST_BYTES, FORMER_NAMES, FILES_OF)
_SHARED = (FILES_OF, *BATCH_FACTS)

FOR_EACH_FILE = ("push", "command", "copy", "move", "rename", "delete", "encrypt", "decrypt", "convert", "unzip")
_PLACING = {"copy", "move", "rename"}
_INCIDENTAL_OPTIONS = (
    "timeout",
    "overwrite",
    "exists",
    "limit",
    "entries",
    "temporary",
    "host_key",
    "key",
    "password",
    "passphrase",
    "ssh_rsa",
)
"""Changing these does not make the files that a step has completed obsolete."""
ALL_LISTS = -1
NO_LIST = 1 << 30
CLEANED_WITH_EVENT = 8
CLEANED_BY_SWEEP = 1000
_DISCARD = "UPDATE event_files SET file_version = 0, size = 0, depth = 0, ids = x''"
Spec = dict[str, Any]


def has_private_results(spec: Spec) -> bool:
    """Returns whether the results of a rule's steps without to= are private."""
    return spec.get("results") == "private"


def has_other_senders(facts: Mapping[str, Any]) -> bool:
    """Returns whether the fact `user` alone would misstate who has sent the files of a batch."""
    return facts.get(SENDERS, "") not in ("", facts["user"])


def relative_path(facts: Mapping[str, Any]) -> str:
    """Returns the path of a file in its batch or archive."""
    return posixpath.join(str(facts.get(SUBDIRECTORY, "")), str(facts["name"]))


def is_discarded(file: Event) -> bool:
    """Returns whether a file is a private result that must be rebuilt before it is used."""
    return MADE_FROM in file.facts and not file.file_version


def without_list_facts(facts: Facts) -> Facts:
    """Returns the facts that the events of other rules inherit."""
    return {name: value for name, value in facts.items() if name not in (*_LIST_FACTS, WITHDRAWN)}


def comparable_lines(spec: Spec) -> list[str]:
    """Returns the lines by which a retry finds the first changed step. Only a private unzip has results, so it differs
    from a visible one. All other results remain usable when the setting changes.
    """
    return [
        line + " private=yes" * (has_private_results(spec) and line.startswith("unzip") and "to" not in work_of(line))
        for line in (action["line"] for action in spec["actions"])
    ]


def awaits_marker(spec: Spec, event: Event) -> bool:
    """Returns whether a batch has put files into a place to which it has yet to deliver its marker."""
    steps = [work_of(action["line"]) for action in spec["actions"]]
    current, *later = steps[event.step :]
    # A command that precedes a delivery only checks or converts the files.
    is_delivery = current.keys() & {"push", *_PLACING} or (
        "command" in current
        and not current.keys() & {"to", "name"}
        and not any(step.keys() & {"push", "copy"} for step in later)
    )
    is_interrupted = any(
        0 < record.files < ALL_FILES and step.keys() & {"push", *_PLACING}
        for step, record in zip(steps[event.step :], event.step_records[event.step :], strict=False)
    )
    if is_interrupted or (event.item and is_delivery):
        return True
    begun = steps[: event.step + bool(event.item or ("unzip" in current and event.progress))]
    converted = {
        posixpath.dirname(step["to"] + "/" * ("unzip" in step))
        for step in begun
        if "to" in step and not step.keys() & {"push", *_PLACING, *NOTIFICATIONS}
    }
    return any(posixpath.dirname(step["to"]) in converted for step in (current, *later) if step.keys() & _PLACING)


def options_of(line: str) -> dict[str, str]:
    """Returns the options that an action's line gives. The action's name is a key too."""
    return dict(_parsed_options(line))


@lru_cache(1024)
def _parsed_options(line: str) -> Mapping[str, str]:
    """shlex reads one character at a time, and a line is needed several times for each event."""
    words = (word.partition("=") for word in shlex.split(line))
    return {name: value for name, _, value in words}


def work_of(line: str) -> dict[str, str]:
    """Like `options_of`, but only the options that decide what the action delivers, and where."""
    return {name: value for name, value in options_of(line).items() if name not in _INCIDENTAL_OPTIONS}


class FileLists:
    """Stores the lists. Below feature level 14, all of them are empty."""

    def __init__(self, state: State, settings: ClusterSettings, registry: RuleRegistry) -> None:
        self._state = state
        self._settings = settings
        self._registry = registry

    def page(self, event: Event, step: int, start: int = 0, limit: int = 100) -> list[Event]:
        """Returns up to `limit` files of a list, from the position `start`."""
        return self._files(event, step, "AND position >= ? ORDER BY position LIMIT ?", start, limit)

    def first(self, event: Event, step: int, start: int = 0) -> Event | None:
        """Returns the first file of a list from the position `start`."""
        return next(iter(self.page(event, step, start, 1)), None)

    def last(self, event: Event, step: int) -> Event | None:
        """Returns the last file of a list."""
        return next(iter(self._files(event, step, "ORDER BY position DESC LIMIT 1")), None)

    def end(self, event: Event, step: int) -> int:
        """Returns the position of the next file that is appended to a list."""
        return last.item + 1 if (last := self.last(event, step)) else 0

    def count(self, number: int, step: int, below: int = 1 << 62) -> int:
        """Returns the number of files before a position in a list. It reads all of them."""
        rows = self._rows(
            "SELECT count(*) FROM event_files WHERE event = ? AND step = ? AND position < ?", number, step, below
        )
        return rows[0][0] if rows else 0

    def senders(self, event: Event) -> str:
        """Names the users who have sent the files and the marker of a batch. It reads the whole list."""
        rows = self._rows(
            "SELECT DISTINCT json_extract(facts, '$.user') FROM event_files WHERE event = ? AND step = 0 ORDER BY 1",
            event.id,
        )
        users = [user for (user,) in rows if user]
        named = ", ".join(users[:MAX_SENDERS])
        return named if len(users) <= MAX_SENDERS else f"{named} and {len(users) - MAX_SENDERS} more"

    def has_any(self, event: Event, from_step: int = 0) -> bool:
        """Returns whether the event has a list."""
        return bool(
            self._rows(
                "SELECT 1 FROM event_files WHERE event = ? AND step >= ? LIMIT 1", _owner(event, from_step), from_step
            )
        )

    def current(self, event: Event, step: int) -> Event | None:
        """Returns the file of a list that the event's turn works on, or the event itself if its action concerns several
        files as a whole. Returns None if there is no such list.
        """
        if (file := self.first(event, step, event.item)) is None or (action := self._action(event)) in FOR_EACH_FILE:
            return file
        if action != "zip":
            return file if step else event
        return event if not file.facts.get(MARKER) and (ENTRY in file.facts or self.first(event, 0)) else file

    def next_item(self, event: Event, step: int) -> int:
        """Returns the cursor after a successful turn on a list, or 0 if that has completed the event's step."""
        if not (files := self.page(event, step, event.item, 2))[1:]:
            return 0
        if (action := self._action(event)) == "zip" and (last := self.last(event, step)) and last.facts.get(MARKER):
            return last.item
        return files[1].item if action in FOR_EACH_FILE else 0

    def can_continue(self, event: Event, spec: Spec) -> bool:
        """Returns whether the files that the event's current step has completed still count under a changed rule."""
        before = self._registry.spec_of(event.version)
        old, new = ([work_of(line) for line in comparable_lines(one)[event.step :][:1]] for one in (before, spec))
        has_other_input = (
            has_private_results(before) != has_private_results(spec)
            and self.has_any(event, 1)
            and self._action(event) in ("copy", "move", "rename")
        )
        return old == new and not has_other_input

    def leftover(self, number: int = 0) -> int:
        """Returns the lowest ID, from `number`, of an event that needs EventFilesSweep, or 0."""
        rows = self._rows("SELECT event FROM event_leftovers WHERE event >= ? ORDER BY event LIMIT 1", number)
        return rows[0][0] if rows else 0

    # --- apply ---------------------------------------------------------------------------------------------------
    def append(self, file: Event, step: int = 0) -> int:
        """Adds a file to the end of a list, and returns its position."""
        position = self.end(file, step)
        self.put(file._replace(item=position), step)
        return position

    def put(self, file: Event, step: int) -> None:
        """Stores a file at its position in a list. Another event's list is not changed, so its retry has the names."""
        if _owner(file, step) != file.id:
            return
        self.remove(_owner(file, step), step, file.item)
        facts = {name: value for name, value in file.facts.items() if name not in _SHARED}
        self._rows(
            "INSERT INTO event_files (event, step, position, facts, file, file_version, tree, size, depth, ids, "
            "is_private) VALUES (?,?,?,?,?,?,?,?,?,?,?)",
            _owner(file, step),
            step,
            file.item,
            json.dumps(facts, sort_keys=True),
            file.file,
            file.file_version,
            file.tree,
            file.size,
            file.depth,
            file.ids,
            MADE_FROM in facts and not file.file,
        )

    def remove(self, number: int, step: int, position: int) -> None:
        """Removes a file from a list."""
        self._rows("DELETE FROM event_files WHERE event = ? AND step = ? AND position = ?", number, step, position)

    def discard(self, file: Event, step: int) -> None:
        """Discards a file if it is a private result."""
        self._rows(f"{_DISCARD} WHERE event = ? AND step = ? AND position = ? AND is_private", file.id, step, file.item)

    def discard_all(self) -> None:
        """Discards all private results of a restored state, because no backup has their content."""
        self._rows(f"{_DISCARD} WHERE {PRIVATE_CONTENT}")

    def clean(self, number: int, after_step: int) -> None:
        """Deletes an event's lists after a step, and discards the private results in the others."""
        if self._rows("SELECT 1 FROM event_files WHERE event = ? LIMIT 1", number):
            self._rows(
                "INSERT INTO event_leftovers VALUES (?1, ?2) ON CONFLICT (event) DO UPDATE SET "
                "after_step = min(after_step, ?2)",
                number,
                after_step,
            )
            self.sweep(EventFilesSweep(number), CLEANED_WITH_EVENT)

    def sweep(self, command: EventFilesSweep, limit: int = CLEANED_BY_SWEEP) -> dict[str, Any]:
        """Applies EventFilesSweep."""
        db = self._state.db
        number = command.event
        some = "WHERE (event, step, position) IN (SELECT event, step, position FROM event_files"
        for (after_step,) in self._rows("SELECT after_step FROM event_leftovers WHERE event = ?", number):
            limit -= db.execute(
                f"DELETE FROM event_files {some} WHERE event = ? AND step > ? ORDER BY 2, 3 LIMIT ?)",
                (number, after_step, limit),
            ).rowcount
            limit -= db.execute(
                f"{_DISCARD} {some} INDEXED BY event_files_private WHERE event = ? AND "
                f"{PRIVATE_CONTENT} ORDER BY 2, 3 LIMIT ?)",
                (number, limit),
            ).rowcount
            if limit:
                db.execute("DELETE FROM event_leftovers WHERE event = ?", (number,))
        return {}

    def _action(self, event: Event) -> str:
        actions = self._registry.spec_of(event.version)["actions"][event.step :]
        return str(actions[0]["line"]).partition(" ")[0] if actions else ""

    def _files(self, event: Event, step: int, clause: str, *values: int) -> list[Event]:
        if not self._state.cache.may_have_rows["event_files"]:
            return []
        rows = self._rows(
            "SELECT position, facts, file, file_version, tree, size, depth, ids FROM event_files "
            f"WHERE event = ? AND step = ? {clause}",
            _owner(event, step),
            step,
            *values,
        )
        shared = {name: event.facts[name] for name in ("key", "event", *_SHARED, *FAILURE_FACTS) if name in event.facts}
        return [
            event._replace(
                item=position,
                facts=json.loads(facts) | shared,
                file=file,
                file_version=version,
                tree=tree,
                size=size,
                depth=depth,
                ids=ids,
            )
            for position, facts, file, version, tree, size, depth, ids in rows
        ]

    def _rows(self, sql: str, *values: Any) -> list[Any]:
        return self._state.db.execute(sql, values).fetchall() if self._settings.level >= RELEASE_0_5 else []


def _owner(event: Event, step: int) -> int:
    return event.id if step else int(event.facts.get(FILES_OF, event.id))
