"""Sends batches of chunks to a target, for a run that this member or another one coordinates."""

from __future__ import annotations

from typing import Any

import trio

from raftmft.cluster.fetcher import ChunkFetcher, ChunkUnavailable
from raftmft.cluster.links import PeerLinks
from raftmft.cluster.local_chunks import LocalChunks
from raftmft.core.machine.state_machine import Machine
from raftmft.core.manifest import ID_SIZE, split_ids
from raftmft.errors import RaftmftError
from raftmft.features.backup.access import TargetAccess, service_of
from raftmft.features.backup.agent import Agent
from raftmft.features.backup.batches import MAX_BATCH_CHUNKS
from raftmft.node.runtime.asking import contained
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.failover import Failover

OPERATION = "backup.upload"
UPLOAD = "raftmft.features.backup.tasks.uploading:upload"
LOOK_EVERY_S = 0.5
BATCH_LIMIT_S = 1800.0
"""The time that another member may take for a batch, in addition to what the bandwidth limit requires."""
_Attempt = tuple[int, int]


class Uploader:
    """Sends batches through this member's backup process, or asks another member to. `run` must be running."""

    def __init__(
        self,
        machine: Machine,
        epoch: Epoch,
        links: PeerLinks,
        access: TargetAccess,
        local_chunks: LocalChunks,
        fetcher: ChunkFetcher,
        failover: Failover,
    ) -> None:
        self._machine = machine
        self._epoch = epoch
        self._links = links
        self._access = access
        self._local_chunks = local_chunks
        self._fetcher = fetcher
        self._failover = failover
        self._nursery: trio.Nursery | None = None
        self._agents: dict[_Attempt, Agent] = {}
        self._starting = trio.Lock()
        links.handle(OPERATION, contained(self._asked))

    async def run(self) -> None:
        """Keeps the processes for other members' runs, until cancelled."""
        async with trio.open_nursery() as self._nursery:
            try:
                await trio.sleep_forever()
            finally:
                self._nursery = None

    async def send(self, agent: Agent, ids: list[bytes], bytes_per_s: int) -> tuple[int, list[bytes]]:
        """Sends one pack. Returns its size, and the chunks that no member could supply. Raises RaftmftError."""
        places = await self._local_chunks.find_many(ids)
        chunks = [
            (chunk_id,) if place is None else (chunk_id, place.segment, place.offset, place.length)
            for chunk_id, place in zip(ids, places, strict=True)
        ]
        result = await agent.call(UPLOAD, {"chunks": chunks, "bytes_per_s": bytes_per_s}, {"chunk": self.chunk})
        return result["bytes"], result["missing"]

    async def delegate(
        self, member: str, attempt: _Attempt, ids: list[bytes], size: int, bytes_per_s: int
    ) -> tuple[int, list[bytes]]:
        """Like `send`, on another member. `size` is the approximate size of the chunks."""
        answer = await self._links.request(
            member,
            OPERATION,
            {"job": attempt[0], "attempt": attempt[1], "ids": b"".join(ids), "rate": bytes_per_s},
            timeout_s=BATCH_LIMIT_S + (4 * size / bytes_per_s if bytes_per_s else 0),
        )
        if not (type(answer) is list and [type(value) for value in answer] == [int, bytes]):
            raise RaftmftError("it sent a malformed answer")
        return answer[0], list(set(split_ids(answer[1])).intersection(ids))

    async def chunk(self, chunk_id: bytes) -> bytes | bytearray | None:
        """Returns a verified chunk from any member, or None if no reachable member has it."""
        try:
            return await self._fetcher.read(chunk_id)
        except ChunkUnavailable:
            return None

    async def _asked(self, _: str, args: dict[str, Any]) -> list[Any]:
        job, attempt, ids, rate = (args.get(name) for name in ("job", "attempt", "ids", "rate"))
        if not (
            type(job) is int
            and type(attempt) is int
            and type(rate) is int
            and rate >= 0
            and type(ids) is bytes
            and 0 < job < 1 << 62
            and 0 < attempt < 1 << 62
            and not len(ids) % ID_SIZE
            and len(ids) <= MAX_BATCH_CHUNKS * ID_SIZE
        ):
            raise ValueError(f"a batch consists of a job, an attempt, a rate and at most {MAX_BATCH_CHUNKS} ids")
        try:
            size, missing = await self.send(await self._agent_for((job, attempt)), split_ids(ids), rate)
        except RaftmftError as error:
            if (found := self._machine.backups.job(job)) and self._machine.backups.is_current(job, attempt):
                await self._failover.failed(service_of(found.target), str(error), job)
            raise
        return [size, b"".join(missing)]

    async def _agent_for(self, attempt: _Attempt) -> Agent:
        async with self._starting:
            if attempt not in self._agents:
                await self._epoch.barrier()
                job = self._machine.backups.job(attempt[0])
                if self._nursery is None or job is None or not self._machine.backups.is_current(*attempt):
                    raise RaftmftError("it is starting, or the job has ended")
                if failure := await self._nursery.start(self._keep_agent, job.target, attempt):
                    raise RaftmftError(failure)
            return self._agents[attempt]

    async def _keep_agent(self, target: str, attempt: _Attempt, *, task_status: trio.TaskStatus[str]) -> None:
        """Keeps a process until the attempt is over. Reports "" to `task_status`, or why it cannot be started."""
        try:
            async with self._access.open(target) as agent:
                self._agents[attempt] = agent
                task_status.started("")
                while self._machine.backups.is_current(*attempt):
                    await trio.sleep(LOOK_EVERY_S)
        except RaftmftError as error:
            if attempt not in self._agents:
                task_status.started(str(error))
        finally:
            self._agents.pop(attempt, None)
