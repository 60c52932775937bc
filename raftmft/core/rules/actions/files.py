"""Applies the actions of rules on files. An action ends its turn in the same log entry, so it happens exactly once.

The origin of a target (fs/origins.py) decides which policies apply to it. A copy shares the event's
chunks. Move and delete follow the file through renames. They leave a file alone if it has been overwritten, because
that upload has its own event; a move then delivers the event's content like a copy. Each action causes events of its
own, except for the rules that led to it.

Below feature level 6, targets are not inspected, steps have no results, and moving an overwritten file fails.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from raftmft.core.audit.kinds import ALREADY_THERE, GAVE_UP, SUCCEEDED, ActionResult, Unpacked
from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import RELEASE_0_5, RELEASE_0_6, RELEASE_0_7, Handlers
from raftmft.core.fs import origins
from raftmft.core.fs.admission import Admission, Version, VersionSource
from raftmft.core.fs.inline_uploads import check_length
from raftmft.core.fs.namespace import FILE, Namespace
from raftmft.core.fs.sent_names import derived
from raftmft.core.fs.uploads import Uploads
from raftmft.core.identity.access.permissions import Principal
from raftmft.core.inspection.scope import Case
from raftmft.core.inspection.verdicts import Inspection, uninspected
from raftmft.core.names import bytes_of, path_text
from raftmft.core.outcome import Code
from raftmft.core.retention.enforcement.gate import Protected
from raftmft.core.retention.enforcement.minimum_periods import NO_MINIMUM, MinimumPeriod, Reason
from raftmft.core.rules import file_lists, retries
from raftmft.core.rules.actions.commands import (
    IF_NEXT,
    EventAction,
    EventEntry,
    EventEntryInline,
    EventFileAttempt,
    EventResult,
)
from raftmft.core.rules.actions.intermediates import INTERMEDIATE, Intermediates
from raftmft.core.rules.actions.targets import FAIL, NUMBER, OVERWRITE, WAIT, Targets
from raftmft.core.rules.actions.tombstones import Tombstones
from raftmft.core.rules.attempts import EventAttempts
from raftmft.core.rules.commands import EventProgress
from raftmft.core.rules.corrections import sources
from raftmft.core.rules.corrections.deliveries import DeliveryRecord, place_of
from raftmft.core.rules.corrections.skips import Skips
from raftmft.core.rules.detached import CONTENT, COPIES, DETACHED, REQUEST, existing_copy, is_resent
from raftmft.core.rules.events import WAITING, Event, Events
from raftmft.core.rules.registry import (
    ORIGIN,
    Facts,
    RuleRegistry,
    arrival_of,
    origin_of,
    sent_names_of,
    with_sent_names,
)
from raftmft.core.rules.restorable import AFTER_DOWNLOAD, period_ms
from raftmft.core.rules.selection import is_scoped
from raftmft.core.rules.store import kind_of
from raftmft.core.rules.tables import DATA
from raftmft.core.rules.triggers import DOWNLOAD, UPLOAD, Triggers
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State

NO_FILE = "the event has no file: it is of a directory, of a download in part, or the file had been replaced"
_ORIGINS = {"unzip": origins.UNZIP, **dict.fromkeys(("copy", "zip", "encrypt", "convert"), origins.DELIVERY)}
MAX_CHAIN = 4
"""The maximum number of rules in a chain that starts with one operation of a user."""


def source_of(event: Event, action: str) -> VersionSource:
    """Returns the source of the files that an action makes from the event's. Any new action counts as a conversion."""
    facts = event.facts
    origin = _ORIGINS.get(action, origins.CONVERSION)
    stem = (facts["name"].rpartition(".")[0] or facts["name"]) if origin == origins.CONVERSION else ""
    return VersionSource(origin, facts["user"], facts.get("sequence") or facts["index"], bytes_of(stem))


class FileActions:
    """Applies EventAction and its other versions. A rejection as INVALID is permanent; others may be temporary."""

    def __init__(
        self,
        state: State,
        settings: ClusterSettings,
        namespace: Namespace,
        targets: Targets,
        uploads: Uploads,
        tombstones: Tombstones,
        registry: RuleRegistry,
        events: Events,
        attempts: EventAttempts,
        triggers: Triggers,
        inspection: Inspection,
        audit: AuditWriter,
        skips: Skips,
    ) -> None:
        self._skips = skips
        self._deliveries = skips.deliveries
        self._state = state
        self._settings = settings
        self._namespace = namespace
        self._fresh = namespace.fresh
        self._targets = targets
        self._uploads = uploads
        self._tombstones = tombstones
        self._inspection = inspection
        self._registry = registry
        self._events = events
        self._triggers = triggers
        self._audit = audit
        self._attempts = attempts
        self.admission = Admission(state, namespace)
        self.intermediates = Intermediates(state, namespace, uploads, registry, events, skips.deliveries)
        self.handlers: Handlers = {
            EventAction: self.apply,
            EventFileAttempt: self.apply_recorded,
            EventEntry: self.apply_entry,
            EventEntryInline: self._apply_inline_entry,
            EventResult: self.apply_private,
        }

    def case_of(self, command: EventAction | EventResult) -> Case:
        """Returns the inspection case for the action's target. Raises Refuse if the turn is over or has no file."""
        if isinstance(command, EventResult):
            return self._case(self._private_input(command), command.as_action())
        return self._case(self._input(command), command)

    def is_plain(self, event: Event) -> bool:
        """Returns whether a data file's event is due, has never run, and only copies, moves or deletes that file."""
        rule = self._registry.all.get(event.rule) if self._namespace.profiles.catalog.level >= RELEASE_0_7 else None
        if rule is None or rule.version != event.version or not rule.spec["enabled"]:
            return False
        is_new = event.state == WAITING and not event.turn and event.due_ms <= self._state.stamp_ms
        first, *others = rule.spec["actions"]
        return is_new and event.role == DATA and not others and kind_of(first) in ("copy", "move", "rename", "delete")

    def apply_recorded(self, command: EventFileAttempt) -> dict[str, Any]:
        """Applies EventFileAttempt."""
        if command.turn == IF_NEXT:
            if (queued := self._events.get(command.event)) is None or queued.blocked or not self.is_plain(queued):
                raise Refuse(Code.CONFLICT, "the event is not the next one of its queue")
            try:
                return self.apply_recorded(replace(command, turn=0))
            except Protected as refusal:  # the event's own attempt will cause the audit record
                raise Refuse(Code.CONFLICT, str(refusal)) from None

        def record(event: Event, error: str) -> None:
            result = ActionResult(GAVE_UP, error) if error else ActionResult(SUCCEEDED, command.answer)
            self._attempts.record(event, command.action, result)

        return self.apply(
            EventAction(
                command.event,
                command.turn,
                command.verb,
                command.target,
                command.exists,
                command.result,
                command.content,
                command.digest,
                command.placement,
                command.verdict,
            ),
            record,
        )

    def apply(
        self, command: EventAction, on_end: Callable[[Event, str], None] = lambda event, error: None
    ) -> dict[str, Any]:
        """Applies EventAction. If the turn ends, `on_end` is called with the step's input and its error, if any."""
        event = self._input(command)
        _check_chain(event)
        if command.verb == "restore":
            result = self._written(event, command)._replace(file=0, file_version=0)
            self._events.set_file(result._replace(facts=self._facts_at(result, command.target)), command.result)
            return {}
        if command.verdict.rule:
            error = self._refuse(event, command)
            on_end(event, error)
            return self._events.step(event.id, event.turn, error)
        if command.verb == "delete":
            self._delete(event)
            self._events.files.discard(event, command.result)
        elif command.verb == "pass" and event.facts.get(file_lists.MARKER):
            self._events.files.append(event._replace(file=0), event.step + 1)
        elif command.verb == "write" and event.is_repetition and command.exists != INTERMEDIATE:
            self._continue_without_target(event, command)
            answer = retries.not_repeated(event, self._namespace.profiles.catalog.level)
            self._attempts.record(event, "", ActionResult(SUCCEEDED, answer))
            return self._events.step(event.id, event.turn, result=command.result)
        elif newer := self._newer(event, command):
            if not self._skip(event, command, newer):
                return {"again": True}
            self._continue_without_target(event, command)
            return self._events.step(event.id, event.turn, result=command.result)
        elif (target := self._targets.reach(event.rule, command.target)) is None:
            return {"again": True}
        elif command.verb in ("copy", "write"):
            self._copy(event, command, *target)
        else:
            self._move(self._with_former_name(event), command, *target)
        on_end(event, "")
        return self._events.step(event.id, event.turn, result=command.result)

    def apply_entry(self, command: EventEntry) -> dict[str, Any]:
        """Applies EventEntry."""
        action = command.as_action()
        event = self._input(action)
        _check_chain(event)
        if event.progress != command.before:
            raise Refuse(Code.STALE_COMMAND, "another attempt has unpacked this file meanwhile")
        if command.content is None:
            return {} if self._targets.reach(event.rule, f"{command.target}/_") else {"again": True}
        if command.verdict.rule:
            self._uploads.check_content(command.content, command.placement)  # it may go to the quarantine
            error = self._refuse(event, action)
            self._attempts.record(event, command.action, ActionResult(GAVE_UP, error))
            self._events.step(event.id, event.turn, error)
            return {"refused": error}
        if newer := self._newer(event, action):
            if not self._skip(event, action, newer):
                return {"again": True}
        elif (target := self._targets.reach(event.rule, command.target)) is None:
            return {"again": True}
        else:
            self._copy(event, action, *target, Unpacked(event.id, event.facts["index"]).text)
        if event.is_provisional:  # it must not be withdrawn and created again, which would start from the beginning
            self._state.db.execute("UPDATE events SET due_ms = 0 WHERE id = ?", (event.id,))
        return self._events.save_progress(EventProgress(event.id, event.turn, command.after))

    def _apply_inline_entry(self, command: EventEntryInline) -> dict[str, Any]:
        check_length(command)
        entry = replace(command.entry, content=command.manifest, placement=self._settings.placement)
        return self.apply_entry(entry)

    def apply_private(self, command: EventResult) -> dict[str, Any]:
        """Applies EventResult. The result passes the sender's limits and the inspection as if it were published."""
        files = self._events.files
        action = command.as_action()
        source = self._private_input(command)
        event = self._events.in_turn(command.event, command.turn)
        before = files.first(event, command.step, command.position)
        is_new = command.step == event.step + 1 and command.position == files.end(event, command.step)
        if not is_new and not (before and before.item == command.position and file_lists.is_discarded(before)):
            raise Refuse(Code.STALE_COMMAND, "another attempt has stored this result meanwhile")
        result = self._written(source, action)._replace(file=0, file_version=self._state.index, item=command.position)
        if command.verdict.rule:
            error = self._refuse(source, action)
            self._attempts.record(source, command.action, ActionResult(GAVE_UP, error))
            self._events.step(event.id, event.turn, error)
            return {"refused": error}
        facts = before.facts if before else self._private_facts(result, command)
        if (origin := source_of(source, self._action_of(source, action))).origin.is_unwrapped:
            self.admission.check_unwrapped(origin, bytes_of(facts["name"]), result.size)
        self._inspect(source, action)
        files.put(result._replace(facts=facts | {"size": result.size, "digest": command.digest}), command.step)
        if command.entry or not is_new:
            return {}
        self._attempts.record(source, command.action, ActionResult(SUCCEEDED, command.answer))
        return self._events.step(event.id, event.turn, result=command.result)

    def _private_input(self, command: EventResult) -> Event:
        event = self._events.in_turn(command.event, command.turn)._replace(step=command.step - 1, item=command.item)
        if (source := self._events.with_result(event, command.result)) is None:
            raise Refuse(Code.INVALID, f"step {command.result} has no result")
        return source

    def _private_facts(self, result: Event, command: EventResult) -> Facts:
        last = self._events.files.last(result, command.step)
        source = result.facts["file"]
        facts = self._facts_at(result, command.target) | {
            "before": source,
            file_lists.MADE_FROM: [command.result, command.item],
            file_lists.LIST_BYTES: result.size + (last.facts.get(file_lists.LIST_BYTES, 0) if last else 0),
        }
        if self._namespace.profiles.catalog.level >= RELEASE_0_6:
            facts[file_lists.MADE_AT] = self._state.index
        if command.entry:
            directory = source.rpartition("/")[0].removesuffix(f"/{facts.get(file_lists.SUBDIRECTORY, '')}")
            facts.setdefault(file_lists.BASE, directory)
            facts |= {file_lists.ENTRY: command.entry, file_lists.SUBDIRECTORY: command.subdirectory}
        return facts

    def _with_former_name(self, event: Event) -> Event:
        if not self._events.files.has_any(event, 1):
            return event
        names = [*event.facts.get(file_lists.FORMER_NAMES, ()), [event.step + 1, event.facts["name"]]]
        return event._replace(facts=event.facts | {file_lists.FORMER_NAMES: names})

    def _fire(self, trigger: str, facts: Facts, file: int = 0) -> None:
        self._triggers.fire(trigger, file_lists.without_list_facts(facts), file)

    def _refuse(self, event: Event, command: EventAction) -> str:
        """Records that an inspector has refused the target, and returns the event's error."""
        refusal = self._inspection.refuse(_actor(event), self._case(event, command), command.verdict)
        return f"{command.target}: {refusal}"

    def _input(self, command: EventAction) -> Event:
        """Returns the event with the file that the action works on: its own, or the result of an earlier step."""
        event = self._events.in_turn(command.event, command.turn)
        if not event.file and not self._events.files.has_any(event):
            raise Refuse(Code.INVALID, NO_FILE)
        if command.verb == "restore":
            return event
        if (result := self._events.with_result(event, command.result)) is None:
            raise Refuse(Code.INVALID, f"step {command.result} has no result")
        return result

    def _newer(self, event: Event, command: EventAction) -> DeliveryRecord | None:
        """Returns the delivery or upload that supersedes the action's file at its target, if there is one."""
        if command.exists != OVERWRITE or not self._deliveries.is_on:
            return None
        if (
            command.content is None
            and (source := self._source(event))
            and (self._targets.text(*source) == command.target)
        ):
            return None
        return self._skips.newer_at(self._written(event, command), command.target)

    def _skip(self, event: Event, command: EventAction, newer: DeliveryRecord) -> bool:
        """Records that the file is superseded. Returns False if the command must be proposed again."""
        if outcome := self._skips.skip(event, command.result, newer, command.target):
            action = command.verb if command.content is None else self._action_of(event, command)
            self._attempts.record(event, f"{action} to {command.target}", outcome)
        return outcome is not None

    def _continue_without_target(self, event: Event, command: EventAction) -> None:
        """Gives later steps what they would get if the file had been delivered, and then been replaced or collected."""
        if command.verb == "copy":
            return
        self._inspect(event, command)
        if command.verb == "write":
            file = self._written(event, command)._replace(file=0, file_version=self._state.index)
            step = event.step + 1
        else:
            file = self._with_former_name(event)
            step = command.result
            # The skip has just put the source into the trash.
            self._delete(event, is_saved=not command.result and self._namespace.gate.policies.is_level_16)
        facts = {"chain": [], **self._facts_at(file, command.target), "before": event.facts["file"]}
        if command.verb == "write" and file_lists.MADE_FROM in facts:  # it stays as private as its input
            facts[file_lists.MADE_FROM] = [command.result, event.item]
        self._events.set_file(file._replace(facts=facts), step)

    def _clear(self, event: Event, command: EventAction, parent: int, name: bytes) -> None:
        superseded = self._skips.make_way(event, command.target) if command.exists == OVERWRITE else NO_MINIMUM
        self._targets.clear(parent, name, command.exists, max(self._minimum(event), superseded))

    def _delete(self, event: Event, *, is_saved: bool = False) -> None:
        if (source := self._source(event)) is not None:
            facts = self._record(event, "remove", self._targets.text(*source))
            self._detach(event, *source)
            spec = self._registry.spec_of(event.version)
            may_be_replaced = self._deliveries.knows_sources and sources.pushes_series(spec)
            minimum = MinimumPeriod(period_ms(spec), Reason.SUPERSEDED) if may_be_replaced else self._minimum(event)
            self._namespace.unlink(*source, event.file, minimum=minimum, is_saved=is_saved)
            self._hide_trash(event)
            self._namespace.changed(source[0])
            self._fire("delete", facts)

    def _copy(self, event: Event, command: EventAction, parent: int, name: bytes, outcome: str = "ok") -> Event:
        """Creates the target file, and returns the event with that file in place of its own."""
        copy = self._written(event, command)
        if there := existing_copy(self._state.db, copy, parent, name, command.exists == NUMBER):
            return self._reuse(copy, command, self._targets.text(parent, there[0]), there[1])
        is_intermediate = command.exists == INTERMEDIATE and self.intermediates.is_on
        if is_intermediate:
            self.intermediates.clear(event, command.target, parent, name, self._minimum(event))
            command = replace(command, exists=WAIT)
        command = self._without_waiting(event, command)
        version = Version(
            source_of(event, self._action_of(event, command)),
            self._namespace.tree_of(parent),
            name,
            copy.content,
            copy.facts["digest"],
            is_inspected=True,
        )
        name, sent = self._choose(copy, parent, name, command.exists)
        self._clear(event, command, parent, name)
        file = self.admission.store(version)
        self._inspect(event, command)
        self._place(copy, parent, name, file, sent)
        if is_intermediate:
            self.intermediates.add(event, parent, name, file)
        self._namespace.gate.set_author(file, self._uid(event))
        facts = self._record(copy, "copy", event.facts["file"], self._targets.text(parent, name), sent, outcome)
        self._fire(_trigger_of_copy(command, facts), facts, file)
        copy = copy._replace(file=file, file_version=file, facts=_for_later_actions(facts))
        if command.verb == "write" and self._fresh.is_on:
            self._events.set_file(copy, event.step + 1)
        return copy

    def _reuse(self, copy: Event, command: EventAction, location: str, version: int) -> Event:
        """Continues a resend as if it had made the file that is already at its target, but leaves that file alone."""
        facts = self._record(copy, "copy", copy.facts["file"], location, outcome=ALREADY_THERE) | {CONTENT: version}
        self._fire(_trigger_of_copy(command, facts), facts, DETACHED)
        copy = copy._replace(file=DETACHED, file_version=self._state.index, facts=_for_later_actions(facts))
        if command.verb == "write":
            self._events.set_file(copy, copy.step + 1)
        return copy

    def _without_waiting(self, event: Event, command: EventAction) -> EventAction:
        """A resend does not wait for a name. A result can differ from that of the first run, for example by its
        encryption. It then replaces that one, and a copy of it gets a number.
        """
        if not is_resent(event.facts) or command.exists not in (WAIT, FAIL):
            return command
        there = self._deliveries.current(command.target)
        is_own = there and (there.version in event.facts[COPIES] or there.arrival == arrival_of(event.facts))
        return replace(command, exists=FAIL if not is_own else OVERWRITE if command.verb == "write" else NUMBER)

    def _action_of(self, event: Event, command: EventAction) -> str:
        """Returns the action that has made the content. Below level 14, only the node checks the sender's limits."""
        if command.content is None or self._namespace.profiles.catalog.level < RELEASE_0_5:
            return "copy"
        if command.verb != "write":
            return "unzip"
        return str(self._registry.spec_of(event.version)["actions"][event.step]["line"]).partition(" ")[0]

    def _move(self, event: Event, command: EventAction, parent: int, name: bytes) -> None:
        namespace = self._namespace
        targets = self._targets
        source = self._source(event)
        if source is None and not self._fresh.is_on:
            raise Refuse(Code.INVALID, "the file was removed or overwritten meanwhile")
        if source is None:
            self._events.set_file(self._copy(event, command, parent, name), command.result)
            return
        if source == (parent, name):
            return
        # A file with several names is copied to another tree, because its other names stay in theirs.
        if existing_copy(self._state.db, event, parent, name, command.exists == NUMBER) or (
            is_scoped(self._registry.spec_of(event.version))
            and namespace.count_names(event.file) > 1
            and namespace.tree_of(event.file) != namespace.tree_of(parent)
        ):
            self._events.set_file(self._copy(event, command, parent, name), command.result)
            self._delete(event)
            return
        command = self._without_waiting(event, command)
        name, sent = self._choose(event, parent, name, command.exists)
        facts = self._record(event, "rename", targets.text(*source), targets.text(parent, name), sent)
        self._clear(event, command, parent, name)
        self._detach(event, *source)
        namespace.drop_name(*source)  # first, while the retention policy of the source's tree still applies
        if leaves := (tree := namespace.tree_of(event.file)) != namespace.tree_of(parent):
            if namespace.count_names(event.file) > 1 or self._uploads.is_written(event.file):
                raise Refuse(Code.CONFLICT, "the file is being written, or has several names")
            namespace.gate.leaving(
                tree, lambda: [(event.file, path_text((*namespace.gate.path_of(source[0]), source[1])))]
            )
            self._hide_trash(event)
            self.admission.relocate(origins.DELIVERY, tree, namespace.tree_of(parent), event.size)
            self._state.db.execute("UPDATE inodes SET uid = ? WHERE id = ?", (namespace.tree_of(parent), event.file))
        self._inspect(event, command)
        namespace.changed(source[0])
        self._place(event, parent, name, event.file, sent)
        self.admission.delivered(event.file)
        self._events.set_file(event._replace(facts=_for_later_actions(facts)), command.result)
        self._fire(UPLOAD if leaves else "rename", facts, event.file)

    def _hide_trash(self, event: Event) -> None:
        """Unless a file was there to be downloaded, the trash must not offer it to others after a rule has taken it."""
        if not self._follows_download(event):
            self._namespace.gate.hide(event.file, sender=self._uid(event))

    def _follows_download(self, event: Event) -> bool:
        return self._namespace.gate.policies.is_level_13 and (
            event.facts["event"] == DOWNLOAD or AFTER_DOWNLOAD in event.facts
        )

    def _minimum(self, event: Event) -> MinimumPeriod:
        """Returns how long a file that this event deletes or replaces must stay restorable."""
        if not self._follows_download(event):
            return NO_MINIMUM
        return MinimumPeriod(period_ms(self._registry.spec_of(event.version)), Reason.DOWNLOADED)

    def _source(self, event: Event) -> tuple[int, bytes] | None:
        if not self._namespace.is_current(event.file, event.file_version):
            return None
        names = self._state.db.execute("SELECT parent, name FROM dentries WHERE inode = ? ORDER BY 1, 2", (event.file,))
        return min(names.fetchall(), key=lambda one: self._targets.text(*one) != event.facts["file"], default=None)

    def _detach(self, event: Event, parent: int, name: bytes) -> None:
        """Prepares to remove the file from its name. Its sender gets a tombstone, and uploads that were going to
        overwrite the file stay at the name instead of following it.
        """
        if self._fresh.is_on:
            if event.facts["event"] != DOWNLOAD:
                self._tombstones.add(event.file, parent, name, event.facts)
                self._fresh.blocks.taken(event.file)
            self._fresh.forget(event.file)
            if self._namespace.count_names(event.file) == 1:
                self._uploads.detach(event.file, parent, name)

    def _choose(self, event: Event, parent: int, name: bytes, exists: str) -> tuple[bytes, list[bytes]]:
        """Returns the name and the sent names of the delivered file. Regardless of `exists`, a non-empty file replaces
        an empty placeholder that a rule has recently delivered for the same user.
        """
        found = self._namespace.lookup(parent, name) if self._fresh.is_on and event.size else None
        if found is not None and self._fresh.is_placeholder(found[0], uid := self._uid(event)):
            self._namespace.unlink(parent, name, found[0], finisher=uid)
        chosen = self._targets.choose(parent, name, exists)
        sent = _inherited(event, name)
        return chosen, [*sent, name] if chosen != name and self._namespace.sent_names.is_on else sent

    def _place(self, event: Event, parent: int, name: bytes, file: int, sent: Sequence[bytes]) -> None:
        self._targets.add_name(parent, name, file, FILE)
        self._namespace.sent_names.put(parent, name, sent)
        if self._deliveries.is_on:
            record = self._deliveries.record_of(event, place_of(self._targets.text(parent, name)))
            self._deliveries.put(record._replace(version=event.file_version if file == event.file else file))
            self._skips.note_arrival(event)
        if self._fresh.is_on and not event.size and (uid := self._uid(event)):
            self._fresh.delivered_empty(file, uid)

    def _uid(self, event: Event) -> int:
        profile = self._namespace.profiles.get(event.facts["user"])
        return 0 if profile is None else profile.view.uid

    def _written(self, event: Event, command: EventAction) -> Event:
        """Returns the event with the command's content, or unchanged if the command has none."""
        if (content := command.content) is None:
            return event
        self._uploads.check_content(content, command.placement)
        return event._replace(
            size=content.size, depth=content.depth, ids=content.ids, facts={**event.facts, "digest": command.digest}
        )

    def _case(self, event: Event, command: EventAction) -> Case:
        content = command.content or event.content
        facts = self._facts_at(event._replace(size=content.size), command.target)
        # The numbered name may match more rules.
        if (
            self._namespace.sent_names.is_on
            and command.exists == NUMBER
            and (where := self._namespace.sent_names.locate(command.target))
        ):
            facts = with_sent_names(facts, [*sent_names_of(facts), self._targets.choose(*where, NUMBER)])
        if command.content is not None:
            return self._inspection.scope.of_delivery({**facts, "digest": command.digest}, content)
        if REQUEST in facts:  # its version does not show which rules have inspected it
            return self._inspection.scope.of_delivery(facts, content)
        return self._inspection.scope.of_delivery(facts, content, event.facts, event.file_version)

    def _inspect(self, event: Event, command: EventAction) -> None:
        """Checks that the command has the verdicts that the target requires. This follows the checks of the name and
        the quota, so that no inspector runs for a file that cannot be delivered anyway.
        """
        if self._fresh.is_on and (case := self._case(event, command)).rules:
            if case.without(command.verdict.passed).rules:
                raise uninspected()
            self._inspection.accept(_actor(event), case, command.verdict)

    def _facts_at(self, event: Event, file: str, sent: Sequence[bytes] = ()) -> Facts:
        facts = self._registry.facts(
            user=event.facts["user"],
            address=event.facts["address"],
            size=event.size,
            path="/" + file.split("/", 2)[-1],
            file=file,
        )
        with suppress(ValueError):  # `Targets.reach` refuses such a name
            sent = sent or _inherited(event, bytes_of(facts["name"]))
        if self._deliveries.knows_sources:
            facts[ORIGIN] = origin_of(event.facts)
        return with_sent_names(event.facts | facts, sent)

    def _record(
        self,
        event: Event,
        kind: str,
        file: str,
        target: str | None = None,
        sent: Sequence[bytes] = (),
        outcome: str = "ok",
    ) -> Facts:
        """Audits the action, and returns the facts of the event that it causes."""
        self._audit.record(
            kind,
            user=f"rule:{event.rule}",
            path=file,
            target=target,
            member=event.member,
            size=event.size,
            digest=event.facts["digest"],
            outcome=outcome,
        )
        return {
            **self._facts_at(event, target or file, sent),
            "before": file if target else "",
            **({AFTER_DOWNLOAD: True} if self._follows_download(event) else {}),
            "chain": [*event.facts.get("chain", ()), event.rule],
        }


def _trigger_of_copy(command: EventAction, facts: Facts) -> str:
    """A resend's copy in place of a move within a tree is no upload, which the tree's other rules would deliver."""
    is_move = is_resent(facts) and command.verb in ("move", "rename")
    return "rename" if is_move and facts["before"].split("/")[1] == facts["file"].split("/")[1] else UPLOAD


def _check_chain(event: Event) -> None:
    if len(event.facts.get("chain", ())) >= MAX_CHAIN + (event.version < 0):  # this failure can be handled, too
        raise Refuse(Code.INVALID, f"{MAX_CHAIN} rules have passed this file on already")


def _inherited(event: Event, name: bytes) -> list[bytes]:
    """Returns the sent names that the event's file passes on to a target with this name."""
    sent = sent_names_of(event.facts)
    return derived(bytes_of(event.facts["name"]), sent, name) if sent else []


def _for_later_actions(facts: Facts) -> Facts:
    return {**facts, "chain": facts["chain"][:-1]}


def _actor(event: Event) -> Principal:
    """Returns the user who caused the event, under whom the inspection of a delivered file is audited."""
    return Principal(event.session, event.member, event.facts["address"], 0, event.facts["user"], 0, 1)
