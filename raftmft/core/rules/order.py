"""Runs the events of one session, or of one sender, in order for each rule, so that a marker never overtakes its data.

Only the first waiting event of such a *queue* may run; the others are *blocked*. Events are ordered by their
`sequence`, which is the Raft index of the client's operation. A file that is pending inspection gets its events later,
but keeps its position: it blocks the queue's later events in the same home or folder.

From feature level 14, each ordered event has its user's name as its `lane`, whatever its rule's `order` is. The current
rule decides whether the session or the lane is the queue, so changing that setting rewrites no events.

A failed event does not block later ones, because one bad file must not stop a sender. Only the events of later markers
fail as well (markers.py).

An event that is AWAITING a confirmation (waits.py) has already sent its file. The later files of its session may
therefore follow up to the same step, and be deleted. All other steps, markers, and the order `sender` wait for it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from raftmft.core.command import RELEASE_0_5, RELEASE_0_6, RELEASE_0_7
from raftmft.core.names import text_of
from raftmft.core.rules.event import Event
from raftmft.core.rules.markers import Markers
from raftmft.core.rules.registry import Facts, RuleRegistry
from raftmft.core.rules.store import ACTION_FAILED, kind_of
from raftmft.core.rules.tables import AWAITING, DATA, MARKER
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State

MAX_COUNTED = 1000


class _Kind(NamedTuple):
    """The SQL for one kind of queue: the table with its index, the waiting events of a key, and its column in held."""

    events: str
    waiting: str
    held: str


_SESSION = _Kind("events INDEXED BY events_in_order", "state = 'waiting' AND session > 0 AND session = ?", "session")
_LANE = _Kind("events INDEXED BY events_in_lane", "state = 'waiting' AND lane != '' AND lane = ?", "user")
_MARKERS = _Kind("events INDEXED BY events_of_markers", f"state = 'waiting' AND role = {MARKER} AND lane = ?", "")


class EventOrder:
    """Maintains the column `blocked`. When it unblocks an event, it adds the event's (member, rule) to `stirred`."""

    def __init__(
        self,
        state: State,
        settings: ClusterSettings,
        registry: RuleRegistry,
        get: Callable[[int], Event | None],
        stirred: set[tuple[str, str]],
    ) -> None:
        self._state = state
        self._settings = settings
        self._registry = registry
        self._get = get
        self.markers = Markers(state, settings, registry, get)
        self._stirred = stirred

    def is_by_sender(self, name: str) -> bool:
        """Returns whether a rule now has the order `sender`."""
        rule = self._registry.all.get(name) if self._settings.level >= RELEASE_0_5 else None
        return rule is not None and rule.spec.get("order") == "sender"

    def columns(self, rule: str, trigger: str, facts: Facts) -> dict[str, Any]:
        """Returns the columns that place a new event in its queue, or none if it is not ordered."""
        if "batch" in facts and trigger != ACTION_FAILED:  # it enters its queue when it starts
            return {"blocked": 1}
        session = facts.get("session", 0)
        if trigger == ACTION_FAILED or not (session or (facts.get("user") and self.is_by_sender(rule))):
            return {}
        return {
            "session": session,
            "sequence": facts.get("sequence", self._state.index),
            "blocked": 1,
            **({"lane": facts["user"]} if self._settings.level >= RELEASE_0_5 else {}),
        }

    def blocker(self, event: Event) -> str:
        """Describes what a blocked event is waiting for, or returns "" if it is in no queue."""
        for kind, key in (self._queue(event), *[(_LANE, event.lane)] * bool(event.lane)):
            first = self._first(kind, key, event.rule, 0) or self._first(kind, key, event.rule, 1)
            if first is not None and first.blocked and (obstacle := self._obstacle(kind, key, first)):
                return obstacle
            if first is not None and first.id != event.id:
                return f"event {first.id}"
        return ""

    def has_queue(self, event: Event) -> bool:
        """Returns whether an event is ordered."""
        return bool(self._queue(event)[1])

    def has_overtaken(self, event: Event) -> bool:
        """Returns whether an earlier event of its session is AWAITING."""
        return self._awaiting(_SESSION, event.session, event) is not None

    def blocked_by(self, event: Event) -> int:
        """Returns how many events of its queue wait for this one, up to MAX_COUNTED."""
        kind, key = self._queue(event)
        if event.blocked or event.state != "waiting" or not key:
            return 0
        return int(
            self._state.db.execute(
                f"SELECT count(*) FROM (SELECT 1 FROM {kind.events} WHERE {kind.waiting} AND rule = ? AND blocked = 1 "
                "LIMIT ?)",
                (key, event.rule, MAX_COUNTED),
            ).fetchone()[0]
        )

    def followers(self, event: Event, limit: int) -> list[int]:
        """Returns the IDs of the first events that are blocked in this one's queue, in their order."""
        kind, key = self._queue(event)
        rows = self._state.db.execute(
            f"SELECT id FROM {kind.events} WHERE {kind.waiting} AND rule = ? AND blocked = 1 "
            "ORDER BY sequence, id LIMIT ?",
            (key, event.rule, limit),
        )
        return [number for (number,) in rows]

    def failed_before(self, event: Event) -> int:
        """For the event of a marker, returns the ID of a failed event of its data. Otherwise returns 0."""
        is_lane = self._queue(event)[0] is _LANE
        in_queue = self.markers.failed_of_sender(event) if is_lane else self.markers.failed_of_session(event)
        return in_queue or self.markers.below(event, "failed")

    # --- apply ---------------------------------------------------------------------------------------------------
    def update(self, event: Event, state: str = "") -> None:
        """Recomputes which events may run. Call this whenever one starts or stops waiting, with its former row."""
        if event.state == "failed" and self._queue(event)[0] is _LANE:  # it must not be mistaken for the running one
            self._state.db.execute("UPDATE events SET blocked = 1 WHERE id = ?", (event.id,))
        self._advance(*self._queue(event), event.rule)
        if not event.lane:
            return
        is_by_sender = self.is_by_sender(event.rule)
        if not is_by_sender:
            self._advance_lane(event.lane, event.rule)
        if event.role == MARKER and state == "failed" and (is_by_sender or self._settings.level >= RELEASE_0_7):
            self.markers.failed(event)
        if self._settings.level >= RELEASE_0_6:
            self._follow_failures(event, state)
        if event.role != DATA:
            return
        if state == "done":
            self.markers.corrected(event)
        for rule in self._rules(_MARKERS, event.lane):
            running = self._first(_LANE, event.lane, rule, 0)
            if running is None or (running.role == MARKER and self.markers.announces(running, event)):
                self._advance_lane(event.lane, rule)

    def _follow_failures(self, event: Event, state: str) -> None:
        markers = self.markers
        if event.role == MARKER and state == "failed":
            markers.assign(event)
        elif event.role == DATA and self._get(event.id) is None:
            markers.release(event, "was dropped; drop this event too, or retry it to deliver it without that file")
        elif event.role == DATA and state == "done":
            markers.release(event)
            for data in markers.failed_uploads(event.lane, event.source):
                if data.rule == event.rule and data.sequence < event.sequence:
                    markers.release(data, "was corrected; drop this event if the marker was repeated, or else retry it")

    def pending_file_left(self, session: int, user: str) -> None:
        """Unblocks the events that were waiting for a file that has stopped being pending."""
        for rule in self._rules(_SESSION, session):
            if not self.is_by_sender(rule):
                self._advance(_SESSION, session, rule)
        for rule in self._rules(_LANE, user) if self._settings.level >= RELEASE_0_5 else ():
            self._advance_lane(user, rule)

    def _advance_lane(self, lane: str, rule: str) -> None:
        """If the rule is no longer ordered by sender, this releases the sessions that waited for another one."""
        if self.is_by_sender(rule):
            self._advance(_LANE, lane, rule)
        elif (first := self._first(_LANE, lane, rule, 1)) is not None and first.session:
            self._advance(_SESSION, first.session, rule)
        elif first is not None:
            self._unblock(first, first.member)

    def _advance(self, kind: _Kind, key: int | str, rule: str) -> None:
        if not key:
            return
        running = self._first(kind, key, rule, 0)
        heads = filter(None, (running, self._first(kind, key, rule, 1)))
        first = min(heads, key=lambda event: (event.sequence, event.id), default=None)
        if first is not None and self._obstacle(kind, key, first):
            first = None
        if running is not None:
            self._state.db.execute(
                f"UPDATE {kind.events} SET blocked = 1 WHERE {kind.waiting} AND rule = ? AND blocked = 0 AND id != ?",
                (key, rule, first.id if first else 0),
            )
        if first is not None:
            # An older event can displace one whose attempt is in progress. Only that one's owner knows when it ends.
            self._unblock(first, running.member if running and kind is _LANE else first.member)

    def _unblock(self, event: Event, member: str) -> None:
        if event.blocked:
            self._state.db.execute("UPDATE events SET blocked = 0, member = ? WHERE id = ?", (member, event.id))
            self._stirred.add((member, event.rule))

    def _queue(self, event: Event) -> tuple[_Kind, int | str]:
        return (_LANE, event.lane) if event.lane and self.is_by_sender(event.rule) else (_SESSION, event.session)

    def _first(self, kind: _Kind, key: int | str, rule: str, blocked: int) -> Event | None:
        row = self._state.db.execute(
            f"SELECT id FROM {kind.events} WHERE {kind.waiting} AND rule = ? AND blocked = ? "
            "ORDER BY sequence, id LIMIT 1",
            (key, rule, blocked),
        ).fetchone()
        return self._get(row[0]) if row else None

    def _awaiting(self, kind: _Kind, key: int | str, event: Event) -> Event | None:
        """Returns the last AWAITING event before this one, which is the one that has completed the fewest steps."""
        row = (
            self._registry.has_waits
            and self._state.db.execute(
                f"SELECT id FROM {kind.events} WHERE {kind.waiting} AND rule = ? AND blocked = {AWAITING} AND "
                "(sequence, id) < (?, ?) ORDER BY sequence DESC, id DESC LIMIT 1",
                (key, event.rule, event.sequence, event.id),
            ).fetchone()
        )
        return self._get(row[0]) if row else None

    def _may_follow(self, event: Event, awaiting: Event) -> bool:
        if event.role == MARKER or event.version != awaiting.version or awaiting.wait.has_more_files:
            return False
        action = self._registry.spec_of(event.version)["actions"][event.step]
        return event.step <= awaiting.step or kind_of(action) == "delete"

    def _rules(self, kind: _Kind, key: int | str) -> Iterator[str]:
        rule = ""
        while row := self._state.db.execute(
            f"SELECT rule FROM {kind.events} WHERE {kind.waiting} AND rule > ? ORDER BY rule LIMIT 1", (key, rule)
        ).fetchone():
            yield (rule := row[0])

    def _obstacle(self, kind: _Kind, key: int | str, first: Event) -> str:
        """Describes what keeps the first event of a queue from running, or returns ""."""
        if row := self._state.db.execute(
            f"SELECT name FROM held CROSS JOIN inodes USING (id) WHERE {kind.held} = ? AND id < ? AND uid = ? AND "
            "session > 0 ORDER BY id LIMIT 1",
            (key, first.sequence, first.tree),
        ).fetchone():
            return f"the inspection of {text_of(row[0])}"
        if (awaiting := self._awaiting(kind, key, first)) and (kind is _LANE or not self._may_follow(first, awaiting)):
            return f"event {awaiting.id}"
        data = self.markers.in_other_rules(first, "waiting") if kind is _LANE else 0
        return f"event {data}" if data else ""
