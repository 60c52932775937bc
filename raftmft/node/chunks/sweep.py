"""Garbage collection: deletes this member's copies of chunks that are no longer needed. Each member sweeps
independently.

A *pass* has five steps, none of which depends on elapsed time:

1. Start recording the chunks that new log entries reference (`Names`).
2. Mark all chunks that the replicated state references at one moment: files, partial uploads and sources of copies.
3. *Condemn* the unmarked local copies. Any lookup of a condemned chunk on this node spares it
   (cluster/local_chunks.py).
4. After a read barrier, ask every member with live sessions which of these chunks its clients are using (inuse.py), and
   spare those. They belong to open versions that were replaced, or to uploads in progress. If a member does not answer,
   the pass is aborted.
5. After another barrier, drop the chunks that are still condemned and have not been referenced since step 1.

**Why nothing is lost.** Suppose that something relies on a dropped copy. Then a file references the chunk, or a client
is using it. The state did not reference it in step 2, and no entry did before the pass ended. So the chunk came from an
upload, whose member knew of it before any member stored it. If it knew before it was asked in step 4, it reported the
chunk. If it learned later, there are two cases. Either the data was sent to this node again, and the new copy is not
condemned. Or the upload was deduplicated against this node's copy, and that lookup spared it.

A publish that was in progress during step 4 is covered too: an upload counts as in use until the state no longer lists
it, and the second barrier reveals its outcome. A member without sessions has no uploads, and a member that was declared
dead has lost them. A member that stores content of its own counts as having sessions (core/members/writers.py).

Only members that implement this protocol answer, and no pass runs below feature level 2.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import trio

from raftmft.cluster.links import PeerLinks
from raftmft.cluster.local_chunks import LocalChunks
from raftmft.core import commands as c
from raftmft.core.audit.commands import SyslogSent
from raftmft.core.features import SECOND
from raftmft.core.fs.content_registry import all_contents
from raftmft.core.machine.database import open_reader
from raftmft.core.machine.state_machine import Entry
from raftmft.core.manifest import Manifest
from raftmft.core.outcome import Outcome
from raftmft.core.retention.commands import RetentionTick
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.chunks.cpu_throttle import WORK_SHARE, CpuThrottle
from raftmft.node.chunks.inuse import MAX_KEYS, OPERATION, InUse, key_of, keys_of, pack_keys, unpack_keys
from raftmft.node.chunks.marks import Marks
from raftmft.node.chunks.surplus import Surplus
from raftmft.node.epoch import Epoch
from raftmft.node.state import ReplicatedState
from raftmft.store.disk import SegmentStore
from raftmft.store.format import Location

log = logging.getLogger(__name__)

SETTLE_S = 5.0
"""The pause between a change that may free content and the pass: many come together."""
PAUSE_S = 5.0
AGAIN_S = 20.0
"""The pause after a pass that could not be ended."""
LOOK_EVERY_S = 60.0
"""How often a quiet node sees whether copies came late, after all was looked through."""
LONGEST_PAUSE_S = 3600.0
"""Copies are looked through this often in any case: a member may have been away that is back."""
QUIET_PASSES = 3
"""So many passes in a row find nothing before they end: each takes other ids for marked by mistake (marks.py)."""
MAX_CONDEMNED = 1 << 16
"""Chunks that one pass may drop; the next one follows at once."""
STRIDE = 37
"""First bytes of ids from where one pass begins to where the next one does."""
ASK_LIMIT_S = 10.0
SLICE = 256
"""Chunks that are condemned or dropped before other tasks get their turn."""
_FREES_NOTHING = (c.NoOp, c.Login, c.LoginRefused, c.OpenRead, c.RecordOpens, c.Mkdir, c.TotpTry, RetentionTick,
                  SyslogSent)
_CONTENT_FIELDS = {kind: [name for name, hint in kind.__annotations__.items() if hint.startswith("Manifest")]
                   for kind in c.COMMANDS.values()}

ReadIndex = Callable[[bytes], Awaitable[bytes | bytearray]]


def contents_of(entries: Sequence[Entry]) -> list[Manifest]:
    """What their commands have in fields of type Manifest."""
    commands = (entry.envelope.command for entry in entries)
    return [content for command in commands for name in _CONTENT_FIELDS.get(type(command), ())
            if (content := getattr(command, name)) is not None]


class Names:
    """What entries have named since this was made."""

    def __init__(self) -> None:
        self.keys: set[int] = set()
        self.index_ids: list[bytes] = []
        """Index chunks whose own names are still to be added."""
        self._known: set[bytes] = set()
        self.is_whole = True
        """False once a snapshot took the state's place, whose entries nobody saw."""

    def applied(self, entries: Sequence[Entry]) -> None:
        """Notes what these entries name, whatever came of them."""
        for content in contents_of(entries):
            self.keys.update(keys_of(content.ids))
            if content.depth:
                new = [index_id for index_id in content.index_ids() if index_id not in self._known]
                self._known.update(new)
                self.index_ids += new


class Sweeper:
    """`run` must be running. `read_index` gives the content of an index chunk, from any member."""

    def __init__(self, me: str, state: ReplicatedState, epoch: Epoch, links: PeerLinks, local_chunks: LocalChunks,
                 storage: SegmentStore, in_use: InUse, surplus: Surplus, read_index: ReadIndex) -> None:
        self._me, self._state, self._epoch, self._links = me, state, epoch, links
        self._local_chunks, self._storage, self._in_use, self._read_index = local_chunks, storage, in_use, read_index
        self._surplus = surplus
        self._names: Names | None = None
        self._changed = trio.Event()
        self._changed.set()
        self._expired = self._turn = 0
        self._has_spared = False
        """Whether the last pass kept copies that the state does not name."""
        self.dropped_chunks = self.dropped_bytes = 0
        """Since this node runs."""
        self.last_error = ""
        """Why the last pass could not be ended; "" if it was."""
        state.subscribe(self._applied)
        state.on_installed(self._installed)
        links.handle(OPERATION, self._answer)

    async def run(self) -> None:
        """Looks after whatever may have freed content, until cancelled."""
        held, pause_s = 0, LOOK_EVERY_S
        while True:
            # No entry reports that an owner has received its copy of a stray, or that the look-ups which saved a
            # condemned chunk have ended. Both are checked again, at growing intervals.
            is_waiting = self._surplus.is_waiting or self._has_spared
            await self._until_due(held, pause_s if is_waiting else LONGEST_PAUSE_S)
            await trio.sleep(SETTLE_S)
            is_retry = is_waiting and not self._changed.is_set()
            pause_s = min(2 * pause_s, LONGEST_PAUSE_S) if is_retry else LOOK_EVERY_S
            self._changed = trio.Event()
            quiet, has_surplus = 0, True
            while self._may_delete() and quiet < QUIET_PASSES:
                began = trio.current_time()
                try:
                    found = await self.look()
                    if has_surplus or found:
                        held = len(self._storage)
                        has_surplus = bool(await self._surplus.look())
                    quiet = 0 if found or has_surplus else quiet + 1
                    self.last_error = ""
                except (RaftmftError, OSError) as error:
                    if str(error) != self.last_error:
                        log.info("garbage collection is postponed: %s", error)
                    self.last_error = str(error)
                    await trio.sleep(AGAIN_S)
                took = trio.current_time() - began
                await trio.sleep(max(PAUSE_S, took / WORK_SHARE - took))

    def _may_delete(self) -> bool:
        """Whether there is something to look through, and all members know this rule."""
        machine = self._state.machine
        return bool(len(self._storage)) and machine.is_bootstrapped and machine.settings.level >= SECOND

    async def _until_due(self, held: int, pause_s: float) -> None:
        """Something changed, a copy came after there were `held`, or the pause is over."""
        due = trio.current_time() + pause_s
        while not self._changed.is_set() and len(self._storage) == held and trio.current_time() < due:
            with trio.move_on_after(LOOK_EVERY_S):
                await self._changed.wait()

    async def look(self) -> int:
        """One pass; gives how many copies were dropped. RaftmftError if it cannot be ended now: some may be dropped."""
        names = self._names = Names()
        self._turn += 1
        try:
            marks = await self._mark()
            condemned = await self._condemn(await trio.to_thread.run_sync(self._unmarked, marks))
            self._has_spared = False
            if not condemned:
                return 0
            await self._epoch.barrier()
            await self._spare_what_is_used(condemned)
            await self._epoch.barrier()
            dropped = await self._drop(condemned, names)
            self._has_spared = dropped < sum(map(len, condemned.values()))
            return dropped
        finally:
            self._local_chunks.condemned.clear()
            self._names = None

    # --- steps -----------------------------------------------------------------------------------
    async def _mark(self) -> Marks:
        """All that the state names."""
        marks = Marks(len(self._storage), self._turn)
        for index_id in await trio.to_thread.run_sync(self._mark_contents, marks):
            await trio.to_thread.run_sync(marks.add, bytes(await self._read_index(index_id)))
        return marks

    def _mark_contents(self, marks: Marks) -> list[bytes]:
        """For a thread: marks what the state names itself, and gives the index chunks, which name the rest."""
        index_ids: dict[bytes, None] = {}
        reader, throttle = open_reader(self._state.machine.path), CpuThrottle()
        try:
            for page in all_contents(reader):
                marks.add(b"".join([content.ids for _, content in page]))
                for _, content in page:
                    if content.depth:
                        index_ids.update(dict.fromkeys(content.index_ids()))
                throttle.rest()
        finally:
            reader.close()
        return list(index_ids)

    def _unmarked(self, marks: Marks) -> list[bytes]:
        """For a thread: copies here of what is not marked, at most MAX_CONDEMNED. Each turn begins elsewhere, so that a
        huge upload, whose chunks are found each time and spared, hides nothing.
        """
        found: list[bytes] = []
        some: list[bytes] = []
        throttle = CpuThrottle()
        for chunk_id in self._storage.index.ids(self._turn * STRIDE):
            some.append(chunk_id)
            if len(some) == SLICE * 4:
                found += marks.unmarked(some)
                some.clear()
                throttle.rest()
                if len(found) > MAX_CONDEMNED:
                    break
        return (found + marks.unmarked(some))[:MAX_CONDEMNED]

    async def _condemn(self, ids: list[bytes]) -> dict[bytes, list[Location]]:
        """The chunks are condemned; gives the places of the copies that this is about. Later ones are not."""
        condemned: dict[bytes, list[Location]] = {}
        for start in range(0, len(ids), SLICE):
            for chunk_id in ids[start : start + SLICE]:
                condemned[chunk_id] = self._storage.index.all(chunk_id)
                self._local_chunks.condemned.add(chunk_id)
            await trio.lowlevel.checkpoint()
        return condemned

    async def _spare_what_is_used(self, condemned: dict[bytes, list[Location]]) -> None:
        """What clients of any member have in hand is not condemned any more."""
        machine = self._state.machine
        members = [(row.id, row.name) for row in machine.members.list()
                   if machine.sessions.count(row.id) or machine.writers.has(row.id)]
        by_key = {key_of(chunk_id): chunk_id for chunk_id in condemned}
        keys = list(by_key)
        used: set[int] = set()

        async def ask(member: str, name: str) -> None:
            for start in range(0, len(keys), MAX_KEYS):
                question: dict[str, Any] = {"keys": pack_keys(keys[start : start + MAX_KEYS])}
                try:
                    answer = (await self._answer(member, question) if member == self._me else
                              await self._links.request(member, OPERATION, question, timeout_s=ASK_LIMIT_S))
                    used.update(unpack_keys(answer))
                except (RaftmftError, ValueError) as error:
                    silent[name] = str(error)
                    return

        silent: dict[str, str] = {}
        async with trio.open_nursery() as nursery:
            for member, name in members:
                nursery.start_soon(ask, member, name)
        if silent:
            name, why = next(iter(silent.items()))
            raise RaftmftError(f"{name} did not report which chunks its clients are using ({why})")
        for key in used.intersection(by_key):
            self._local_chunks.condemned.discard(by_key[key])

    async def _drop(self, condemned: dict[bytes, list[Location]], names: Names) -> int:
        """What is still condemned and was not named is gone from the index. Gives the number of copies."""
        ids, chunks, size = list(condemned), 0, 0
        try:
            for start in range(0, len(ids), SLICE):
                while names.index_ids:
                    names.keys.update(keys_of(bytes(await self._read_index(names.index_ids[-1]))))
                    names.index_ids.pop()
                if not names.is_whole:
                    raise RaftmftError("this member installed a snapshot during the sweep")
                # Nothing may be awaited between the look at the names and the drops.
                for chunk_id in ids[start : start + SLICE]:
                    if chunk_id in self._local_chunks.condemned and key_of(chunk_id) not in names.keys:
                        for place in condemned[chunk_id]:
                            self._storage.drop(chunk_id, place)
                            chunks, size = chunks + 1, size + place.length
                self._local_chunks.dropped += chunks
                await trio.lowlevel.checkpoint()
        finally:
            if chunks:
                self.dropped_chunks, self.dropped_bytes = self.dropped_chunks + chunks, self.dropped_bytes + size
                log.info("garbage collection deleted %d unreferenced chunks on this node (%d MiB)", chunks, size >> 20,
                         extra=fields(count=chunks))
        return chunks

    async def _answer(self, _: str, args: dict[str, Any]) -> bytes:
        """What clients of this node use, of the chunks that another member would delete."""
        keys = unpack_keys(args.get("keys"))
        if not self._epoch.begun.is_set():
            raise RaftmftError("the node has only just started")  # uploads of its former life may still be published
        await self._epoch.barrier()
        return pack_keys(list(await self._in_use.among(keys)))

    # --- what is applied -------------------------------------------------------------------------
    def _applied(self, entries: Sequence[Entry], _: Sequence[Outcome]) -> None:
        if self._names is not None:
            self._names.applied(entries)
        if not self._changed.is_set():
            expired = self._state.machine.partials.expired
            if expired != self._expired or any(
                    type(entry.envelope.command) not in _FREES_NOTHING for entry in entries):
                self._expired = expired
                self._changed.set()

    def _installed(self) -> None:
        if self._names is not None:
            self._names.is_whole = False
        self._changed.set()
