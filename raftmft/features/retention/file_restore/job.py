"""One restore to a point in time: it is planned, waits to be started, and runs."""

from __future__ import annotations

import secrets
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from datetime import UTC, datetime
from itertools import batched
from pathlib import Path
from typing import Any, NamedTuple

import trio

from raftmft.core.command import Path as Names
from raftmft.core.machine.database import open_reader
from raftmft.core.machine.state_machine import Machine
from raftmft.core.manifest import Manifest
from raftmft.core.retention.commands import RestoreRecord
from raftmft.core.retention.restore.entries import RestoreRequest
from raftmft.core.retention.restore.plan import CHANGES, CREATE, OMIT, REPAIR, REPLACE, Places, RestorePlan, RestoreStep
from raftmft.core.retention.restore.planner import DELETING, Planner
from raftmft.core.rules import holds
from raftmft.core.rules.commands import EventsHold
from raftmft.core.rules.events import MAX_RETRIED
from raftmft.core.sqlite_errors import describe, log_sql_error
from raftmft.core.state import Refuse
from raftmft.errors import RaftmftError, first_exception
from raftmft.features.retention.file_restore.execution import MAX_BATCH_FILES, Executor, batches
from raftmft.features.retention.file_restore.source import FileRestoreSource, OpenSource
from raftmft.features.retention.file_restore.support import for_each, scratch_database
from raftmft.node.chunks.presence import ContentLost, ContentUnreachable, Presence
from raftmft.node.config.view import read_view
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.tasks import contain
from raftmft.node.services.inspector import Inspector
from raftmft.text.display import counted

PLANNING = "planning"
PLANNED = "planned"
RUNNING = "running"
FINISHED = "finished"
FAILED = "failed"
START_LIMIT_S = 900.0
"""How long a plan waits to be started."""
NOT_DELETED = "it was not deleted, because another step has failed; run the command again"
_LAST_MS = 253_402_300_799_000  # the end of the year 9999, which a wrong clock can exceed


class Services(NamedTuple):
    """The parts of the node that a restore uses. `directory` is for temporary files."""

    machine: Machine
    epoch: Epoch
    presence: Presence
    inspection: Inspector
    directory: Path


def time_text(time_ms: int) -> str:
    """Formats a time in UTC, with milliseconds only if it has any."""
    moment = datetime.fromtimestamp(min(time_ms, _LAST_MS) / 1000, UTC)
    return moment.isoformat(timespec="milliseconds" if time_ms % 1000 else "seconds").replace("+00:00", "Z")


class RestoreJob:
    """The attributes describe the job for the admin API. `done` of `total` is the progress of the current state."""

    def __init__(self, services: Services, request: RestoreRequest, open_source: OpenSource) -> None:
        self._services = services
        self._open_source = open_source
        self.request = request
        self.id = secrets.token_hex(8)
        self.state = PLANNING
        self.error = ""
        self.source_name = ""
        self.time_ms = request.time_ms
        self.notes = list[str]()
        self.done = self.total = 0
        self.totals: dict[str, int] = {}
        self.places: Places | None = None
        self._db = scratch_database(services.directory)
        self._plan = RestorePlan(self._db)
        self._lock = trio.Lock()
        self._started = trio.Event()
        self._settled = trio.Event()
        self._scope = trio.CancelScope()
        self._pinned: tuple[int, ...] = ()

    # --- for the admin API ---------------------------------------------------------------------------------------
    def start(self) -> None:
        """Lets a planned job run."""
        if self.state == PLANNED:
            self.state = RUNNING
            self._settled = trio.Event()
            self.done = 0
            self.total = sum(self.totals[action] for action in CHANGES)
            self._started.set()

    def cancel(self) -> None:
        """Stops the job. The steps that are done stay done."""
        self._scope.cancel()

    async def settled(self) -> None:
        """Waits until the job is neither planning nor running."""
        await self._settled.wait()

    async def steps(self, after: int, limit: int, *, only_undone: bool) -> list[RestoreStep]:
        """Returns a page of the steps."""
        return await self._blocking(self._plan.listed, after, limit, only_undone)

    async def close(self) -> None:
        """Deletes the plan. Call it after `run` has ended."""
        await self._blocking(self._db.close)

    # --- the work ------------------------------------------------------------------------------------------------
    async def run(self) -> None:
        """Plans the restore, and carries it out once it is started. Failures end up in `error`."""
        with self._scope:
            self.error = await self._guarded()
        if self._scope.cancelled_caught:
            self.error = "the restore was canceled"
        if self._pinned:
            await self._record_end()
        self.state = FAILED if self.error else FINISHED
        self._settled.set()

    async def _guarded(self) -> str:
        try:
            async with self._open_source(self.request) as source:
                places = await self._make_plan(source)
                self.state = PLANNED
                self._settled.set()
                with trio.move_on_after(START_LIMIT_S):
                    await self._started.wait()
                if not self._started.is_set():
                    return f"the plan was not started within {START_LIMIT_S / 60:.0f} minutes; run the command again"
                await self._execute(source, places)
        except Exception as error:  # a restore that fails must not stop the node
            return self._reason(error)
        return ""

    def _reason(self, error: BaseException) -> str:
        error = first_exception(error)
        if isinstance(error, Refuse | RaftmftError):
            return str(error)
        if isinstance(error, sqlite3.Error):
            log_sql_error(error, "the plan of a restore")
            return describe(error, f"the plan in {self._services.directory}", if_disk="check the disk's free space")
        if isinstance(error, OSError):
            return f"the plan cannot be stored in {self._services.directory} ({error}); check the disk's free space"
        assert isinstance(error, Exception)
        return contain(error, f"the restore of {self.request.path}")

    async def _blocking[T](self, function: Callable[..., T], *values: Any) -> T:
        async with self._lock:
            return await trio.to_thread.run_sync(function, *values)

    async def _make_plan(self, source: FileRestoreSource) -> Places:
        self.source_name = source.name
        self.time_ms = source.time_ms
        self.notes = list(source.notes)
        while page := await source.next_page():
            wanted = self.request.without_storage(page, self._services.machine.settings.level, self.notes)
            await self._blocking(self._plan.add_wanted, wanted)
            self.done += len(page)
        await self._services.epoch.barrier()
        with closing(open_reader(self._services.machine.path)) as reader:
            reader.execute("BEGIN")
            planner = Planner(
                reader,
                self._plan,
                self.request,
                f"as of {time_text(source.time_ms)} from {source.name}",
                trio.from_thread.check_cancelled,
            )
            await self._blocking(planner.compare)
            if await self._find_lost():
                await self._blocking(planner.compare)
            await self._mark_missing(source)
            await self._blocking(planner.check_limits)
        if held := len(await self._undone_events(planner.places)):
            self.notes.append(
                f"this holds {counted(held, 'unfinished event')} of later changes; see raftmft event list --held"
            )
        self.totals = await self._blocking(self._plan.totals)
        self.notes += self._notes_on_totals()
        self.places = planner.places
        return planner.places

    def _notes_on_totals(self) -> Iterator[str]:
        request = self.request
        if omitted := self.totals[OMIT]:
            yield f"this leaves out {counted(omitted, 'entry', 'entries')} that an administrator has erased or removed"
        has_missing_entries = any(self.totals[name] for name in (CREATE, REPLACE, REPAIR, "problems"))
        if request.backup and not request.snapshot and not has_missing_entries:
            yield (
                "no file comes back from this snapshot; for files that were deleted before it, choose an earlier one "
                f"from raftmft backup list {request.backup}"
            )

    async def _undone_events(self, places: Places) -> list[int]:
        """Returns them newest first, so that holding one never lets the next one of its queue start."""
        machine = self._services.machine
        since_ms = self.time_ms
        if since_ms is None or places.origin != places.destination or not machine.events.follow_rules:
            return []
        return await read_view(machine.path, lambda view: holds.changed_since(view.db, places.origin, since_ms))

    async def _find_lost(self) -> bool:
        """Marks the files that have the wanted content only by name, and returns whether there are any."""
        lost: list[Names] = []
        has_lost = False

        async def check(file: tuple[int, Names, Manifest]) -> None:
            try:
                with suppress(ContentUnreachable):
                    await self._services.presence.require(file[2], "the file")
            except ContentLost:
                lost.append(file[1])

        after = 0
        while page := await self._blocking(self._plan.matching, after):
            await for_each(page, check)
            await self._blocking(self._plan.add_lost, lost)
            after = page[-1][0]
            has_lost = has_lost or bool(lost)
            lost.clear()
        return has_lost

    async def _mark_missing(self, source: FileRestoreSource) -> None:
        last = None
        while page := await self._blocking(self._plan.runnable, last):
            last = page[-1][0]
            files = [(step, wanted) for step, wanted, _ in page if wanted is not None and step.needs_content]
            for at in range(0, len(files), MAX_BATCH_FILES):
                part = files[at : at + MAX_BATCH_FILES]
                if reasons := await source.missing([wanted for _, wanted in part]):
                    await self._blocking(
                        self._plan.update,
                        [step._replace(problem=reasons[step.path]) for step, _ in part if step.path in reasons],
                    )

    async def _execute(self, source: FileRestoreSource, places: Places) -> None:
        machine = self._services.machine
        epoch = self._services.epoch
        origin = [] if self.request.backup else [machine.browser.locate(self.request.path)[1].uid]
        trees = tuple(sorted({places.tree, *origin}))
        await epoch.value(RestoreRecord(f"{self._title()}: started", pin=trees, actor=self.request.actor))
        self._pinned = trees
        for events in batched(await self._undone_events(places), MAX_RETRIED, strict=False):
            await epoch.value(EventsHold(events, "a restore has undone the change that caused it"))
        executor = Executor(machine, epoch, self._services.inspection, source, places)
        last = None
        has_failures = False
        while page := await self._blocking(self._plan.runnable, last):
            last = page[-1][0]
            for batch in batches([(step, wanted) for step, wanted, _ in page]):
                ended: list[RestoreStep] = []
                try:
                    # A newer file can be the last copy of one that could not be restored, under another name.
                    if has_failures and last.phase >= DELETING:
                        ended += [step._replace(problem=NOT_DELETED) for step, _ in batch]
                    else:
                        await executor.run(batch, ended)
                finally:
                    with trio.CancelScope(shield=True):
                        await self._blocking(self._plan.update, ended)
                    self.done += len(ended)
                has_failures = has_failures or (last.phase < DELETING and any(step.problem for step in ended))

    async def _record_end(self) -> None:
        """Audits the result. Unless everything is back, the trash stays pinned for another attempt."""
        try:
            totals = self.totals = await self._blocking(self._plan.totals, True)
            counts = ", ".join(f"{name}={count}" for name, count in totals.items() if count) or "nothing to do"
            result = f"stopped ({self.error})" if self.error else "finished"
            await self._services.epoch.value(
                RestoreRecord(
                    f"{self._title()}: {result}, {counts}",
                    unpin=() if self.error or totals["problems"] else self._pinned,
                    actor=self.request.actor,
                )
            )
        except (RaftmftError, sqlite3.Error) as error:
            self.error = self.error or f"the end of the restore could not be recorded: {error}"
        except Exception as error:
            self.error = self._reason(error)

    def _title(self) -> str:
        places = self.places
        assert places is not None
        return f"{places.origin}{f' to {places.destination}' if self.request.to else ''} {places.source}"
