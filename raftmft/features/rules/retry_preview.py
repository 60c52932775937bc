"""Says what a retry of events will send, and what it will not send again."""

from __future__ import annotations

from functools import cache

from raftmft.core.as2.messages import NOT_MADE, REFUSED, UNKNOWN
from raftmft.core.machine.state_machine import Machine
from raftmft.core.rules import retries
from raftmft.core.rules.destinations.names import label_of
from raftmft.core.rules.event import ALL_FILES, HELD, StepRecord
from raftmft.core.rules.events import FAILED, Event
from raftmft.core.rules.file_lists import BATCH, Spec, options_of
from raftmft.core.rules.store import NOTIFICATIONS, StoredRule, kind_of
from raftmft.node.config.impact import Impact, some_of
from raftmft.outbound.push_link import ASK_PARTNER, UNKNOWN_OUTCOME
from raftmft.text.display import clipped, counted

_DELIVERIES = {"push", "copy", "command", *NOTIFICATIONS}
_SUPERSEDED = "The same file was uploaded again, so the event ends as superseded, without a delivery, for"
_AS2_RETRIES = {
    NOT_MADE: "The last AS2 message did not reach the partner, and is sent again for",
    REFUSED: "The partner has refused the last AS2 message, so a new one is sent for",
    UNKNOWN: "The outcome of the last AS2 message is unknown. Its receipt, if any, is judged again; otherwise it is "
    "repeated under its ID for",
}


def needs_decision(machine: Machine, event: Event) -> bool:
    """Returns whether a failed push may have delivered its file, and another attempt could not find that out."""
    is_reported = event.state == FAILED and ASK_PARTNER in event.error  # the record may be of another step
    is_held = bool(event.hold) and UNKNOWN_OUTCOME in event.error  # a newer delivery may have replaced the record
    return is_reported and (is_held or bool(machine.deliveries.unconfirmed(event.id)))


class RetryPreview:
    """Collects the effects of retrying events. Equal effects share a line, which names their files."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._lines: dict[tuple[int, str], list[str]] = {}
        self._warnings: dict[str, list[str]] = {}
        self._spec_of = cache(machine.rules.spec_of)
        self._label = cache(self._label_of)
        self._records: dict[tuple[object, ...], list[StepRecord]] = {}

    def add(self, event: Event) -> None:
        """Adds the effects for one unfinished event."""
        machine = self._machine
        rule = machine.rules.for_retry(event.rule, event.version)
        assert rule is not None
        name = event.facts.get("file") or f"event {event.id}"
        if BATCH in event.facts:
            name = f"the batch of event {event.id}"
        if machine.repeats.reuploads.repeated_by(event):
            self._lines.setdefault((-1, _SUPERSEDED), []).append(name)
            return
        if machine.rules.is_disabled(event.rule):
            self._warn(f"Rule {event.rule} is disabled, so nothing runs until you enable it for", name)
        after = machine.events.after_retry(event, rule)
        records = self._records_of(after, rule.spec)[: len(rule.spec["actions"])]
        self._add_actions(event, rule, after.step, records, name)
        self._add_outcomes(event, records, name)

    def _records_of(self, event: Event, spec: Spec) -> list[StepRecord]:
        """Most events of a rule have stopped at the same point, and so have the same records."""
        key = event.version, event.step, event.files_done, event.progress, event.records
        if key not in self._records:
            self._records[key] = retries.records_now(event, spec)
        return self._records[key]

    def _add_actions(
        self, event: Event, rule: StoredRule, first_step: int, records: list[StepRecord], name: str
    ) -> None:
        old = self._spec_of(event.version)
        before = self._records_of(event, old)
        finished = zip(old["actions"], before, strict=False)
        unfinished = {record.work for record in before if not record.files}
        former_inputs = {(record.work, record.source) for record in before}
        kept = {record.work for record in records if record.files}
        obsolete = {kind_of(action) for action, record in finished if record.files and record.work not in kept}
        for step, (action, record) in enumerate(zip(rule.spec["actions"], records, strict=False)):
            label = f"Action {step + 1} ({self._label(rule.version, step)})"
            verb = "sends" if kind_of(action) == "push" else "runs for"
            if record.files and not retries.is_skipped(rule.spec, step) and step >= first_step:
                verb = "only rebuilds its result for"
            elif record.files == ALL_FILES:
                verb = "is finished, and is not repeated for"
            elif record.files:
                verb = f"omits {counted(record.files, 'finished file')}, and {verb} the rest of"
            elif kind_of(action) in obsolete & _DELIVERIES and record.work not in unfinished:
                self._warn(f"{label} differs from the one that was finished, so it is a second delivery of", name)
            if record.files and kind_of(action) == "push" and (record.work, record.source) not in former_inputs:
                self._warn(f"{label} has sent the former version; only transfer resend sends the new one of", name)
            self._lines.setdefault((step, f"{label} {verb}"), []).append(name)
        only_deletes = set(map(kind_of, rule.spec["actions"])) - set(NOTIFICATIONS) == {"delete"}
        if only_deletes and kind_of(old["actions"][event.step]) not in (*NOTIFICATIONS, "delete"):
            self._warn("The rule now delivers nothing before it deletes", name)

    def _add_outcomes(self, event: Event, records: list[StepRecord], name: str) -> None:
        machine = self._machine
        outcome = next((message.outcome for message in reversed(machine.as2.messages.of_event(event.id))), "")
        is_changed = all(record.progress != event.progress for record in records)
        if outcome == UNKNOWN and is_changed:
            self._warn("The partner may have the last AS2 message, and the changed rule may send a new one for", name)
        elif outcome in _AS2_RETRIES:
            self._lines.setdefault((len(records), _AS2_RETRIES[outcome]), []).append(name)
        if machine.repeats.reuploads.is_outdated(event):
            self._lines.setdefault((-1, "Delivers the earlier upload, not the later one, of"), []).append(name)
        if event.hold == HELD:
            self._warn(f"This releases what was held because {event.error.partition(';')[0]}:", name)
        if event.asks_receiver or needs_decision(machine, event):
            self._warn("The partner may already have the file. If so, use --delivered instead for", name)

    def impact(self) -> Impact:
        """Returns the preview of all events that were added."""
        return Impact(
            lines=[f"{text} {some_of(names)}." for (_, text), names in sorted(self._lines.items())],
            warnings=[f"{text} {some_of(names)}." for text, names in self._warnings.items()],
        )

    def _warn(self, text: str, name: str) -> None:
        self._warnings.setdefault(text, []).append(name)

    def _label_of(self, version: int, step: int) -> str:
        action = self._spec_of(version)["actions"][step]
        destination = label_of(self._machine.events.destinations.target(version, step).name)
        where = destination or clipped(options_of(action["line"]).get("to", ""))
        kind = kind_of(action)
        return f"{kind} to {where.removeprefix(f'{kind} ')}" if where else kind
