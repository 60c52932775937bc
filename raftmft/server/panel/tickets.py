"""The cookie that keeps a browser signed in. It has the format of an admin token and is verified in the same way.

Its hash, the ticket, is salted with the cluster ID. A cookie that was valid when a backup was made is therefore not
valid in a cluster that is restored from that backup.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

import trio
from starlette.requests import HTTPConnection
from starlette.responses import Response

from raftmft.core.command import Command
from raftmft.core.identity.admins.accounts import actor_of
from raftmft.core.identity.admins.commands import AdminSignOut, AdminStay
from raftmft.core.identity.admins.sign_ins import SignIn
from raftmft.errors import RaftmftError
from raftmft.node.api.operations import V1, Caller
from raftmft.node.api.tokens import WAIT_LIMIT_S, Tokens, make_secret, render
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import value_of
from raftmft.node.runtime.state import ReplicatedState

STAY_AFTER = 1 / 30
"""The fraction of the idle timeout after which activity is committed. By default, that is at most once a minute."""


class Tickets:
    """Issues, verifies and ends sign-ins. `is_secure` is whether browsers connect over HTTPS."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, tokens: Tokens, cluster_id: str, is_secure: bool) -> None:
        self._state = state
        self._epoch = epoch
        self._tokens = tokens
        self._cluster_id = cluster_id
        self.is_secure = is_secure
        self.cookie = f"{'__Host-' if is_secure else ''}raftmft-{cluster_id[:8]}"

    def find(self, ticket: str) -> SignIn | None:
        """Returns the sign-in with this ticket from the local state, without a read barrier, or None."""
        return self._state.machine.sign_ins.find(ticket, now_ms())

    async def recognise(self, request: HTTPConnection) -> Caller | None:
        """Returns the signed-in caller, or None. API requests extend a sign-in, but a panel that is merely open does
        not.
        """
        given = request.cookies.get(self.cookie, "").encode()
        ticket = await self._tokens.confirmed(given, self.find, self._cluster_id)
        found = self.find(ticket)
        if found is None:
            return None
        is_due = now_ms() - found.used_ms > STAY_AFTER * (found.until_ms - found.used_ms)
        if is_due and request.scope["path"].startswith(V1):
            with trio.move_on_after(WAIT_LIMIT_S), suppress(RaftmftError):
                await self._epoch.execute(AdminStay(ticket))
        return Caller(actor_of(found.name), found.role, ticket)

    async def begin(self, command: Callable[[str], Command], response: Response) -> Response:
        """Commits the sign-in that `command` builds from a new ticket, and sets the cookie. Raises Rejected."""
        secret, ticket = make_secret(self._cluster_id)
        outcome = await self._epoch.execute(command(ticket))
        value_of(outcome)
        response.set_cookie(
            self.cookie, render(outcome.index, secret), secure=self.is_secure, httponly=True, samesite="strict"
        )
        return response

    async def end(self, caller: Caller, response: Response) -> Response:
        """Signs out and deletes the cookie.

        If the sign-out cannot be committed, the sign-in expires when it is idle.
        """
        with suppress(RaftmftError):
            await self._epoch.execute(AdminSignOut(caller.ticket))
        response.delete_cookie(self.cookie, secure=self.is_secure, httponly=True, samesite="strict")
        return response
