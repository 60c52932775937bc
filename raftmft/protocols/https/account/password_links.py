"""The anonymous routes of invitations and password resets. A token is in a request's body, so no access log has it."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field

from raftmft.core.identity.credentials.saslprep import composed
from raftmft.protocols.https.account.anonymous import AnonymousRequests, check_lengths
from raftmft.protocols.https.account.answers import sign_in_cookie
from raftmft.protocols.https.http.messages import HttpRequest, Response, json_response
from raftmft.protocols.https.http.routing import HttpRoute
from raftmft.wire.worker import password_links as m


@dataclass(slots=True)
class ResetBody:
    """A user name or an email address."""

    user: str


@dataclass(slots=True)
class TokenBody:
    """The token of a link."""

    token: str = field(repr=False)


@dataclass(slots=True)
class RedeemBody:
    """The token of a link, the chosen password, and a code if the user has a second factor."""

    token: str = field(repr=False)
    new_password: str = field(repr=False)
    code: str | None = field(default=None, repr=False)


@dataclass(slots=True)
class AcceptBody:
    """The token of an invitation, a public key or a password, and the code and the offered secret, where needed."""

    token: str = field(repr=False)
    key: str = field(default="", repr=False)
    new_password: str = field(default="", repr=False)
    code: str = field(default="", repr=False)
    secret: str = field(default="", repr=False)


class PasswordLinks:
    """The routes with which a browser asks for a link and uses it. OpenAPI omits them."""

    def __init__(self, anonymous: AnonymousRequests) -> None:
        self._ask = anonymous.ask

    def routes(self) -> list[HttpRoute]:
        """Returns the routes."""
        return [
            HttpRoute("POST", "/api/password-reset", self._request_reset),
            HttpRoute("PUT", "/api/invitation", self._accept),
            HttpRoute("POST", "/api/password-link", self._show),
            HttpRoute("PUT", "/api/password-link", self._redeem),
        ]

    async def _request_reset(self, request: HttpRequest) -> Response:
        request.check_same_origin()
        body = await request.json(ResetBody)
        check_lengths(body.user)
        await self._ask(request, m.RequestReset(composed(body.user.strip()), request.client.address))
        return json_response({}, 202)

    async def _show(self, request: HttpRequest) -> Response:
        request.check_same_origin()
        body = await request.json(TokenBody)
        check_lengths(body.token)
        return json_response(asdict(await self._ask(request, m.ShowPasswordLink(body.token, request.client.address))))

    async def _redeem(self, request: HttpRequest) -> Response:
        request.check_same_origin()
        body = await request.json(RedeemBody)
        check_lengths(body.token, body.new_password, body.code)
        chosen = await self._ask(
            request, m.RedeemPasswordLink(body.token, request.client.address, body.new_password, body.code or "")
        )
        return json_response(
            {"is_signed_in": bool(chosen.cookie), "access": chosen.access},
            headers={"set-cookie": sign_in_cookie(chosen.cookie)} if chosen.cookie else {},
        )

    async def _accept(self, request: HttpRequest) -> Response:
        request.check_same_origin()
        body = await request.json(AcceptBody)
        check_lengths(body.token, body.new_password, body.code, body.secret)
        message = m.AcceptInvitation(address=request.client.address, **asdict(body))
        return json_response(json.loads(await self._ask(request, message)))
