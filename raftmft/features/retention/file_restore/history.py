"""The source that restores from a tree's own versions and trash."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, closing
from itertools import islice
from pathlib import Path as FilePath

import trio

from raftmft.core.command import Path
from raftmft.core.machine.database import open_reader
from raftmft.core.machine.state_machine import Machine
from raftmft.core.outcome import Code
from raftmft.core.retention.restore.entries import RestoreRequest, Wanted
from raftmft.core.retention.restore.past import PastTree, history_since_ms
from raftmft.core.retention.restore.plan import PAGE
from raftmft.core.state import Refuse
from raftmft.features.retention.file_restore.source import FileRestoreSource, Supply
from raftmft.features.retention.file_restore.support import for_each, scratch_database
from raftmft.node.chunks.presence import ContentLost, ContentUnreachable, Presence
from raftmft.node.host.clock import now_ms

LOST = "its content is lost: no member has all of it; restore it from a backup with --from NAME"
MAX_CLOCK_LEAD_MS = 60_000
"""If the state's time is further ahead of this node's clock, the operator is warned."""
_USE_BACKUP = "restore from a backup with --from NAME"


class HistorySource:
    """A FileRestoreSource whose content is already in the cluster."""

    name = "versions and trash"

    def __init__(
        self, time_ms: int, notes: Sequence[str], read_page: Callable[[], list[Wanted]], presence: Presence
    ) -> None:
        self.time_ms = time_ms
        self.notes = notes
        self._read_page = read_page
        self._presence = presence

    async def next_page(self) -> Sequence[Wanted]:
        """Returns the next entries."""
        return await trio.to_thread.run_sync(self._read_page)

    async def missing(self, files: Sequence[Wanted]) -> Mapping[Path, str]:
        """Returns the reason for each file of which no reachable member has all chunks."""
        reasons: dict[Path, str] = {}

        async def check(file: Wanted) -> None:
            assert file.content is not None
            try:
                await self._presence.require(file.content, "the file")
            except ContentLost:
                reasons[file.path] = LOST
            except ContentUnreachable as error:
                reasons[file.path] = str(error)

        await for_each(files, check)
        return reasons

    @asynccontextmanager
    async def supplied(self, files: Sequence[Wanted]) -> AsyncIterator[Supply]:
        """Checks the content again. `apply` verifies that the state still references it, so nothing is stored."""
        yield Supply(0, await self.missing(files))


@asynccontextmanager
async def open_history(
    machine: Machine, presence: Presence, directory: FilePath, time_text: Callable[[int], str], request: RestoreRequest
) -> AsyncIterator[FileRestoreSource]:
    """Opens the history of the requested tree. Raises Refuse if it does not cover the requested time."""
    time_ms = request.time_ms
    tree, view, names = machine.browser.locate(request.path)
    assert time_ms is not None
    with closing(open_reader(machine.path)) as reader, closing(scratch_database(directory)) as scratch:
        reader.execute("BEGIN")
        if (since_ms := history_since_ms(reader, view.uid)) is None:
            raise Refuse(
                Code.CONFLICT,
                f"{tree} has no history, because it keeps neither a trash nor versions; {_USE_BACKUP}",
            )
        if time_ms < since_ms:
            raise Refuse(
                Code.CONFLICT,
                f"the history of {tree} begins at {time_text(since_ms)}, which is after "
                f"{time_text(time_ms)}; give a later time, or {_USE_BACKUP}",
            )
        entries = PastTree(reader, scratch, view.uid, view.home, time_ms).entries(names)

        def read_page() -> list[Wanted]:
            if not (page := list(islice(entries, PAGE))):
                reader.rollback()  # an open transaction would keep the state's WAL from being reused
            return page

        notes = (
            []
            if machine.now_ms < now_ms() + MAX_CLOCK_LEAD_MS
            else [
                f"the cluster's time is {time_text(machine.now_ms)} because a clock is or was ahead, "
                "and all changes since then count as later than the requested time"
            ]
        )
        yield HistorySource(time_ms, notes, read_page, presence)
