"""Coordinates one attempt at a backup run. DESIGN.md explains the design.

A *round* reads the state, has the members send the chunks that the target lacks, and then saves the snapshot. If that
snapshot would be incomplete, another round begins with the current state, because the chunks may be available
again or no longer referenced. Only the last round saves an incomplete snapshot, and the run then counts as failed.
losses.py describes the missing chunks that leave a snapshot good.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Sequence
from typing import Any

import trio

from raftmft.core.backup.jobs import BackupJob
from raftmft.core.backup.targets import BackupTarget
from raftmft.core.machine.state_machine import Machine
from raftmft.core.members import placement
from raftmft.core.members.commands import MemberWrites
from raftmft.errors import RaftmftError
from raftmft.features.backup.activity import ClientActivity
from raftmft.features.backup.agent import Agent, first_error
from raftmft.features.backup.batches import BatchQueue, divide
from raftmft.features.backup.losses import LossCheck
from raftmft.features.backup.progress import BackupProgress, JobResult
from raftmft.features.backup.upkeep import Upkeep
from raftmft.features.backup.uploader import Uploader
from raftmft.immutable import immutable
from raftmft.logs.lines import fields
from raftmft.node.chunks.inuse import KEY_SIZE, InUse, key_of
from raftmft.node.host.settings import Settings
from raftmft.node.keys.clusterkeys import ClusterKeys
from raftmft.node.members.view import ClusterView
from raftmft.node.runtime.epoch import Epoch
from raftmft.raft.checkpointer import Checkpointer
from raftmft.raft.driver import RaftDriver
from raftmft.raft.snapshotter import Snapshotter
from raftmft.text.amounts import size_text
from raftmft.text.display import clipped, counted

log = logging.getLogger(__name__)

PLANNING = "raftmft.features.backup.tasks.planning"
MAX_ROUNDS = 3
ROUND_PAUSE_S = 2.0
MAX_MISSING_CHUNKS = 100_000
BUSY_REST = 4.0
"""While clients are busy, each member sends one batch at a time, and then rests this many times as long as it took."""
LONGEST_REST_S = 10.0
PLAN_WAIT_S = 5.0


@immutable
class RunServices:
    """The parts of the node that a run uses."""

    me: str
    machine: Machine
    epoch: Epoch
    driver: RaftDriver
    view: ClusterView
    keys: ClusterKeys
    in_use: InUse
    uploader: Uploader
    snapshotter: Snapshotter
    checkpointer: Checkpointer
    settings: Settings
    losses: LossCheck


class BackupRun:
    """One attempt, on the member to which it is assigned. Cancellation leaves only packs, which the next run uses."""

    def __init__(
        self, services: RunServices, job: BackupJob, target: BackupTarget, agent: Agent, progress: BackupProgress
    ) -> None:
        self._node = services
        self._job = job
        self._target = target
        self._agent = agent
        self._progress = progress
        self._activity = ClientActivity(services.view.is_busy, lambda: services.machine.applied)
        self._planned = trio.Event()
        self._missing: list[bytes] = []
        self._sent_chunks = 0
        self._sent_bytes: Counter[str] = Counter()
        self._dropped_out: dict[str, str] = {}
        self._upkeep = Upkeep(services.machine, services.epoch, job, target, agent, progress)

    async def perform(self) -> JobResult:
        """Saves a snapshot, and looks for damage on the target. Raises RaftmftError."""
        return await self._upkeep.perform(self._save)

    async def _save(self) -> JobResult:
        """Runs rounds until a snapshot is saved."""
        node = self._node
        if not node.machine.writers.has(node.me):  # Otherwise, the sweep would not ask this member.
            await node.epoch.value(MemberWrites(node.me))
        for number in range(1, MAX_ROUNDS + 1):
            if (saved := await self._round(is_last=number == MAX_ROUNDS)) is not None:
                return self._result(saved)
            await trio.sleep(ROUND_PAUSE_S)
        raise RaftmftError("the cluster key was being rotated; run the backup again")

    async def _round(self, *, is_last: bool) -> dict[str, Any] | None:
        node = self._node
        agent = self._agent
        self._progress.begin("listing the target")
        await agent.call(f"{PLANNING}:begin", {}, {"found": self._upkeep.found})
        self._planned = trio.Event()
        self._missing = []
        # The protection begins before the barrier, so the state has nothing that an earlier sweep could still delete.
        with node.in_use.consulting(self._needed):
            self._progress.begin("copying the state")
            await node.epoch.barrier(timed=True)
            key_name = node.machine.settings.key
            key = node.keys.present()
            clock_ms = node.machine.stamp_ms
            term = node.driver.status().term
            callbacks = {"chunk": node.uploader.chunk}
            async with node.snapshotter.pinned() as image:  # Other work waits for the pin, hence the normal priority.
                damaged = await agent.call(
                    f"{PLANNING}:read_state",
                    {"path": str(image.path), "block_ids": image.sums, "term": term},
                    callbacks,
                    background=False,
                )
            if damaged:
                node.checkpointer.suspect(damaged)
                if is_last:
                    raise RaftmftError(f"{image.path} on {self._name(node.me)} is damaged; check that member's disk")
                return None
            plan = await agent.call(f"{PLANNING}:plan", {"term": term}, callbacks)
            self._planned.set()
            if plan["key_name"] != key_name:
                return None
            self._progress.begin("sending content", plan["bytes"], "bytes")
            if plan["chunks"]:
                await self._send_all(plan["chunks"], plan["bytes"])
        self._progress.begin("saving the snapshot")
        saved: dict[str, Any] | None = await agent.call(
            f"{PLANNING}:commit",
            {
                "cluster_key": key,
                "missing": self._missing,
                "is_last_try": is_last,
                "clock_ms": clock_ms,
                "bytes_per_s": self._target.settings.bandwidth,
                "host": node.settings.for_clients,
                "is_extra": self._job.arguments.get("is_extra", False),
            },
            {"found": self._upkeep.found, "lost": node.losses.confirm},
        )
        return saved

    async def _needed(self, keys: set[int]) -> set[int]:
        """Tells the sweep which of these chunks the run may still have to send."""
        planned = self._planned
        with trio.move_on_after(PLAN_WAIT_S):
            await planned.wait()
        if not planned.is_set():
            return keys
        found = await self._agent.call(
            f"{PLANNING}:needed", {"prefixes": [key.to_bytes(KEY_SIZE, "little") for key in keys]}, background=False
        )
        return set(map(key_of, found)) if planned is self._planned else keys

    async def _send_all(self, chunks: int, size: int) -> None:
        node = self._node
        storing = node.view.storing()
        replicas = node.view.replicas()
        everyone = frozenset(member.id for member in storing)
        available = [node.me, *sorted(member for member in everyone - {node.me} if node.view.is_here(member))]
        division = divide(chunks, size, len(available), self._target.settings.bandwidth)
        members = available[: division.members]

        async def read_page(after: int, limit: int) -> Sequence[tuple[bytes, int]]:
            page: list[tuple[bytes, int]] = await self._agent.call(
                f"{PLANNING}:page", {"after": after, "limit": limit}, background=False
            )
            return page

        queue = BatchQueue(
            members,
            read_page,
            lambda chunk_id: everyone if len(storing) <= replicas else placement.owners(chunk_id, storing, replicas),
            division.batch_bytes,
        )
        with first_error():
            async with trio.open_nursery() as nursery:
                for member in members:
                    turn = trio.Lock()
                    for _ in range(division.at_once):
                        nursery.start_soon(self._send_from, member, queue, turn, division.bytes_per_s)

    async def _send_from(self, member: str, queue: BatchQueue, turn: trio.Lock, bytes_per_s: int) -> None:
        """Has a member send batches until none is left. `turn` limits it to one at a time while clients are busy."""
        has_more = True
        while has_more:
            if not self._activity.is_busy():
                has_more = await self._send_batch(member, queue, bytes_per_s)
                continue
            async with turn:
                began_s = trio.current_time()
                has_more = await self._send_batch(member, queue, bytes_per_s)
                rest_s = min(LONGEST_REST_S, BUSY_REST * (trio.current_time() - began_s))
                with trio.move_on_after(rest_s):
                    await queue.finished.wait()

    async def _send_batch(self, member: str, queue: BatchQueue, bytes_per_s: int) -> bool:
        """Returns False if there was no batch. A failure of another member is only noted, but one here is raised."""
        node = self._node
        job = self._job
        if not (batch := await queue.take(member)):
            return False
        ids = [chunk.id for chunk in batch]
        size = sum(chunk.size for chunk in batch)
        if member == node.me:
            written, missing = await node.uploader.send(self._agent, ids, bytes_per_s)
        else:
            try:
                written, missing = await node.uploader.delegate(member, (job.id, job.attempt), ids, size, bytes_per_s)
            except RaftmftError as error:
                self._note_drop_out(member, str(error).removeprefix(f"{member}: "))
                queue.failed(member, batch)
                return False
        queue.sent()
        self._progress.done += size
        self._sent_chunks += len(ids) - len(missing)
        self._sent_bytes[self._name(member)] += written
        self._missing += missing
        if len(self._missing) > MAX_MISSING_CHUNKS:
            raise RaftmftError(
                f"more than {MAX_MISSING_CHUNKS} chunks are not available from any member; see raftmft status"
            )
        return True

    def _note_drop_out(self, member: str, reason: str) -> None:
        if (name := self._name(member)) not in self._dropped_out:
            self._dropped_out[name] = clipped(reason.replace(member, name))
            log.warning(
                "%s has dropped out of the backup to %s, and the others send its share: %s",
                name,
                self._target.name,
                self._dropped_out[name],
                extra=fields(member=member),
            )

    def _name(self, member: str) -> str:
        return row.name if (row := self._node.view.member(member)) is not None else member

    def _result(self, saved: dict[str, Any]) -> JobResult:
        sent_bytes = self._sent_bytes.total() + saved.pop("state_bytes")
        warnings = [f"{name} did not send its share: {why}" for name, why in self._dropped_out.items()]
        if loss := saved.pop("loss"):
            warnings.append(f"{loss}; see raftmft file list --damaged")
        result = {
            **saved,
            "sent_chunks": self._sent_chunks,
            "sent_bytes": sent_bytes,
            "members": self._sent_bytes,
            "warnings": warnings,
        }
        if missing := saved["missing_chunks"]:
            return JobResult(
                f"snapshot {saved['snapshot']} is incomplete, because no member could supply "
                f"{counted(missing, 'chunk')}; see raftmft file list --damaged",
                result=result,
            )
        summary = (
            f"snapshot {saved['snapshot']} as of entry {saved['index']}, {counted(saved['files'], 'file')}, "
            f"{size_text(saved['file_bytes'])}; sent {size_text(sent_bytes)}{loss and '; '}{loss}"
        )
        return JobResult("", summary, result, saved["snapshot"], saved["time_ms"])
