"""Single sign-on through an OpenID Connect provider.

The state of a sign-in in progress is sealed into a cookie. The browser can therefore return to a different node, and
only the browser that started the sign-in can complete it.
"""

from __future__ import annotations

import base64
import json
import logging
from collections.abc import Callable
from importlib import import_module
from typing import Any

import trio
from starlette.requests import Request
from starlette.responses import JSONResponse, RedirectResponse, Response
from starlette.routing import Route

from raftmft.cluster.certificates import SealBroken, seal, unseal
from raftmft.cluster.limited_log import LimitedLog
from raftmft.core.identity.admins.accounts import Provider
from raftmft.core.identity.admins.commands import AdminVouched
from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.node.admin.admins import CALLBACK
from raftmft.node.admin.api import ANONYMOUS, ANYBODY, Call, Operation
from raftmft.node.epoch import Epoch
from raftmft.node.errors import Rejected
from raftmft.node.host.clock import now_ms
from raftmft.node.keys.vault import Vault
from raftmft.node.panel.attempts import Attempts
from raftmft.node.panel.claims import name_in, no_role, role_in
from raftmft.node.panel.tickets import Tickets
from raftmft.node.resources.access import CLIENT_SECRET
from raftmft.node.state import ReplicatedState
from raftmft.text.display import clipped

log = logging.getLogger(__name__)

LIMIT_S = 600
"""How long the administrator has to sign in at the provider."""
STEP_LIMIT_S = 60
"""The time limit for all requests that one step of a sign-in sends to the provider."""
_BEGUN = "oidc sign-in"


class Oidc:
    """The routes of single sign-on. `url` is the admin_url setting. If it is empty, the browser returns to the address
    where it started.
    """

    def __init__(self, state: ReplicatedState, epoch: Epoch, vault: Vault, cluster_key: Callable[[], bytes],
                 tickets: Tickets, attempts: Attempts, url: str) -> None:
        self._state, self._epoch, self._vault, self._cluster_key = state, epoch, vault, cluster_key
        self._tickets, self._attempts, self._url = tickets, attempts, url
        self._cookie, self._threads = f"{tickets.cookie}-oidc", trio.CapacityLimiter(4)
        self._failures = LimitedLog(log)

    def operations(self) -> list[Operation]:
        """Returns the route that starts a sign-in."""
        return [Operation("POST", "/panel/oidc", "Start single sign-on", self._begin, role=ANYBODY)]

    def open_routes(self) -> list[Route]:
        """Returns the callback route. It is not an Operation because providers add their own query parameters."""
        return [Route(CALLBACK, self._back)]

    async def _begin(self, call: Call) -> Any:
        with self._attempts.one(call):
            provider = await self._provider()
            begun = await self._ask("begin", provider, (self._url or str(call.request.base_url)).rstrip("/") + CALLBACK)
        response = JSONResponse({"url": begun.pop("url")})
        kept = json.dumps({**begun, "provider": provider.since, "until_ms": now_ms() + 1000 * LIMIT_S})
        response.set_cookie(self._cookie, base64.b16encode(seal(self._cluster_key(), _BEGUN, kept.encode())).decode(),
                            LIMIT_S, secure=self._tickets.is_secure, httponly=True, samesite="lax")
        return response

    async def _back(self, request: Request) -> Response:
        try:
            with self._attempts.one(Call({}, {}, {}, ANONYMOUS, request)) as address:
                response = await self._finish(request, address)
        except RaftmftError as failure:
            self._failures.say("single sign-on failed: %s", failure)
            # Pass a code instead of the message, so that a crafted link cannot put arbitrary text on the page.
            response = RedirectResponse(f"/#/transfers?refused={getattr(failure, 'code', Code.INVALID)}", 303)
        response.delete_cookie(self._cookie, secure=self._tickets.is_secure, httponly=True)
        return response

    async def _finish(self, request: Request, address: str) -> Response:
        query = request.query_params
        try:
            begun = json.loads(unseal(self._cluster_key(), _BEGUN, base64.b16decode(request.cookies[self._cookie])))
        except (KeyError, ValueError, SealBroken):
            raise Rejected(Code.INVALID, "the sign-in was not started in this browser") from None
        provider = await self._provider()
        if (begun["state"], begun["provider"]) != (query.get("state"), provider.since) or begun["until_ms"] < now_ms():
            raise Rejected(Code.INVALID, "the response is for another sign-in, or has expired")
        if "code" not in query:
            raise Rejected(Code.INVALID, f"identity provider: {clipped(query.get('error', 'no code'), 64)}")
        claims = await self._ask("finish", provider, begun, query["code"])
        name, role = name_in(claims), role_in(claims, provider)
        if role is None:
            raise no_role(claims, provider)
        return await self._tickets.begin(
            lambda ticket: AdminVouched(provider.since, str(claims["sub"]), name, role, ticket, address),
            RedirectResponse("/#/transfers", 303))

    async def _provider(self) -> Provider:
        await self._epoch.barrier()
        provider = self._state.machine.admins.provider()
        if provider is None:
            raise Rejected(Code.NOT_FOUND, "there is no identity provider; see raftmft admin oidc set")
        return provider

    async def _ask(self, step: str, provider: Provider, *args: Any) -> dict[str, Any]:
        """Calls a function of provider.py in a thread. The module is imported there too, because importing it takes as
        long as an election.
        """
        secret = self._vault.open(CLIENT_SECRET, provider.sealed_secret).decode()
        with trio.move_on_after(STEP_LIMIT_S):
            return await trio.to_thread.run_sync(
                lambda: getattr(import_module("raftmft.node.panel.provider"), step)(provider, secret, *args),
                limiter=self._threads, abandon_on_cancel=True)
        raise Rejected(Code.INVALID, f"identity provider: no answer within {STEP_LIMIT_S} s; try again")
