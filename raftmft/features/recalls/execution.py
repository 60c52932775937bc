"""Proposes the steps of a recall. After a failure, each file is either done or unchanged, so it can be repeated."""

from __future__ import annotations

from dataclasses import replace
from itertools import batched, groupby
from typing import Any

import trio

from raftmft.core.command import Command
from raftmft.core.fs.namespace import DIRECTORY, FILE, LINK
from raftmft.core.identity.commands import SessionKill
from raftmft.core.machine.state_machine import Machine
from raftmft.core.outcome import Code, Outcome, Rejection
from raftmft.core.recalls.commands import DirectoryRecall, FileErase, FileRecall, PathErase
from raftmft.core.rules import holds
from raftmft.core.rules.commands import EventsHold
from raftmft.core.rules.events import MAX_RETRIED
from raftmft.core.state import Refuse
from raftmft.errors import RaftmftError
from raftmft.features.recalls.items import PATH, UNFINISHED, Item
from raftmft.features.recalls.plan import RecallPlan, explained
from raftmft.features.retention.file_restore.execution import COMMAND_LIMIT_S
from raftmft.features.retention.file_restore.support import for_each
from raftmft.node.config.impact import some_of
from raftmft.node.config.view import read_view
from raftmft.node.runtime.epoch import MAX_TOGETHER, Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.services.inspector import Inspector
from raftmft.text.display import counted

MAX_ROUNDS = 100
"""The most log entries for one file. It needs several for an inspection, or if hundreds of sessions have it open."""
LATE_OPENS_S = 2.0
"""Twice the time within which members record their opens if `audit.opens` is not strict."""
RESULT = {"path": str, "to": (str, None), "files": int, "bytes": int, "sessions": int, "events": int, "warnings": [str]}


class Execution:
    """Carries out one plan."""

    def __init__(
        self, machine: Machine, epoch: Epoch, inspector: Inspector, plan: RecallPlan, reason: str, actor: str
    ) -> None:
        self._machine = machine
        self._epoch = epoch
        self._inspector = inspector
        self._plan = plan
        self._reason = reason
        self._actor = actor
        self._to_tree = plan.target.tree if plan.target else 0
        self._done: set[Item] = set()
        self._sessions: set[int] = set()
        self._events: set[int] = set()
        self._remaining: list[str] = []
        self._warnings: list[str] = []
        self._refusals: list[Rejection] = []

    @property
    def progress(self) -> dict[str, int]:
        """The numbers of the steps that are done, and of all steps."""
        return {"done": len(self._done), "total": len(self._plan.items)}

    async def run(self) -> dict[str, Any]:
        """Returns RESULT. Raises Rejected if anything is refused, and RaftmftError if the cluster fails."""
        plan = self._plan
        files = self._plan.of_kind(FILE)
        if plan.protected:  # the state machine decides this, and audits its refusal
            await self._step(plan.protected)
        elif plan.refusal:
            self._refusals.append(plan.refusal)
        if not self._refusals:
            await self._hold_copies(files)
            # Uploads end first, so that none is published behind the erasure.
            await for_each(plan.of_kind(PATH) + plan.of_kind(UNFINISHED), self._step)
            items = files + plan.of_kind(LINK) if plan.request.erases else files
            for group in batched(items, MAX_TOGETHER, strict=False):
                await self._step_together([item for item in group if item not in self._done])
            if self._done and self._machine.options.opens_are_deferred:
                await self._end_late_readers()
        for _, level in groupby(reversed(plan.of_kind(DIRECTORY)), lambda item: item.path.count("/")):
            if not self._refusals:
                await for_each(list(level), self._step)
        if self._refusals:
            done = sum(file in self._done for file in files)
            verb = "erased" if plan.request.erases else "moved" if plan.target else "removed"
            progress = f"{done} of {counted(len(files), 'file')} {verb}; " * bool(done)
            raise Rejected(self._refusals[0].code, progress + self._refusals[0].text)
        if remaining := set(self._remaining) - {plan.source.tree_name}:
            self._warnings.append(
                "these directories stay, because they are not empty, or a grant, an upload or a link "
                f"needs them: {some_of(remaining)}"
            )
        return {
            "path": plan.source.text,
            "to": plan.target.text if plan.target else None,
            "files": len(files),
            "bytes": sum(file.size for file in files),
            "sessions": len(self._sessions),
            "events": len(self._events),
            "warnings": self._warnings + plan.warnings,
        }

    async def _hold_copies(self, files: list[Item]) -> None:
        if self._plan.request.keep_events or self._plan.request.erases or not self._machine.events.follow_rules:
            return
        inodes = {file.path: file.inode for file in files}
        events = await read_view(self._machine.path, lambda view: holds.of_copies(view.db, inodes))
        for page in batched((number for number, _ in events), MAX_RETRIED, strict=False):
            await self._epoch.value(EventsHold(page, "an administrator has removed or moved the original of its file"))
            self._events.update(page)

    async def _step_together(self, files: list[Item]) -> None:
        """Proposes the first log entry of each file, which is usually the only one, and then finishes the others."""
        ends = await self._epoch.execute_all([self._command(file) for file in files], timeout_s=COMMAND_LIMIT_S)
        unfinished = []
        for file, end in zip(files, ends, strict=True):
            if isinstance(end, RaftmftError):
                raise end
            if self._is_finished(end):
                self._done.add(file)
            else:
                unfinished.append((file, end))
        await for_each(unfinished, lambda pair: self._step(*pair))

    def _is_finished(self, outcome: Outcome) -> bool:
        """Notes the sessions and events that a file's log entry has stopped, and returns whether the file is gone."""
        self._sessions.update(outcome.value.get("sessions", ()))
        self._events.update(outcome.value.get("events", ()))
        return outcome.ok and "refused" not in outcome.value and not outcome.value["again"]

    async def _step(self, item: Item, first: Outcome | None = None) -> None:
        """A file that is refused does not keep the others with the wrong partner."""
        if item in self._done:
            return
        try:
            rejection = await (self._directory(item) if item.kind == DIRECTORY else self._file(item, first))
        except Refuse as refusal:
            rejection = refusal.rejection
        if rejection is None:
            self._done.add(item)
        else:
            self._refusals.append(explained(item.path, rejection, erases=self._plan.request.erases))

    def _command(self, item: Item) -> Command:
        request = self._plan.request
        by = (self._reason, self._actor)
        if item.kind in (PATH, UNFINISHED):
            return PathErase(item.path, item.version, *by)
        if request.erases:
            return FileErase(item.path, item.inode, item.version, *by)
        if item.kind == DIRECTORY:
            return DirectoryRecall(item.path, item.inode, item.to, self._to_tree, *by)
        return FileRecall(item.path, item.inode, item.version, item.to, self._to_tree, request.keep_events, *by)

    async def _file(self, item: Item, first: Outcome | None) -> Rejection | None:
        """`first` is the outcome of the first round, if that has been proposed."""
        command = self._command(item)
        for _ in range(MAX_ROUNDS):
            outcome = first or await self._epoch.execute(command, timeout_s=COMMAND_LIMIT_S)
            first = None
            if outcome.rejection is not None:
                if outcome.rejection.code != Code.UNINSPECTED or not isinstance(command, FileRecall):
                    return outcome.rejection
                if (case := self._machine.recalls.case_of(command)) is not None:
                    command = replace(command, verdict=await self._inspector.judge(case))
            elif "refused" in outcome.value:
                return Rejection(Code.CONFLICT, f"{outcome.value['refused']}; it stays in place, but can be removed")
            elif self._is_finished(outcome):
                return None
        return Rejection(Code.CONFLICT, "too many sessions or events keep using it; run the command again")

    async def _end_late_readers(self) -> None:
        """Ends the sessions whose opens were answered before the removal, but recorded after it."""
        versions = {item.version for item in self._done}
        removed_at = self._machine.applied
        await trio.sleep(LATE_OPENS_S)
        await self._epoch.barrier()
        opens = await read_view(
            self._machine.path,
            lambda view: view.rows(
                "SELECT session, version FROM opens o JOIN sessions s ON s.id = session WHERE o.at < ?", removed_at
            ),
        )
        for session in {session for session, version in opens if version in versions}:
            if (await self._epoch.execute(SessionKill(session, self._actor), timeout_s=COMMAND_LIMIT_S)).ok:
                self._sessions.add(session)
                self._warnings = ["a download began just before the command, and was ended; see raftmft transfer list"]

    async def _directory(self, item: Item) -> Rejection | None:
        outcome = await self._epoch.execute(self._command(item), timeout_s=COMMAND_LIMIT_S)
        if outcome.ok and not outcome.value["removed"]:
            self._remaining.append(item.path)
        return outcome.rejection
