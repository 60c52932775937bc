"""Keeps the retry of a failed event from repeating or undoing a later upload to its path. Requires feature level 16.

If the later upload has the same content, its event is the delivery, and the retry ends the failed one as superseded.
Other content may be a correction or the next day's file, which only an administrator can tell. The failed event is
then *outdated*, and is not retried with its whole rule.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from contextlib import suppress

from raftmft.core.audit.kinds import SKIPPED, ActionResult
from raftmft.core.command import RELEASE_0_7
from raftmft.core.rules.corrections.skips import Skips
from raftmft.core.rules.event import HELD
from raftmft.core.rules.events import DONE, FAILED, Event
from raftmft.core.rules.file_lists import options_of
from raftmft.core.rules.markers import FIRST_MARKER
from raftmft.core.rules.retries import next_delivery
from raftmft.core.rules.tables import DATA, MARKER, OPEN_UPLOAD, UPLOADED_AS
from raftmft.core.rules.wiring import RulesDomain
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context

LATER = "later_upload"
"""The fact that outlasts the finished event of a later upload: whether that had the same content, and its ID."""
RETRIED = "retried"
"""The fact of an event that has failed and was retried."""
OUTDATED = "a later upload to its path may be a correction; drop the event, or retry it by its ID to deliver both"
MAX_COMPARED = 100
"""How many unfinished events of the same rule and path are compared with one."""
_VARYING = re.compile(r"\{\{\s*(?!(name|stem|ext|sent_name|path|file|folder|user|rule)\b)")


def _is_same(one: Event, other: Event) -> bool:
    """Markers of different files often have the same content."""
    is_equal = one.content == other.content or one.facts["digest"] == other.facts["digest"] != ""
    return is_equal and MARKER not in (one.role, other.role)


class Reuploads:
    """`record` notes that the event with an ID delivers the file of another one."""

    def __init__(
        self, context: Context, rules: RulesDomain, skips: Skips, record: Callable[[Event, int], None]
    ) -> None:
        self._state = context.state
        self._settings = context.settings
        self._rules = rules
        self._events = rules.events
        self._skips = skips
        self._record = record
        rules.events.replace_retry = self._retry

    def repeated_by(self, event: Event) -> int:
        """Returns the ID of the later event that delivers the content of a failed one, or 0."""
        is_same, number = self._later(event)
        return number if is_same else 0

    def is_outdated(self, event: Event) -> bool:
        """Returns whether a retry would deliver a failed event's file although other content has followed it."""
        is_same, number = self._later(event)
        is_followed = number or self._events.order.markers.is_corrected(event)  # the latter also below level 16
        if is_same or not is_followed or self._events.failed_before(event):
            return False
        rule = self._rules.registry.for_retry(event.rule, event.version)
        assert rule is not None, "a rule with unfinished events cannot be removed"
        if (step := next_delivery(self._events.after_retry(event, rule), rule.spec)) is None:
            return False
        # Where the later file has replaced this one, the action itself skips it (skips.py).
        remaining = rule.spec["actions"][step:]
        targets = [one for one in (options_of(action["line"]) for action in remaining) if one.keys() & {"push", "to"}]
        replaces = [
            (one.get("overwrite") == "yes" or one.get("exists") == "overwrite")
            and not _VARYING.search(one.get("to", ""))
            for one in targets
        ]
        return not (replaces and all(replaces))

    def _later(self, event: Event) -> tuple[bool, int]:
        if event.state != FAILED or event.is_provisional:
            return False, 0
        unfinished = [(_is_same(event, one), one.id) for one in self._others(event, "sequence > ? ORDER BY sequence")]
        is_same, number = max([event.facts.get(LATER, (False, 0)), *unfinished], key=tuple)
        return is_same, number

    def _others(self, event: Event, condition: str, limit: int = MAX_COMPARED) -> list[Event]:
        """Returns unfinished events of the same rule and path. The condition gets the event's sequence."""
        if self._settings.level < RELEASE_0_7 or not event.source or event.facts["event"] != "upload":
            return []
        rows = self._state.db.execute(
            f"SELECT id FROM events INDEXED BY events_by_upload WHERE {OPEN_UPLOAD} AND rule = ? AND {UPLOADED_AS} = "
            f"(SELECT {UPLOADED_AS} FROM events WHERE id = ?) AND {condition} LIMIT {limit}",
            (event.rule, event.id, event.sequence),
        )
        return list(filter(None, (self._events.get(number) for (number,) in rows.fetchall())))

    # --- apply ---------------------------------------------------------------------------------------------------
    def arrived(self, event: Event) -> None:
        """Holds a new event if a retry that may already be running is about to deliver the same content."""
        for earlier in self._others(event, "sequence < ? ORDER BY sequence DESC", 1):
            if earlier.state != FAILED and RETRIED in earlier.facts and _is_same(earlier, event):
                reason = f"the retry of event {earlier.id} delivers the same file; drop this event, or retry it"
                self._rules.holds.hold(event, HELD, f"{reason} to deliver the file a second time")

    def delivered(self, event: Event) -> None:
        """Notes a finished event in the unfinished ones before it."""
        for earlier in self._others(event, "sequence < ? ORDER BY sequence DESC"):
            self._note(earlier, LATER, max(earlier.facts.get(LATER, []), [_is_same(earlier, event), event.id]))

    def _note(self, event: Event, name: str, value: object) -> None:
        facts = json.dumps(event.facts | {name: value}, sort_keys=True)
        self._state.db.execute("UPDATE events SET facts = ? WHERE id = ?", (facts, event.id))

    def _retry(self, event: Event) -> bool:
        """Ends an event instead of retrying it if it is repeated. Returns whether it has done so."""
        if event.state != FAILED or self._settings.level < RELEASE_0_7:
            return False
        if not (later := self.repeated_by(event)):
            self._note(event, RETRIED, True)
            return False
        self._supersede(event, later)
        marker = self._events.get(event.facts[FIRST_MARKER][0]) if FIRST_MARKER in event.facts else None
        if marker is None or marker.state != FAILED:
            return True
        if repeated := self._later(marker)[1]:
            self._supersede(marker, repeated)
        elif (data := self._events.get(later)) and data.state != DONE:  # the marker now announces that one
            self._state.db.execute("UPDATE events SET sequence = ? WHERE id = ?", (data.sequence + 1, marker.id))
        return True

    def _supersede(self, event: Event, later: int) -> None:
        reason = f"superseded by a later upload of the same file (event {later})"
        answer = reason
        with suppress(Refuse):  # its home or folder was removed
            answer += f"; {self._skips.keep(event, 0)}"
        steps = len(self._rules.registry.spec_of(event.version)["actions"])
        for step in range(event.step, steps):
            self._rules.attempts.record(event._replace(step=step), "", ActionResult(SKIPPED, answer))
        self._state.db.execute(
            "INSERT OR REPLACE INTO superseded VALUES (?,?,1,?)",
            (event.id, event.step + 1, f"{event.facts['name']}, {reason}"),
        )
        self._record(event, later)
        role = 0 if event.role == DATA else event.role  # its end must not release a marker
        self._events.end_turn(event._replace(role=role), DONE, step=steps, due_ms=0, error="", size=0, depth=0, ids=b"")
