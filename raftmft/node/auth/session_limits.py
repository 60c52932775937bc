"""Delays a login that has reached a session limit until the sessions of dead nodes stop counting toward that limit.

The leader ends a dead member's sessions a few seconds after the failure (node/members/leader.py). Ending them sooner
would interrupt the transfers of a member that is only slow. Sessions that a dead member or gateway merely relayed are
ended here, by the node that serves them, because after a power failure TCP would take 15 minutes to report the loss.
A member that answers but is failing (coordination/health.py) is waited for like a dead one.

A pooled HTTPS session without a running request is only a cache, so it is ended to make space for the login.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import trio

from raftmft.cluster.links import PeerLinks
from raftmft.core.identity.commands import Login
from raftmft.core.machine.state_machine import Machine
from raftmft.core.protocols import POOLED_PROTOCOLS
from raftmft.errors import RaftmftError
from raftmft.node.listener.origins import Origins, is_gateway
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.workers.workers import Workers
from raftmft.wire.gateway import HEARTBEAT_S

OPERATION = "sessions.alive"
ASK_LIMIT_S = 1.0
WAIT_LIMIT_S = 10.0
LOOK_EVERY_S = 0.1
GATEWAY_QUIET_S = 1.5 * HEARTBEAT_S
MAX_WAITING = 96
MAX_IDLE_ENDED = 64
"""Limits the HTTPS sessions on each member that one login ends."""


class SessionLimitWaiter:
    """Checks that the sessions that block a login are alive."""

    def __init__(
        self,
        me: str,
        machine: Machine,
        links: PeerLinks,
        epoch: Epoch,
        workers: Workers,
        origins: Origins,
        is_dead: Callable[[str], bool],
        is_failing: Callable[[str], bool],
    ) -> None:
        self._me = me
        self._machine = machine
        self._links = links
        self._epoch = epoch
        self._workers = workers
        self._origins = origins
        self._is_dead = is_dead
        self._is_failing = is_failing
        self._waiting = trio.CapacityLimiter(MAX_WAITING)
        links.handle(OPERATION, self._answer)

    async def wait(self, user: str, login: Login | None = None) -> None:
        """Returns when the user is below the limit, all counted sessions are alive, or WAIT_LIMIT_S has passed."""
        reached_limit = partial(self._machine.sessions.reached_limit, login=login)
        if not reached_limit(user)[0] or not self._waiting.available_tokens:
            return
        alive: set[str] = set()
        with trio.move_on_after(WAIT_LIMIT_S):
            async with self._waiting:
                while member := min(reached_limit(user)[1] - alive, default=""):
                    pooled = self._machine.sessions.pooled_under_limit(user, login, member, MAX_IDLE_ENDED)
                    if await (
                        self._make_space(pooled)
                        if member == self._me
                        else self._ask(member, relays=True, pooled=pooled)
                    ) and not self._is_failing(member):
                        alive.add(member)
                    else:
                        await trio.sleep(LOOK_EVERY_S)

    async def _ask(self, member: str, *, relays: bool, pooled: Sequence[int] = ()) -> bool:
        args = {"relays": relays, "pooled": list(pooled)} if pooled else {"relays": relays}
        try:
            return bool(await self._links.request(member, OPERATION, args, timeout_s=ASK_LIMIT_S))
        except RaftmftError:
            return False

    async def _answer(self, _: str, args: dict[str, Any]) -> bool:
        """Whether this node's sessions are alive. After a restart, its old sessions count until it has a new epoch."""
        return bool(self._epoch.number) and (not args.get("relays") or await self._make_space(args.get("pooled", ())))

    async def _make_space(self, pooled: Sequence[int]) -> bool:
        """Ends those of these pooled sessions that are idle, and then works like `_relays_live`."""
        rows = [self._machine.sessions.get(int(session)) for session in pooled[:MAX_IDLE_ENDED]]
        async with trio.open_nursery() as nursery:
            for row in rows:
                if row is not None and row.protocol in POOLED_PROTOCOLS:
                    nursery.start_soon(partial(self._workers.kill_session, row.id, "idle", only_if_idle=True))
        return await self._relays_live()

    async def _relays_live(self) -> bool:
        for origin, sessions in self._origins.sessions_by_origin().items():
            if (heard_s := self._origins.gateways_heard_s.get(origin)) is not None:
                if trio.current_time() - heard_s < GATEWAY_QUIET_S:
                    continue
            elif is_gateway(origin) or self._is_dead(origin):
                reason = "its gateway is lost" if is_gateway(origin) else "the member that relayed it is dead"
                for session in sessions:
                    await self._workers.kill_session(session, reason)
            elif await self._ask(origin, relays=False):
                continue
            return False
        return True
