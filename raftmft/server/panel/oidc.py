"""Administrators' single sign-on through an OpenID Connect provider."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Any

from starlette.requests import Request
from starlette.responses import JSONResponse, RedirectResponse, Response
from starlette.routing import Route

from raftmft.cluster.limited_log import TrioLimitedLog
from raftmft.core.identity.admins.accounts import StoredProvider
from raftmft.core.identity.admins.commands import AdminVouched
from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.features.accounts.model import CLIENT_SECRET
from raftmft.node.api.operations import ANONYMOUS, ANYBODY, ApiOperation, Call
from raftmft.node.auth.claims import name_in, no_role, role_in
from raftmft.node.auth.oidc_flow import Flow
from raftmft.node.auth.sign_in_attempts import SignInAttempts
from raftmft.node.keys.vault import Vault
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.outbound.optional_proxy import OptionalProxy
from raftmft.server.admin.admins import CALLBACK
from raftmft.server.panel.tickets import Tickets
from raftmft.text.addresses import is_loopback_url, is_web_address
from raftmft.wire.worker.accounts import OIDC_LIMIT_S

log = logging.getLogger(__name__)


class Oidc:
    """The routes of single sign-on. `url` is the admin_url setting, to which the provider returns the browser."""

    def __init__(
        self,
        state: ReplicatedState,
        epoch: Epoch,
        vault: Vault,
        cluster_key: Callable[[], bytes],
        tickets: Tickets,
        attempts: SignInAttempts,
        url: str,
        proxy: OptionalProxy,
    ) -> None:
        self._state = state
        self._epoch = epoch
        self._flow = Flow(vault, cluster_key, CLIENT_SECRET, "oidc sign-in", proxy)
        self._tickets = tickets
        self._attempts = attempts
        self._url = url
        self._cookie = f"{tickets.cookie}-oidc"
        self._failures = TrioLimitedLog(log)

    def operations(self) -> list[ApiOperation]:
        """Returns the route that starts a sign-in."""
        return [ApiOperation("POST", "/panel/oidc", "Start single sign-on", self._begin, role=ANYBODY)]

    def open_routes(self) -> list[Route]:
        """Returns the callback route. It is not an ApiOperation because providers add their own query parameters."""
        return [Route(CALLBACK, self._back)]

    async def _begin(self, call: Call) -> Any:
        with self._attempts.one(call):
            provider = await self._provider()
            url, sealed = await self._flow.begin(provider, self._origin(call.request).rstrip("/") + CALLBACK)
        response = JSONResponse({"url": url})
        response.set_cookie(
            self._cookie, sealed, OIDC_LIMIT_S, secure=self._tickets.is_secure, httponly=True, samesite="lax"
        )
        return response

    def _origin(self, request: Request) -> str:
        """Without admin_url, the browser returns to where it started.

        It also does if admin_url is on loopback, as in containers. That is the end of one tunnel, and a browser may
        have come through another, or through an Ingress.
        """
        started_at = request.headers.get("origin", "")
        if is_loopback_url(self._url) and is_web_address(started_at, has_path=False):
            return started_at
        return self._url or str(request.base_url)

    async def _back(self, request: Request) -> Response:
        try:
            with self._attempts.one(Call({}, {}, {}, ANONYMOUS, request)) as address:
                response = await self._finish(request, address)
        except RaftmftError as failure:
            self._failures.say("single sign-on failed: %s", failure)
            # Pass a code instead of the message, so that a crafted link cannot put arbitrary text on the page.
            response = RedirectResponse(f"/#/overview?refused={getattr(failure, 'code', Code.INVALID)}", 303)
        response.delete_cookie(self._cookie, secure=self._tickets.is_secure, httponly=True)
        return response

    async def _finish(self, request: Request, address: str) -> Response:
        provider = await self._provider()
        claims = await self._flow.finish(provider, request.cookies.get(self._cookie, ""), request.query_params)
        name = name_in(claims)
        role = role_in(claims, provider)
        if role is None:
            raise no_role(claims, provider)
        return await self._tickets.begin(
            lambda ticket: AdminVouched(provider.since, str(claims["sub"]), name, role, ticket, address),
            RedirectResponse("/#/overview", 303),
        )

    async def _provider(self) -> StoredProvider:
        await self._epoch.barrier()
        provider = self._state.machine.admins.provider()
        if provider is None:
            raise Rejected(Code.NOT_FOUND, "there is no identity provider; see raftmft admin oidc set")
        return provider
