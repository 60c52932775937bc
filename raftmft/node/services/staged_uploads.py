"""Serves the workers' requests about staged uploads (files/DESIGN.md, "Round trips of an upload").

The replicated state never lists such an upload, so its chunk is stored under a negative number of this node.
"""

from __future__ import annotations

from collections.abc import Callable

from raftmft.core.fs import commands as c
from raftmft.core.outcome import Code
from raftmft.node.chunks.chunks import Chunks
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.services.files import own_session
from raftmft.node.workers.workers import Worker
from raftmft.wire.worker import uploads
from raftmft.wire.worker.routing import handles


class StagedUploads:
    """`can_store` returns whether a write quorum of members is available and has space for content."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, chunks: Chunks, can_store: Callable[[], bool]) -> None:
        self._machine, self._epoch, self._chunks, self._can_store = state.machine, epoch, chunks, can_store

    @handles
    def _limit(self, worker: Worker, request: uploads.StagingLimit) -> int:
        session = own_session(worker, request.session)
        return self._machine.inline_uploads.staging_limit(session, request.bound_to) if self._can_store() else 0

    @handles
    def _begin(self, worker: Worker, request: uploads.BeginStaging) -> int:
        user = self._machine.users.get(worker.sessions[own_session(worker, request.session)])
        if user is None:
            raise Rejected(Code.NO_SESSION, "the session has ended")
        return self._chunks.begin_staged(worker, user.uid)

    @handles
    async def _publish(self, worker: Worker, request: uploads.PublishStaged) -> int:
        session, in_use = own_session(worker, request.session), self._chunks.in_use
        command = c.PublishStaged(session, request.bound_to, request.content, await self._placement(request),
                                  request.digest, request.attrs)
        # After any error but a rejection, and after a cancellation, the command may still be committed.
        in_use.proposed(request.staged, lambda: self._machine.sessions.get(session) is not None)
        try:
            value = await self._epoch.value(command)
        except Rejected:
            in_use.decided(request.staged)
            raise
        in_use.decided(request.staged)
        return int(value["version"])

    @handles
    async def _adopt(self, worker: Worker, request: uploads.AdoptStaged) -> None:
        own_session(worker, request.session)
        self._chunks.inherits(request.upload, await self._placement(request), request.content)

    @handles
    def _end(self, worker: Worker, request: uploads.EndStaging) -> None:
        if request.staged < 0 and self._chunks.worker_of(request.staged) is worker:
            self._chunks.end(request.staged)

    async def _placement(self, request: uploads.PublishStaged | uploads.AdoptStaged) -> int:
        """Returns the placement epoch under which a write quorum stores the chunk. Raises RaftmftError."""
        if problem := request.content.problem():
            raise Rejected(Code.INVALID, problem)
        self._chunks.check_all_held(request.staged)
        return await self._chunks.covered(request.staged, request.content, False)
