"""Has another member make a request to an outside service while this one cannot (failover.py).

The caller keeps the work, and waits for the result. A lost answer makes the next member try, so the request must be
safe to repeat, as a scan is. Jobs and events are handed over through the replicated state instead.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import trio

from raftmft.cluster.links import MAX_REQUESTS
from raftmft.node.egress.errors import Failed
from raftmft.node.runtime.asking import MemberRequest, contained
from raftmft.node.runtime.failover import Failover, Service
from raftmft.node.runtime.jobs import JobNode

MAX_DELEGATED = MAX_REQUESTS // 4
"""Further ones wait, so that a link has room for other requests."""


class Delegated:
    """`answer(args)` makes the request on this member. Its arguments and result must be encodable with msgpack.

    The next member tries if it raises a Failed that `is_local` or `unavailable`.
    """

    def __init__(
        self, failover: Failover, node: JobNode, operation: str, answer: Callable[[dict[str, Any]], Awaitable[Any]]
    ) -> None:
        self._failover = failover
        self._node = node
        self._answer = answer
        self._request = MemberRequest(node.me, node.links, operation, contained(self._asked))
        self._places = trio.Semaphore(MAX_DELEGATED)

    async def run(
        self, service: Service, args: dict[str, Any], limit_s: float, here: Callable[[], Awaitable[Any]] | None = None
    ) -> Any:
        """Returns the first result, or raises the first Failed. It waits for other members only during `limit_s`.

        `here` replaces `answer` on this member.
        """
        me = self._node.me
        failover = self._failover
        deadline = trio.current_time() + limit_s
        here = here or partial(self._answer, args)
        failures = list[Failed]()
        tried = set[str]()
        while trio.current_time() < deadline:
            others = failover.candidates() if tried or failover.own(service) else []
            if not (left := [member for member in (me, *others) if member not in tried]):
                break
            tried.add(member := failover.ranked(service, left)[0] if others else me)
            try:
                if member == me:
                    return await self.run_here(service, here)
                if answer := await self._ask(member, service, args, deadline):
                    return answer["result"]
            except Failed as failure:
                if not _may_be_local(failure):
                    raise
                failures.append(failure)
        if failures:
            raise failures[0]
        cause = f"; last error: {own.error}" if (own := failover.own(service)) else ""
        raise Failed(f"no member that was asked to use {service.name} has answered in time{cause}")

    async def run_here(self, service: Service, request: Callable[[], Awaitable[Any]]) -> Any:
        """Makes a request on this member only, and records its outcome."""
        has_failures = self._failover.has_failures(service)
        try:
            result = await request()
        except Failed as failure:
            if _may_be_local(failure):
                await self._failover.failed(service, str(failure))
            raise
        if has_failures:
            await self._failover.succeeded(service)
        return result

    async def _ask(self, member: str, service: Service, args: dict[str, Any], deadline: float) -> dict[str, Any]:
        """Returns {} if the member has not made the request, or has not answered."""
        with trio.move_on_at(deadline):
            async with self._places:
                match await self._request.ask(
                    member, {"service": list(service), "args": args}, max(0, deadline - trio.current_time())
                ):
                    case {"error": str(text), "is_local": bool(is_local), "retry_after_s": float(retry_after_s)}:
                        raise Failed(text, is_local=is_local, retry_after_s=retry_after_s)
                    case {"result": result}:
                        return {"result": result}
        return {}

    async def _asked(self, _: str, request: dict[str, Any]) -> dict[str, Any]:
        await self._node.epoch.barrier()
        try:
            return {"result": await self.run_here(Service(*request["service"]), partial(self._answer, request["args"]))}
        except Failed as failure:
            return {
                "error": str(failure).encode(errors="replace").decode(),
                "is_local": _may_be_local(failure),
                "retry_after_s": float(failure.retry_after_s),
            }


def _may_be_local(failure: Failed) -> bool:
    return failure.is_local or failure.unavailable
