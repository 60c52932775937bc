"""One attempt at one action of an event: finds its input file, performs it, and commits what it does to files."""

from __future__ import annotations

import math
import posixpath
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing, suppress
from dataclasses import replace
from functools import partial
from typing import Any

import trio

from raftmft.core.as2.messages import SENDING
from raftmft.core.audit.kinds import ActionStep
from raftmft.core.command import RELEASE_0_7, Verdict
from raftmft.core.machine.state_machine import Machine
from raftmft.core.manifest import EMPTY, Manifest
from raftmft.core.outcome import Code
from raftmft.core.rules import retries
from raftmft.core.rules.actions.commands import EventAction, EventEntry, EventFileAttempt, EventResult
from raftmft.core.rules.actions.files import NO_FILE, source_of
from raftmft.core.rules.actions.intermediates import INTERMEDIATE
from raftmft.core.rules.actions.targets import NUMBER, OVERWRITE
from raftmft.core.rules.commands import EventFilesSweep, EventProgress
from raftmft.core.rules.corrections.commands import EventSkip
from raftmft.core.rules.detached import is_resent
from raftmft.core.rules.events import Event
from raftmft.core.rules.file_lists import (
    BASE,
    ENTRY,
    FOR_EACH_FILE,
    FORMER_NAMES,
    MADE_FROM,
    MARKER,
    SUBDIRECTORY,
    is_discarded,
)
from raftmft.core.state import Refuse
from raftmft.features.connections import endpoints
from raftmft.features.mail.mailer import Mailer
from raftmft.features.rules import corrections, results, specs
from raftmft.features.rules.actions.base import ActionJob, Facts, File
from raftmft.features.rules.actions.files import exists_of, target_of
from raftmft.features.rules.actions.push_as2 import MAX_LABELED_NAME_CHARS, As2Push, message_name, terms_of
from raftmft.features.rules.facts import placeholder_values
from raftmft.features.rules.inputs import has_result
from raftmft.features.rules.inspection import InspectionRunner, NotInspected, Read
from raftmft.features.rules.private_results import PrivateResults, PrivateUnpacker
from raftmft.features.rules.queued_pushes import QueuedPushes
from raftmft.features.rules.unpacking import Unpacker, anonymous, check_rights
from raftmft.features.transfers.service import Transfers
from raftmft.immutable import immutable
from raftmft.node.chunks.contents import ContentStore
from raftmft.node.egress.answers import sanitized
from raftmft.node.egress.errors import Failed, TargetTaken
from raftmft.node.host.settings import Settings
from raftmft.node.keys.vault import Vault
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.text.amounts import duration_of
from raftmft.text.display import clipped


@immutable
class Services:
    """The parts of the node that actions use."""

    machine: Machine
    epoch: Epoch
    vault: Vault
    contents: ContentStore
    inspection_runner: InspectionRunner
    settings: Settings
    volume: results.Volume = lambda: (0, 0)
    transfers: Transfers | None = None
    mailer: Mailer | None = None


def content_for_retry(machine: Machine, event: Event) -> Manifest:
    """The content that the event's first action after a retry reads or delivers; EMPTY if it needs none."""
    rule = machine.rules.for_retry(event.rule, event.version)
    if rule is None or not event.size:
        return EMPTY
    actions = rule.spec["actions"]
    step = retries.first_changed_step(event, machine.rules.spec_of(event.version), rule.spec, machine.settings.level)
    if step == len(actions):
        return EMPTY
    name, kind, options = specs.opened(actions[step])
    if not (kind.needs_file or has_result(name, options)) or name == "delete":
        return EMPTY
    input_step = specs.inputs_of(rule.spec)[step]
    result = machine.events.with_result(event, input_step) if input_step else None
    return (event if result is None or is_discarded(result) else result).content


def _key_of(file: Event, event: Event) -> str:
    """Returns the idempotency key of an event's current step for one of its files."""
    key = f"{file.facts['key']}-{event.record.key}"
    return f"{key}-{file.item}" if file.item else key


class Attempt:
    """Performs the event's next action, or with `redo` an earlier conversion (counted from 1) again. If its result
    was private, `discarded` is the one to rebuild.

    `label` and `answer` describe the attempt for the audit log, as far as it has got. `input_step` is the step whose
    result it works on, or 0.
    """

    def __init__(self, services: Services, event: Event, redo: int = 0, discarded: Event | None = None) -> None:
        self._services = services
        self._machine = services.machine
        self._event = event
        self._redo = redo
        spec = self._machine.rules.spec_of(event.version)
        self._step = redo or event.step + 1
        self._name, self._kind, self._options = specs.opened_step(spec, self._step, services.vault)
        if event.version < 0 and self._options.get("exists") == "" and exists_of(self._options) != OVERWRITE:
            self._options["exists"] = NUMBER  # an error folder gets the same names again and again
        self.input_step = specs.inputs_of(spec)[self._step - 1]
        self._discarded = discarded
        self._is_skipped = not redo and event.is_repetition and retries.is_skipped(spec, event.step)
        self._is_private = bool(discarded) or self._step in specs.private_steps(spec)
        self._may_lack_input = any(
            spec["actions"][step - 1]["line"].startswith("unzip")
            for step in specs.private_steps(spec)
            if step <= self.input_step
        )
        if discarded:
            self.input_step, item = discarded.facts[MADE_FROM]
            self._event = event._replace(step=redo - 1, item=item, progress="")
        self.label = self._name
        self.answer = ""
        self.secrets = [self._options[name] for name in self._kind.secrets]
        self.on_connected: Callable[[], None] = lambda: None
        self.on_progress: Callable[[], None] = lambda: None
        self._limit = trio.CancelScope()
        self._size_label = f"size of result {event.version}.{self._step}: "
        saved_size = event.progress.removeprefix(f"{self._name} {self._size_label}")
        self._result_bytes = int(saved_size) if saved_size.isdecimal() else 0

    async def run(self) -> None:
        """Raises Failed or RaftmftError. An action on files ends the event's turn itself."""
        event = self._event
        lists = self._machine.events.files
        converts = self._name == "unzip" or has_result(self._name, self._options)
        if (self._kind.needs_file or converts) and not event.file and not lists.has_any(event):
            raise Failed(NO_FILE, final=True)
        while lists.leftover(event.id) == event.id:
            await self._services.epoch.value(EventFilesSweep(event.id))
        if self._is_skipped:
            self.answer = retries.not_repeated(event, self._machine.settings.level)
            return
        if not self._redo and corrections.is_withheld(self._machine, event):
            await self._services.epoch.value(EventSkip(event.id, event.turn, self.input_step))
            return
        if self._may_lack_input and self._machine.events.with_result(event, self.input_step) is None:
            self.answer = "skipped, because the archive has no files"
            return
        file = await self._usable(await self._input())
        if converts and file.facts.get(MARKER):
            self.answer = "the marker is passed on unchanged"
            await self._commit(self._action("pass"))
            return
        try:
            await self._perform(file)
        except results.Measured as measured:
            self._result_bytes, self._limit = measured.size, trio.CancelScope()
            await self._perform(file)
        except TargetTaken as error:  # a resend must not hold up new files until the partner collects the first one
            error.final |= is_resent(event.facts)
            raise

    def sanitized(self, text: str) -> str:
        """Returns a text about this attempt without the action's secrets, for the audit log."""
        return sanitized(text, self.secrets)

    def _set_answer(self, text: str) -> None:
        self.answer = self.sanitized(text)

    async def _perform(self, file: Event) -> None:
        # A date in a target must not spread a batch over several directories.
        facts = self._facts(
            file._replace(facts=file.facts | {"time": self._event.facts["time"]}) if "batch" in file.facts else file
        )
        if self._is_private:  # the result is named as if it were stored beside its input
            facts |= {BASE: "", SUBDIRECTORY: ""}
        # Nothing waits between this and the action's look-up of its connection, so both see the same server.
        self._options = dict(endpoints.for_action(self._options, self._machine))
        with suppress(Failed):  # the action itself reports an invalid destination
            self.label = sanitized(f"{self._name} {self._kind.destination(self._options, facts)}".strip())
        if self._is_private:
            self.label = f"{self._name} to a private result"
        terms = terms_of(self._options, self._machine) if self._name == "push" else None
        if terms and (name := message_name(self._options, facts)) != facts["name"]:
            self.label += f" as {clipped(sanitized(name), MAX_LABELED_NAME_CHARS)}"  # for the transfer index
        if ENTRY in file.facts and self._name in FOR_EACH_FILE:
            self.label += ActionStep.entry_text(*file.facts[ENTRY])
            await self._check_rights(file, facts)
        key = _key_of(file, self._event._replace(step=self._step - 1))
        content = partial(self._content, file)
        is_listed = self._machine.events.files.first(self._event, self.input_step) is not None
        self._limit.deadline = trio.current_time() + duration_of(self._options["timeout"])
        with self._limit:
            if (perform := self._kind.perform) is not None:
                if terms:
                    perform = As2Push(
                        self._services.epoch, self._services.vault, terms, self._event, self.input_step, self.label
                    ).perform
                elif self._name == "push":
                    perform = partial(
                        corrections.push_in_order, perform, self._services.epoch, file, self.input_step, self.label
                    )
                owner, _, progress = self._event.progress.partition(" ")  # a changed rule may have another action here
                answer = await perform(
                    self._options,
                    ActionJob(
                        key,
                        facts,
                        self._machine,
                        self._services.settings,
                        content,
                        partial(self._write, file),
                        progress if owner == self._name else "",
                        self._save_progress,
                        self._set_answer,
                        self._services.transfers,
                        partial(
                            endpoints.endpoint_of,
                            machine=self._machine,
                            vault=self._services.vault,
                            settings=self._services.settings,
                        ),
                        self._services.mailer,
                        connected=self.on_connected,
                        progressed=self.on_progress,
                        listed=self._listed if is_listed else None,
                        queue=self._queue(),
                    ),
                )
                self._set_answer(answer or "")
            elif self._name == "unzip":
                await self._unpack(file, facts)
            elif "to" in self._options:
                await self._services.contents.require(file.content, file.facts["file"])
                await self._commit(self._action(self._name, target_of(self._options["to"], facts)))
            else:
                await self._commit(self._action(self._name))
            return
        error = f"{self._name} did not finish within {self._options['timeout']}"
        if any(one.state == SENDING for one in self._machine.as2.messages.of_event(self._event.id)):
            error += ", so the outcome is unknown"
        raise Failed(f"{error}; find the cause, or increase timeout=", unavailable=True)

    def _queue(self) -> QueuedPushes | None:
        if (self._name, self._step) != ("push", 1) or self._machine.settings.level < RELEASE_0_7:
            return None
        return QueuedPushes(
            self._machine,
            self._services.epoch,
            self._services.contents,
            self._event,
            lambda event: (_key_of(event, event), self._facts(event)),
        )

    async def _unpack(self, archive: Event, facts: Facts) -> None:
        services = self._services
        command = EventEntry(
            archive.id,
            archive.turn,
            before=archive.progress,
            after="",
            target="",
            exists=exists_of(self._options),
            result=self.input_step,
            action=self.label,
        )
        unpacker = Unpacker(
            self._machine, services.epoch, services.contents, services.volume, self._verdict, archive, command
        )
        if self._is_private:
            unpacker = PrivateUnpacker(
                self._private(archive),
                self._machine,
                services.epoch,
                services.contents,
                services.volume,
                self._verdict,
                archive,
                command,
            )
        self._set_answer(await unpacker.run(self._options, facts))

    def _facts(self, file: Event) -> dict[str, Any]:
        listed = {name: file.facts[name] for name in (BASE, SUBDIRECTORY, MARKER) if name in file.facts}
        return placeholder_values(self._machine, file.rule, file.facts) | listed

    async def _content(self, file: Event) -> AsyncGenerator[bytes]:
        async with aclosing(self._services.contents.read(file.content)) as pieces:
            async for piece in pieces:
                yield piece

    async def _listed(self) -> AsyncGenerator[File]:
        start = 0
        events = self._machine.events
        while (file := events.files.first(self._event, self.input_step, start)) and not file.facts.get(MARKER):
            file = await self._usable(file)
            yield {SUBDIRECTORY: "", **self._facts(file)}, partial(self._content, file)
            start = file.item + 1
            await trio.lowlevel.checkpoint()

    async def _usable(self, file: Event) -> Event:
        """Returns an input file with its content, and with the name that it had when this step first ran."""
        if is_discarded(file) and self._name != "delete":
            await Attempt(self._services, self._event, self.input_step, file).run()
            file = self._machine.events.files.first(self._event, self.input_step, file.item) or file
            if is_discarded(file):
                raise Failed(
                    f"the result of step {self.input_step} could not be rebuilt; drop the event, and send the "
                    "file again",
                    final=True,
                )
        names = [name for step, name in file.facts.get(FORMER_NAMES, ()) if step > self._step]
        return file._replace(facts=file.facts | {"name": names[0]}) if names and self._discarded else file

    async def _check_rights(self, entry: Event, facts: Facts) -> None:
        """Applies the check of `unzip` to a step that publishes a file of a privately unpacked archive."""
        if (to := self._options.get("to")) and not self._is_private and self._name not in ("push", "unzip"):
            with suppress(Refuse):  # the action itself reports an unknown folder
                await check_rights(
                    self._machine, entry, posixpath.dirname(target_of(to, anonymous(facts))), [target_of(to, facts)]
                )

    def _private(self, file: Event) -> PrivateResults:
        command = EventResult(file.id, file.turn, self._step, 0, self.input_step, file.item, action=self.label)
        return PrivateResults(
            self._machine, self._services.epoch, self._verdict, file, command, self._options, self._discarded
        )

    async def _input(self) -> Event:
        """The event with this step's file. It never falls back to the source, which may be the clear text."""
        if not self.input_step:
            return self._machine.events.with_result(self._event, 0) or self._event
        if self._machine.events.with_result(self._event, self.input_step) is None:
            # An old event may have passed that step before results were recorded.
            await Attempt(self._services, self._event, self.input_step).run()
        if (result := self._machine.events.with_result(self._event, self.input_step)) is None:
            raise Failed(f"step {self.input_step} produced no result")
        return result

    async def _save_progress(self, text: str) -> None:
        if not self._discarded:  # it is a later step's progress
            await self._services.epoch.value(EventProgress(self._event.id, self._event.turn, f"{self._name} {text}"))

    async def _write(self, file: Event, path: str, pieces: AsyncIterator[bytes]) -> None:
        action, private = self._action("write", path), self._private(file) if self._is_private else None
        if self._redo:
            action = replace(action, verb="restore", result=self._redo)
        elif not private and self._is_intermediate():
            action = replace(action, exists=INTERMEDIATE)

        async def commit(manifest: Manifest, digest: str, placement: int) -> None:
            if private:
                await private.commit(private.single(path, self.answer), manifest, digest, placement)
            else:
                await self._commit(replace(action, content=manifest, digest=digest, placement=placement))

        may_replace = is_resent(file.facts)  # its first result
        if action.exists == INTERMEDIATE and self._machine.file_actions.intermediates.leftover(file, path):
            may_replace = True
        exists = OVERWRITE if may_replace else action.exists
        limits = (
            private.limits(path)
            if private
            else results.quota_limits(self._machine, path, exists, is_published=not self._redo)
        )
        limits += results.disk_limits(self._services.volume)
        check_sender = partial(results.check_sender, self._machine, source_of(file, self._name), path)
        guard = results.ResultGuard(path, limits, file.size, self._result_bytes, check_sender)
        async with aclosing(guard.admit(pieces, self._save_result_size)) as admitted:
            await self._services.contents.store(admitted, commit)

    def _is_intermediate(self) -> bool:
        if self._event.version < 0:
            return False
        return specs.is_intermediate(self._machine.rules.spec_of(self._event.version), self._step)

    async def _save_result_size(self, size: int) -> None:
        await self._save_progress(f"{self._size_label}{size}")

    def _action(self, verb: str, target: str = "") -> EventAction:
        action = EventAction(self._event.id, self._event.turn, verb, result=self.input_step)
        return replace(action, target=target, exists=exists_of(self._options)) if target else action

    async def _commit(self, action: EventAction) -> None:
        try:
            await self._propose(action)
        except Rejected as refusal:
            if refusal.code != Code.UNINSPECTED:
                raise
            await self._propose(replace(action, verdict=await self._verdict(action)))

    async def _propose(self, action: EventAction) -> None:
        command = EventFileAttempt(
            action.event,
            action.turn,
            action.verb,
            action.target,
            action.exists,
            action.result,
            action.content,
            action.digest,
            action.placement,
            action.verdict,
            self.label,
            self.answer,
        )
        while (await self._services.epoch.value(command)).get("again"):  # once for each directory that is missing
            pass

    async def _verdict(self, action: EventAction | EventResult, read: Read | None = None) -> Verdict:
        """The verdict of the inspectors of the action's target. They have time limits of their own."""
        try:
            case = self._machine.file_actions.case_of(action)
        except Refuse as refusal:
            raise Failed(str(refusal)) from None
        left_s = self._limit.deadline - trio.current_time()
        self._limit.deadline = math.inf
        verdict = await self._services.inspection_runner.judge(case, read=read)
        self._limit.deadline = trio.current_time() + left_s
        if verdict.is_doubt:
            text = f"{action.target} could not be inspected by {verdict.text}"
            raise NotInspected(text, verdict.rule) if read else Failed(text)
        return verdict
