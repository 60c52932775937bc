"""Serves the workers' requests about staged uploads (files/DESIGN.md, "Round trips of an upload").

The replicated state never lists such an upload, so its chunk is stored under a negative number of this node.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from raftmft.core.command import TypedCommand
from raftmft.core.fs import commands as c
from raftmft.core.manifest import Manifest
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
        self._machine = state.machine
        self._epoch = epoch
        self._chunks = chunks
        self._can_store = can_store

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
        session = own_session(worker, request.session)
        value = await self.commit(
            session,
            {request.staged: request.content},
            lambda placement: c.PublishStaged(
                session, request.bound_to, request.content, placement, request.digest, request.attrs
            ),
        )
        return value["version"]

    async def commit[V: Mapping[str, object]](
        self, session: int, contents: dict[int, Manifest], command: Callable[[int], TypedCommand[V]]
    ) -> V:
        """Commits `command(placement)`, which refers to the contents that are staged under these numbers."""
        in_use = self._chunks.in_use
        placements = [await self._placement(staged, content) for staged, content in contents.items()]
        for staged in contents:
            # After any error but a rejection, and after a cancellation, the command may still be committed.
            in_use.proposed(staged, lambda: self._machine.sessions.get(session) is not None)
        try:
            value = await self._epoch.value(command(min(placements, default=self._machine.settings.placement)))
        except Rejected:
            self._decided(contents)
            raise
        self._decided(contents)
        return value

    def _decided(self, contents: dict[int, Manifest]) -> None:
        for staged in contents:
            self._chunks.in_use.decided(staged)

    @handles
    async def _adopt(self, worker: Worker, request: uploads.AdoptStaged) -> None:
        own_session(worker, request.session)
        self._chunks.inherits(request.upload, await self._placement(request.staged, request.content), request.content)

    @handles
    def _end(self, worker: Worker, request: uploads.EndStaging) -> None:
        if request.staged < 0 and self._chunks.worker_of(request.staged) is worker:
            self._chunks.end(request.staged)

    async def _placement(self, staged: int, content: Manifest) -> int:
        """Returns the placement epoch under which a write quorum stores the content. Raises RaftmftError."""
        if problem := content.problem():
            raise Rejected(Code.INVALID, problem)
        self._chunks.check_all_held(staged)
        return await self._chunks.covered(staged, content, False)
