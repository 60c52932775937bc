"""Finds out whether the client of a session on any member is still connected (files/sender_view.py).

Only an SSH client can be asked. For other protocols, the member reports whether it still has the connection. That does
not reveal a silent network failure, so it is not accepted as proof when an FTP client asks about another FTP session,
which may be its own previous one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

import trio

from raftmft.cluster.links import PeerLinks
from raftmft.core.protocols import FTPS
from raftmft.errors import RaftmftError
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.services.files import own_session
from raftmft.node.workers.workers import Worker
from raftmft.wire.worker.routing import handles
from raftmft.wire.worker.uploads import PING_LIMIT_S, PingClient, ProbeWriter

OPERATION = "session.ping"
ASK_LIMIT_S = PING_LIMIT_S + 1


class WriterProbes:
    """Serves ProbeWriter. The answer is False after any error, and after ASK_LIMIT_S."""

    def __init__(
        self, state: ReplicatedState, me: str, links: PeerLinks, workers: Callable[[], Iterable[Worker]]
    ) -> None:
        self._state = state
        self._me = me
        self._links = links
        self._workers = workers
        links.handle(OPERATION, self._answer)

    @handles
    async def _probe(self, worker: Worker, request: ProbeWriter) -> bool:
        sessions = self._state.machine.sessions
        asking = sessions.get(own_session(worker, request.session))
        writer = sessions.get(request.writer)
        if asking is None or writer is None or asking.protocol == writer.protocol == FTPS:
            return False
        if asking.id == writer.id:
            return True
        question = {"session": writer.id}
        if writer.member == self._me:
            return await self._answer(self._me, question)
        with suppress(RaftmftError):
            return await self._links.request(writer.member, OPERATION, question, timeout_s=ASK_LIMIT_S) is True
        return False

    async def _answer(self, _: str, question: dict[str, Any]) -> bool:
        session = int(question["session"])
        worker = next((worker for worker in self._workers() if session in worker.sessions), None)
        with suppress(OSError, RaftmftError, trio.BrokenResourceError, trio.ClosedResourceError):
            with trio.move_on_after(ASK_LIMIT_S):
                return worker is not None and await worker.link.request(PingClient(session))
        return False
