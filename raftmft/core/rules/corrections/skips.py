"""Decides whether a file is superseded, keeps its source restorable, and remembers the steps that were skipped.

Only the one delivery is skipped, because the event's other destinations may still need the file.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from raftmft.core.audit.kinds import SKIPPED, ActionResult
from raftmft.core.command import Handlers
from raftmft.core.fs.namespace import FILE_MODE, Namespace
from raftmft.core.outcome import Code
from raftmft.core.retention.enforcement.minimum_periods import NO_MINIMUM, MinimumPeriod
from raftmft.core.rules.attempts import EventAttempts
from raftmft.core.rules.corrections import sources
from raftmft.core.rules.corrections.commands import EventSkip
from raftmft.core.rules.corrections.deliveries import DELIVERED, Deliveries, DeliveryRecord, place_of
from raftmft.core.rules.detached import REQUEST, is_resent
from raftmft.core.rules.events import Event, Events
from raftmft.core.rules.file_lists import MARKER
from raftmft.core.rules.registry import RuleRegistry, arrival_of
from raftmft.core.rules.restorable import if_superseded
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped, counted

KEPT_AT_ONCE = 100
FORCE = "check the receiver, then drop this event and, if needed, run raftmft transfer resend --force"
"""It is part of the stored format, and cannot be reworded."""
TOO_OLD = "this file is older than the records of deliveries, so it might replace a newer one"


class Skips:
    """Applies EventSkip. A `file` is an event with the file that its current turn delivers."""

    def __init__(
        self,
        state: State,
        namespace: Namespace,
        registry: RuleRegistry,
        events: Events,
        attempts: EventAttempts,
        deliveries: Deliveries,
    ) -> None:
        self._state = state
        self._namespace = namespace
        self._registry = registry
        self._events = events
        self._attempts = attempts
        self.deliveries = deliveries
        self.handlers: Handlers = {EventSkip: self._skip_notification}

    def steps(self, event: int) -> dict[int, str]:
        """Returns the steps (counted from 1) that have skipped a file, each with a description."""
        rows = (
            self._state.db.execute(
                "SELECT step, files, reason FROM superseded WHERE event = ? AND step > 0 ORDER BY step", (event,)
            )
            if self.deliveries.is_on
            else ()
        )
        return {
            step: f"step {step} skipped {reason}" + (f", and {counted(files - 1, 'more file')}" * (files > 1))
            for step, files, reason in rows
        }

    def undelivered_steps(self, event: int) -> list[int]:
        """Returns the steps all of whose files were superseded."""
        return [step for step in self.steps(event) if not self.deliveries.has_delivered(event, step)]

    def newer(
        self, file: Event, place: bytes, records: Iterable[DeliveryRecord], stage: int = DELIVERED
    ) -> DeliveryRecord | None:
        """Returns the first of a place's records that is in this stage, and is of a newer version of the file.

        One empty file may replace another: nothing is lost, and it is probably the marker of data that was delivered.
        """
        is_signal = not file.size and not (MARKER in file.facts and file.step + 1 in self.undelivered_steps(file.id))
        own = self.deliveries.record_of(file, place)
        spec = self._registry.spec_of(file.version)
        versions = [record for record in records if not sources.is_other_file(spec, own, record)]
        return next(
            (
                record
                for record in (*versions, *self.deliveries.displaced(own))
                if record.stage == stage and record.arrival > arrival_of(file.facts) and (record.size or not is_signal)
            ),
            None,
        )

    def newer_at(self, file: Event, location: str) -> DeliveryRecord | None:
        """Like `newer`, for a location in the cluster. Raises Refuse if the answer has been forgotten."""
        place = place_of(location)
        records = self.deliveries.at(place)
        current = self.deliveries.current(location)
        records += self.deliveries.before_renames(self._events.get(file.id) or file, location)
        if current and current.version not in (file.file_version, self._source(file).file_version):
            records.append(current)
        newer = self.newer(file, place, records)
        if not newer and self._may_be_newer(file, location) and self.predates_records(file):
            raise Refuse(Code.INVALID, f"{TOO_OLD}; drop the event, or remove {clipped(location)} and retry it")
        return newer

    def rival(self, file: Event, place: bytes, records: Iterable[DeliveryRecord]) -> tuple[str, bool] | None:
        """Returns why the file must not replace one of these at a place, and whether its event fails at once.

        It does if an administrator has brought back an old file, which must not hold up its sender's new ones.
        """
        own = self.deliveries.record_of(file, place)
        if (other := sources.rival(self._registry.spec_of(file.version), own, records)) is None:
            return None
        is_overtaken = other.arrival > own.arrival and other.sender == own.sender
        is_final = is_resent(file.facts) or (is_overtaken and self._events.order.is_by_sender(file.rule))
        remedy = "retry this event when" if is_final else "this event waits until"
        return (
            f"the target has a different file, from {other.text}; {remedy} that is collected or removed, unless you "
            "give the files different names",
            is_final,
        )

    def predates_records(self, file: Event) -> bool:
        """Returns whether a newer delivery may lack a record, which has expired or was due below level 14."""
        return arrival_of(file.facts) < self.deliveries.horizon or bool(
            self._state.db.execute(
                "SELECT 1 FROM superseded WHERE event = ? AND step = -1 AND files > ?", (file.id, file.step)
            ).fetchone()
        )

    def _may_be_newer(self, file: Event, location: str) -> bool:
        """Returns whether the file at a location might be newer than this one."""
        current = self.deliveries.current(location) if self.deliveries.is_on else None
        if current is None or current.arrival:
            return False
        return current.version > max(arrival_of(file.facts), file.file_version)

    # --- apply ---------------------------------------------------------------------------------------------------
    def skip(self, file: Event, result: int, newer: DeliveryRecord, name: str) -> ActionResult | None:
        """Notes that a file, which comes from the result of step `result`, is not delivered under this name.

        Returns None if the command must be proposed again. Raises Refuse.
        """
        if MARKER in file.facts and self.deliveries.has_delivered(file.id, file.step + 1):
            raise Refuse(
                Code.INVALID,
                "the batch's files were delivered, but its marker would replace that of the "
                f"newer {newer.text}; {FORCE}",
            )
        if not (kept := self.keep(file, result)):
            return None
        reason = f"superseded by the newer {newer.text}"
        if (other := self._events.get(newer.event)) and is_resent(other.facts):  # a forced arrival is no transfer's ID
            reason = f"superseded by the {other.facts[REQUEST]} (event {other.id})"
        self._state.db.execute(
            "INSERT INTO superseded VALUES (?,?,1,?) ON CONFLICT (event, step) DO UPDATE SET files = files + 1",
            (file.id, file.step + 1, f"{clipped(name)}, {reason}"),
        )
        return ActionResult(SKIPPED, f"{reason}; {kept}")

    def make_way(self, file: Event, location: str) -> MinimumPeriod:
        """Returns how long the file at a location must stay restorable if this one replaces it. Raises Refuse."""
        if not self.deliveries.is_on or (current := self.deliveries.current(location)) is None:
            return NO_MINIMUM
        if obstacle := self.rival(file, current.place, [current]):
            error, is_final = obstacle
            raise Refuse(Code.INVALID if is_final else Code.EXISTS, f"{clipped(location)}: {error}")
        own = self.deliveries.record_of(file, current.place)
        is_other_file = sources.is_other_file(self._registry.spec_of(file.version), own, current)
        return self._minimum(file) if is_other_file or self._may_be_newer(file, location) else NO_MINIMUM

    def note_arrival(self, file: Event) -> None:
        """Calls `Deliveries.note_arrival` for the source of a file."""
        if not is_resent((source := self._source(file)).facts):
            self.deliveries.note_arrival(source.file_version, arrival_of(source.facts))

    def keep(self, file: Event, result: int) -> str:
        """Puts the file's sources into the trash, and says where. Returns "" if that needs another log entry."""
        db = self._state.db
        listed = self._events.files.first(file, 0, 0 if result else file.item)
        if listed is None or (not result and listed.file_version == file.file_version):  # a zip has the whole batch
            source = self._source(file) if result else file
            return f"the trash has it as version {self._keep(source)} of {source.facts['file']}"
        (start,) = db.execute("SELECT files FROM superseded WHERE event = ? AND step = 0", (file.id,)).fetchone() or [0]
        files = self._events.files.page(self._events.in_turn(file.id, file.turn), 0, start, KEPT_AT_ONCE)
        for source in files:
            self._keep(source)
            db.execute("INSERT OR REPLACE INTO superseded VALUES (?,0,?,'')", (file.id, source.item + 1))
        return "the trash has the batch's files" if len(files) < KEPT_AT_ONCE else ""

    def _source(self, file: Event) -> Event:
        event = self._events.in_turn(file.id, file.turn)
        return self._events.with_result(event, 0) or event

    def _keep(self, source: Event) -> int:
        namespace = self._namespace
        facts = source.facts
        _, tree, path = facts["file"].split("/", 2)
        root = namespace.sent_names.locate(f"/{tree}/_")
        # Unless a rule has moved the file, another tree of this name belongs to a new owner.
        if root is None or (namespace.tree_of(root[0]) != source.tree and "chain" not in facts):
            raise Refuse(
                Code.INVALID,
                f"this file might replace a newer one, and /{tree} was removed, so its trash "
                "cannot keep it; drop the event",
            )
        return namespace.gate.protect_content(
            root[0],
            f"/{path}",
            source.file_version,
            source.content,
            facts["digest"],
            FILE_MODE,
            facts["time"] // 1000,
            self._minimum(source),
        )

    def _minimum(self, event: Event) -> MinimumPeriod:
        return if_superseded(self._registry.spec_of(event.version))

    def _skip_notification(self, command: EventSkip) -> dict[str, Any]:
        event = self._events.in_turn(command.event, command.turn)
        self._attempts.record(event, "", ActionResult(SKIPPED, "the file was superseded"))
        return self._events.step(event.id, event.turn, result=command.result)
