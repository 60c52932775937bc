"""Finds the data that a marker file announces, so that the marker is not delivered without it.

From feature level 14, an upload event has a `source`, which is the path that the sender uploaded and is inherited along
a chain of rules, and a `role`. With the order `sender`, a marker announces its sender's earlier data in its own rule,
and that from the same source directory in the other rules of its flow. It waits for those events, and fails if one has
failed. It only ever waits for an earlier event, so there is no deadlock.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from posixpath import splitext

from raftmft.core.rules.detached import ORIGINAL_TIME, is_resent
from raftmft.core.rules.event import Event
from raftmft.core.rules.registry import Facts, RuleRegistry
from raftmft.core.rules.store import NOTIFICATIONS, kind_of
from raftmft.core.rules.tables import DATA, FAILED_DATA, MARKER, OPEN_DATA, SOURCE_DIRECTORY
from raftmft.core.state import State

SOURCE = "uploaded_as"
SUFFIXES = (".done", ".ok", ".trg")
MAX_SEARCHED = 2000
"""How many events before a marker are searched for a file of its name. Without one, it announces all files."""
_IS_FOR = (
    "(coalesce(json_extract(facts, '$.own_marker') = ?, 1) OR NOT EXISTS (SELECT 1 FROM events WHERE "
    f"id BETWEEN ? AND ? AND +role = {DATA} AND instr(source || '.', ?) = 1))"
)
"""Data that has failed a marker of its own name does not concern the marker of another file."""
_IS_WITHIN = "(json_extract(facts, '$.has_marker') IS NULL OR instr(source, ?) = 1)"
"""Data that has failed a marker in its own directory concerns only the markers in and above that directory."""
MAX_MARKED = 2000
"""How many failed events one marker records that for. Any others continue to fail all markers."""
MAX_EXAMINED = 16
"""How many events of each other rule are examined for a marker. The events of one rule and directory rarely differ."""


def role_of(facts: Facts, file: int, size: int) -> int:
    """Returns the role of a new event. A file that a failure action has delivered has none."""
    if not file or facts["event"] != "upload" or "failed_event" in facts:
        return 0
    return MARKER if not size or facts[SOURCE].lower().endswith(SUFFIXES) else DATA


def is_named_after(marker: str, data: str) -> bool:
    """Returns whether a name or path such as a.done or a.xml.done is that of the marker for one file, such as a.xml."""
    return f"{data}.".startswith(f"{splitext(marker)[0]}.")


def _is_for_values(marker: Event) -> tuple[str, int, int, str]:
    return marker.source, marker.id - MAX_SEARCHED, marker.id, f"{splitext(marker.source)[0]}."


def _directory(event: Event) -> str:
    return event.source.rpartition("/")[0] + "/"


class Markers:
    """The queries return the ID of an event, or 0 if there is none or the given event is not a marker's."""

    def __init__(self, state: State, registry: RuleRegistry, get: Callable[[int], Event | None]) -> None:
        self._state = state
        self._registry = registry
        self._get = get

    def failed_of_session(self, event: Event) -> int:
        """Finds an earlier failed event of the same rule and session. Here, only an empty upload is a marker."""
        if not (event.session and event.file and not event.size and event.facts["event"] == "upload"):
            return 0
        return int(
            self._state.db.execute(
                "SELECT min(id) FROM events WHERE state = 'failed' AND session = ? AND rule = ? AND size > 0 AND "
                "(sequence, id) < (?, ?)",
                (event.session, event.rule, event.sequence, event.id),
            ).fetchone()[0]
            or 0
        )

    def failed_of_sender(self, event: Event) -> int:
        """Finds a failed event of the data that a marker announces. A new marker does not announce resent data."""
        row = (
            event.role == MARKER
            and self._state.db.execute(
                f"SELECT id FROM events INDEXED BY events_of_failed_data WHERE {FAILED_DATA} AND lane = ? AND rule = ? "
                f"AND (sequence, id) < (?, ?) AND (? OR json_type(facts, '$.{ORIGINAL_TIME}') IS NULL) AND {_IS_FOR} "
                f"AND {_IS_WITHIN} ORDER BY sequence, id LIMIT 1",
                (
                    event.lane,
                    event.rule,
                    event.sequence,
                    event.id,
                    is_resent(event.facts),
                    *_is_for_values(event),
                    _directory(event),
                ),
            ).fetchone()
        )
        return int(row[0]) if row else self.in_other_rules(event, "failed")

    def in_other_rules(self, event: Event, state: str) -> int:
        """Finds an event in this state in which another rule handles data that a marker announces."""
        where = (
            f"FROM events INDEXED BY events_of_data WHERE {OPEN_DATA} AND lane = ? AND {SOURCE_DIRECTORY} = ? "
            "AND state = ?"
        )
        db = self._state.db
        key = (event.lane, _directory(event), state)
        rule = ""
        while event.role == MARKER and (
            row := db.execute(f"SELECT rule {where} AND rule > ? ORDER BY rule LIMIT 1", (*key, rule)).fetchone()
        ):
            for (number,) in db.execute(
                f"SELECT id {where} AND rule = ? AND (sequence, id) < (?, ?) AND {_IS_FOR} "
                "ORDER BY sequence DESC, id DESC LIMIT ?",
                (*key, rule := row[0], event.sequence, event.id, *_is_for_values(event), MAX_EXAMINED),
            ).fetchall():
                if (data := self._get(number)) is not None and self.announces(event, data):
                    return data.id
        return 0

    def announces(self, marker: Event, data: Event) -> bool:
        """Returns whether an event of another rule is part of a marker's flow, rather than of one beside it."""
        registry = self._registry
        rules = self._registry.all
        chain = marker.facts.get("chain", ())
        if marker.rule in (data.rule, *data.facts.get("chain", ())):
            return False
        if is_resent(data.facts) and not is_resent(marker.facts):
            return False
        if data.rule in chain:
            return data.sequence < marker.sequence  # otherwise the marker is its own product
        kinds = set(map(kind_of, registry.spec_of(data.version)["actions"]))
        if kinds <= {*NOTIFICATIONS, "delete"} or not registry.unmet(rules[marker.rule], data.facts):
            return False  # it delivers nothing, or the marker's rule has its own event for that file
        uploaded = marker.facts | registry.facts(
            user=marker.lane, address=marker.facts["address"], size=marker.size, path=marker.source, file=marker.source
        )
        return "push" not in kinds or bool(registry.unmet(rules[data.rule], uploaded))  # or it sends its own marker

    def failed(self, marker: Event) -> None:
        """Keeps a bad file that has its own marker from failing the markers of the files after it."""
        if (data := self._get(self.failed_of_sender(marker))) and is_named_after(marker.source, data.source):
            self._note(data.id, data.facts | {"own_marker": marker.source})
        for number, facts in self._state.db.execute(
            f"SELECT id, facts FROM events INDEXED BY events_of_data WHERE {OPEN_DATA} AND lane = ? AND "
            f"{SOURCE_DIRECTORY} = ? AND state = ? AND rule = ? AND sequence <= ? "
            "ORDER BY sequence DESC, id DESC LIMIT ?",
            (marker.lane, _directory(marker), "failed", marker.rule, marker.sequence, MAX_MARKED),
        ).fetchall():
            if "has_marker" not in (known := json.loads(facts)):
                self._note(number, known | {"has_marker": True})

    def _note(self, number: int, facts: Facts) -> None:
        self._state.db.execute("UPDATE events SET facts = ? WHERE id = ?", (json.dumps(facts, sort_keys=True), number))

    def corrected(self, done: Event) -> None:
        """Keeps the failed events of earlier uploads of the same file from failing further markers."""
        self._state.db.execute(
            f"UPDATE events INDEXED BY events_to_correct SET role = 0 WHERE {FAILED_DATA} AND lane = ? AND rule = ? "
            "AND source = ? AND sequence < ?",
            (done.lane, done.rule, done.source, done.sequence),
        )
