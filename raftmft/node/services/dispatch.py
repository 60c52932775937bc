"""Which service answers which request of a worker, and how a session begins and ends."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from typing import Any

import trio

from raftmft import traces
from raftmft.core.commands import Logout
from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node import meters, oplog
from raftmft.node.chunks.chunks import Chunks
from raftmft.node.epoch import Epoch
from raftmft.node.errors import Rejected
from raftmft.node.services.bandwidth import Bandwidth
from raftmft.node.services.files import Files
from raftmft.node.services.logins import Logins
from raftmft.node.workers.workers import Worker
from raftmft.wire.leases import WANT

log = logging.getLogger(__name__)

SETTLE_LIMIT_S = 4.0

Operation = Callable[[Worker, dict[str, Any]], Awaitable[Any]]


class Dispatch:
    """The handler of all workers' links. `greeting` gives what a worker is told when it says hello; `settled` returns
    once all workers go by what is applied here.
    """

    def __init__(self, epoch: Epoch, logins: Logins, files: Files, chunks: Chunks, bandwidth: Bandwidth,
                 greeting: Callable[[Worker], dict[str, Any]], settled: Callable[[], Awaitable[None]]) -> None:
        self._epoch, self._logins, self._files, self._chunks = epoch, logins, files, chunks
        self._greeting, self._settled, self._bandwidth = greeting, settled, bandwidth
        self.operations = 0
        """Requests of clients, as workers count them."""
        self._operations: dict[str, Operation] = {
            "hello": self._hello, "worker.settle": self._settle, "load": self._load, "session.end": self._session_end,
            "conn.end": self._connection_end, WANT: bandwidth.want,
            "auth.password": self._password, "auth.key": self._key, "auth.login": self._login,
            "auth.refused": self._refused, "auth.check": self._check,
            "chunk.put": chunks.put, "chunk.pass": chunks.pass_on, "chunk.offer": chunks.offer,
            "chunk.locate": lambda _, args: chunks.locate_request(args),
            "chunk.fetch": lambda _, args: chunks.fetch(args), "chunk.bad": lambda _, args: chunks.bad(args),
            **files.operations,
        }

    async def handle(self, worker: Worker, op: str, args: dict[str, Any]) -> Any:
        """Answers one request; Rejected or another RaftmftError becomes the answer's status."""
        operation = self._operations.get(op)
        if operation is None:
            raise RaftmftError(f"there is no operation {op[:40]!r}")
        with traces.continued(op, args):
            if not oplog.is_logged(op):
                return await operation(worker, args)
            session = args.get("session")
            who = (worker.sessions.get(session, ""), worker.addresses.get(session, "")) if session else ("", "")
            return await oplog.logged(op, args, who, operation(worker, args))

    async def worker_gone(self, worker: Worker) -> None:
        """A worker crashed: its sessions end, what they checkpointed stays."""
        self._chunks.forget(worker)
        for session in list(worker.sessions):
            about = worker.about(session)
            try:
                await self._end(worker, session, "worker died")
            except RaftmftError as trouble:
                log.warning("the end of session %d is not committed (%s); it expires with this node's epoch",
                            session, trouble, extra=fields(worker=worker.number, **about))

    async def _hello(self, worker: Worker, _: dict[str, Any]) -> Any:
        await self._epoch.begun.wait()
        return self._greeting(worker)

    async def _settle(self, _: Worker, __: dict[str, Any]) -> Any:
        with trio.move_on_after(SETTLE_LIMIT_S):
            await self._settled()
        return {}

    async def _load(self, worker: Worker, args: dict[str, Any]) -> None:
        # Counters, whatever a worker says: they never fall.
        worker.bytes_in = max(worker.bytes_in, int(args["bytes_in"]))
        worker.bytes_out = max(worker.bytes_out, int(args["bytes_out"]))
        self.operations += max(0, int(args.get("operations", 0)))
        meters.transferred(args.get("transfers", ()))

    async def _connection_end(self, worker: Worker, args: dict[str, Any]) -> None:
        worker.half_open.pop(int(args["connection"]), None)  # it ended without a login

    def _user(self, args: dict[str, Any]) -> str:
        return self._logins.known_as(str(args["user"]))

    async def _password(self, worker: Worker, args: dict[str, Any]) -> Any:
        user = self._user(args)
        value = await self._logins.password(user, str(args["password"]), str(args["address"]), _text(args, "new"))
        return self._entered(worker, user, value, args)

    async def _key(self, _: Worker, args: dict[str, Any]) -> Any:
        return await self._logins.offered(self._user(args), bytes(args["key"]), str(args["address"]))

    async def _check(self, _: Worker, args: dict[str, Any]) -> Any:
        return await self._logins.check(self._user(args), str(args["password"]), str(args["address"]))

    async def _login(self, worker: Worker, args: dict[str, Any]) -> Any:
        user = self._user(args)
        return self._entered(worker, user, await self._logins.login(
            user, str(args["address"]), str(args["method"]), int(args["credential"]),
            None if (key := args.get("key")) is None else bytes(key), _text(args, "code"), _text(args, "new")), args)

    async def _refused(self, _: Worker, args: dict[str, Any]) -> None:
        self._logins.refused(str(args["user"]), str(args["address"]), str(args["reason"]))

    def _entered(self, worker: Worker, user: str, value: dict[str, Any], args: dict[str, Any]) -> dict[str, Any]:
        meters.LOGINS_OK.inc()
        user = value.get("user", user)  # a directory's account, in whichever letter case it was asked for
        worker.sessions[int(value["session"])] = user
        worker.addresses[int(value["session"])] = str(args["address"])
        worker.half_open.pop(int(args["connection"]), None)
        self._bandwidth.entered(worker, user)
        return value

    async def _session_end(self, worker: Worker, args: dict[str, Any]) -> Any:
        session = int(args["session"])
        if session not in worker.sessions:
            raise Rejected(Code.NO_SESSION, "the session has ended")
        await self._files.finish()
        await self._end(worker, session, str(args.get("reason") or "closed")[:64])
        return {}

    async def _end(self, worker: Worker, session: int, reason: str) -> None:
        about = worker.about(session)
        self._chunks.in_use.over(session)
        worker.sessions.pop(session, None)
        worker.addresses.pop(session, None)
        outcome = await self._epoch.execute(Logout(session, reason))
        if outcome.rejection is not None and outcome.rejection.code not in (Code.NO_SESSION, Code.STALE_EPOCH):
            log.warning("session %d: %s", session, outcome.rejection.text, extra=fields(index=outcome.index, **about))


def _text(args: dict[str, Any], name: str) -> str | None:
    return None if args.get(name) is None else str(args[name])
