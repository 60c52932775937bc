"""Creates the open journals of this node and its workers, and replays those whose process has ended.

While `audit.opens` is journaled, each process that answers opens has a journal of its own (store/open_journal.py), and
keeps it until it exits. A journal is only a safety net: its opens are committed from memory, like relaxed ones
(reads.py). It is read once, after its process has ended, and is then deleted.

A process without a usable journal does not answer opens itself. A worker asks the node, and the node commits each open
before the reply.
"""

from __future__ import annotations

import errno
import logging
import secrets
import shutil
from collections.abc import Awaitable, Callable
from functools import partial

import trio

from raftmft.core import commands as c
from raftmft.errors import RaftmftError
from raftmft.node.host import damaged_files
from raftmft.node.host.datadir import DataDir
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.services.reads import OPTION_CHANGES, Reads, batch_length
from raftmft.polling import Poller
from raftmft.store import open_journal
from raftmft.store.open_journal import SYNC_LIMIT_S
from raftmft.wire.worker.reports import decode_open

log = logging.getLogger(__name__)

FIRST_RETRY_S = 0.5
MAX_RETRY_S = 60.0
MIN_FREE_BYTES = 16 * open_journal.RING_BYTES
"""With less free space, no journal is created, because the Raft log needs the rest."""
NAME_BYTES = 16


class JournalService:
    """The open journals in this node's data directory. `run` must be started once the node has an epoch."""

    def __init__(
        self,
        state: ReplicatedState,
        epoch: Epoch,
        member: str,
        reads: Reads,
        data_dir: DataDir,
        poller: Poller,
        *,
        sync_limit_s: float = SYNC_LIMIT_S,
    ) -> None:
        self._state = state
        self._epoch = epoch
        self._member = member
        self._reads = reads
        self.sync_limit_s = sync_limit_s
        self._folder = data_dir.open_journals
        self._data_dir = data_dir
        self._poller = poller
        self._in_use: set[str] = set()
        self._replaying = trio.Lock()
        self._changed = trio.Event()
        state.subscribe(lambda *_: self._note_change(), OPTION_CHANGES)
        state.on_installed(self._note_change)

    async def run(self) -> None:
        """Replays the journals of earlier runs, and serves the node's own one, until cancelled."""
        async with trio.open_nursery() as nursery:
            found = {path.name for path in self._folder.glob("[0-9a-f]" * 2 * NAME_BYTES)}
            found.update(self._state.machine.opens.journals.of_host(self._member))
            for name in found - self._in_use:
                nursery.start_soon(self.retire, name)
            name = self.new_name()
            await self.provide(name, partial(self._serve_own, name))

    def new_name(self) -> str:
        """Returns the name for a new journal."""
        name = secrets.token_hex(NAME_BYTES)
        self._in_use.add(name)
        return name

    async def provide(self, name: str, use: Callable[[int], Awaitable[None]]) -> None:
        """Creates a journal once opens are journaled, and passes its descriptor to `use`, which must close it.

        This is retried after an error, so `use` must not fail once it has written. `retire` removes what a cancellation
        leaves behind.
        """

        async def attempt() -> None:
            while not self._state.machine.options.opens_are_journaled:
                await self._changed.wait()
            await trio.to_thread.run_sync(self._create, name, self._state.machine.settings.cluster_id)
            await self._epoch.value(c.OpenJournalBegin(name, self._member))
            await use(await trio.to_thread.run_sync(open_journal.open_for_writer, self._folder / name))

        await _retried("set up an open journal, so downloads are slower", attempt)

    async def retire(self, name: str) -> None:
        """Records the remaining opens of a journal whose process has ended, and deletes it. Retries until it has.

        After a cancellation, the next start of the node continues.
        """

        async def attempt() -> None:
            async with self._replaying:
                await self._retire(name)

        if (self._folder / name).exists() or self._recorded(name) is not None:
            await _retried(f"record the downloads in {self._folder / name}", attempt)
        self._in_use.discard(name)

    def _note_change(self) -> None:
        self._changed.set()
        self._changed = trio.Event()

    def _recorded(self, name: str) -> int | None:
        return self._state.machine.opens.journals.recorded(name)

    def _create(self, name: str, cluster_id: str) -> None:
        if not (self._folder / name).exists():
            if shutil.disk_usage(self._data_dir.path).free < MIN_FREE_BYTES:
                raise OSError(errno.ENOSPC, "the disk is almost full")
            open_journal.create(self._folder / name, cluster_id)

    async def _serve_own(self, name: str, fd: int) -> None:
        writer = open_journal.JournalWriter(name, fd, sync_limit_s=self.sync_limit_s)
        try:
            watch = self._poller.watch(writer.ready_fd, writer.deliver)
            self._reads.journal = writer
            await watch.wait()
        finally:
            self._reads.journal = None
            writer.close()

    async def _retire(self, name: str) -> None:
        await self._reads.record()  # the opens that are also in memory would otherwise be recorded twice
        await self._epoch.barrier()
        path = self._folder / name
        recorded = self._recorded(name)
        try:
            contents = await trio.to_thread.run_sync(open_journal.read, path, recorded or 0)
        except FileNotFoundError:
            if recorded is not None:
                await self._epoch.value(c.OpenJournalEnd(name, "missing"))
                log.error("%s is missing, so this host's last downloads may not be in the audit log", path)
            return
        if recorded is not None:
            problem = await self._replay(name, contents)
        else:
            is_foreign = contents.records and contents.cluster_id != self._state.machine.settings.cluster_id
            problem = "from another cluster" if is_foreign else ""
        if problem:
            log.error(
                "%s is %s, so some of its downloads may not be in the audit log; moving it to %s",
                path,
                problem,
                self._data_dir.damaged,
            )
            await trio.to_thread.run_sync(damaged_files.set_aside, self._data_dir.damaged, path)
        else:
            await trio.to_thread.run_sync(path.unlink)

    async def _replay(self, name: str, contents: open_journal.OpenJournalContents) -> str:
        """Commits a journal's records and its end. Returns its problem, or ""."""
        opens = [(end, opened) for end, payload in contents.records if (opened := decode_open(payload)) is not None]
        count = len(opens)
        while opens:
            length = batch_length(opened for _, opened in opens)
            await self._epoch.value(c.OpenJournalReplay(name, tuple(opens[:length])))
            del opens[:length]
        problem = "damaged" if contents.lost_bytes or count < len(contents.records) or not contents.cluster_id else ""
        await self._epoch.value(c.OpenJournalEnd(name, problem))
        if count:
            log.info("recorded %d downloads from the open journal %s", count, name)
        return problem


async def _retried(what: str, attempt: Callable[[], Awaitable[None]]) -> None:
    pause_s = FIRST_RETRY_S
    while True:
        try:
            return await attempt()
        except (RaftmftError, OSError) as error:
            log.warning("could not %s (%s); retrying in %g s", what, error, pause_s)
        await trio.sleep(pause_s)
        pause_s = min(2 * pause_s, MAX_RETRY_S)
