"""The anonymous routes that sign a browser in and out.

Each is accepted only from the web client's own origin, so that another site cannot sign a browser in to an account of
its choice. The exception is the provider's callback, which works only with the cookie of the browser that began.
"""

from __future__ import annotations

from dataclasses import asdict, dataclass, field

from raftmft.core.identity.credentials.saslprep import composed
from raftmft.protocols.https.access import SIGN_IN_COOKIE
from raftmft.protocols.https.account.anonymous import MAX_FIELD_CHARS, AnonymousRequests, check_lengths
from raftmft.protocols.https.account.answers import OIDC_COOKIE, oidc_cookie, sign_in_cookie
from raftmft.protocols.https.http.messages import HttpError, HttpRequest, Response, json_response
from raftmft.protocols.https.http.routing import HttpRoute
from raftmft.wire.worker import accounts as m

_CALLBACK_FIELDS = ("state", "code", "error")
_OUTCOMES = {403: "refused", 429: "limit"}
"""What the sign-in page is told about a failed callback. It is a word, so that a link cannot put text on the page."""


@dataclass(slots=True)
class SignInBody:
    """A sign-in by password. `new_password` answers the error must_change_password.

    The error must_enroll offers a seed. The answer to it has that `secret`, and a `code` for it.
    """

    user: str
    password: str = field(repr=False)
    code: str | None = field(default=None, repr=False)
    new_password: str | None = field(default=None, repr=False)
    secret: str | None = field(default=None, repr=False)


@dataclass(slots=True)
class CodeBody:
    """The one-time code that completes single sign-on. With `secret`, the user enrolls that seed."""

    code: str = field(repr=False)
    secret: str | None = field(default=None, repr=False)


class SignIn:
    """The routes of a browser that is not signed in. Programs use Basic or API keys, so OpenAPI omits them."""

    def __init__(self, anonymous: AnonymousRequests) -> None:
        self._ask = anonymous.ask

    def routes(self) -> list[HttpRoute]:
        """Returns the routes."""
        return [
            HttpRoute("GET", "/api/sign-in", self._methods),
            HttpRoute("POST", "/api/sign-in", self._sign_in),
            HttpRoute("POST", "/api/sign-out", self._sign_out),
            HttpRoute("POST", "/api/oidc", self._begin_oidc),
            HttpRoute("GET", m.OIDC_CALLBACK, self._callback),
            HttpRoute("POST", "/api/oidc/code", self._enter_code),
            HttpRoute("POST", "/api/oidc/second-factor", self._offer_oidc_seed),
        ]

    async def _methods(self, request: HttpRequest) -> Response:
        return json_response({"oidc": await self._ask(request, m.HasProvider(request.client.address))})

    async def _sign_in(self, request: HttpRequest) -> Response:
        request.check_same_origin()
        body = await request.json(SignInBody)
        check_lengths(*asdict(body).values())
        sign_in = m.SignInByPassword(
            composed(body.user.strip()),
            request.client.address,
            body.password,
            body.code or "",
            body.new_password or None,
        )
        if body.secret:
            enrolled = await self._ask(request, m.EnrollByPassword(sign_in, body.secret))
            return _enrolled(enrolled, [sign_in_cookie(enrolled.cookie)])
        try:
            cookie = await self._ask(request, sign_in)
        except HttpError as error:
            if error.code != m.MUST_ENROLL:
                raise
            seed = await self._ask(request, m.OfferFirstSeed(sign_in.user))
            return json_response({"error": str(error), "code": error.code, **asdict(seed)}, error.status)
        return json_response({}, headers={"set-cookie": sign_in_cookie(cookie)})

    async def _sign_out(self, request: HttpRequest) -> Response:
        request.check_same_origin()
        try:
            await self._ask(request, m.SignOut(request.cookie(SIGN_IN_COOKIE)))
        except HttpError as error:
            if error.status != 503:  # without a quorum, the browser still forgets its cookie, and the sign-in expires
                raise
        return json_response({}, headers={"set-cookie": sign_in_cookie("")})

    async def _begin_oidc(self, request: HttpRequest) -> Response:
        request.check_same_origin()
        step = await self._ask(request, m.BeginOidc(request.client.address, request.origin))
        return json_response({"url": step.url}, headers={"set-cookie": oidc_cookie(step.sealed)})

    async def _callback(self, request: HttpRequest) -> Response:
        query = {name: value for name, value in request.query.items() if name in _CALLBACK_FIELDS and value.isascii()}
        if not (sealed := request.cookie(OIDC_COOKIE)):
            return Response(303, headers={"location": "/?oidc=failed"})
        try:
            step = await self._ask(request, m.FinishOidc(request.client.address, sealed, query))
        except HttpError as error:
            outcome = _OUTCOMES.get(error.status, "failed")
            return Response(303, headers={"location": f"/?oidc={outcome}", "set-cookie": oidc_cookie("")})
        if step.cookie:
            return Response(303, headers={"location": "/", "set-cookie": _signed_in(step)})
        # Without an earlier sign-in, the web client shows the sign-in page, which asks for the code.
        cookies = [oidc_cookie(step.sealed), sign_in_cookie("")]
        location = "/?oidc=enroll" if step.must_enroll else "/?oidc=code"
        return Response(303, headers={"location": location, "set-cookie": cookies})

    async def _offer_oidc_seed(self, request: HttpRequest) -> Response:
        request.check_same_origin()
        return json_response(asdict(await self._ask(request, m.OfferOidcSeed(request.cookie(OIDC_COOKIE)))))

    async def _enter_code(self, request: HttpRequest) -> Response:
        request.check_same_origin()
        body = await request.json(CodeBody)
        sign_in = m.EnterOidcCode(request.client.address, request.cookie(OIDC_COOKIE), body.code[:MAX_FIELD_CHARS])
        if body.secret:
            enrolled = await self._ask(request, m.EnrollByOidc(sign_in, body.secret[:MAX_FIELD_CHARS]))
            return _enrolled(enrolled, _signed_in(enrolled))
        return json_response({}, headers={"set-cookie": _signed_in(await self._ask(request, sign_in))})


def _enrolled(enrolled: m.Enrolled, cookies: list[str]) -> Response:
    return json_response({"recovery_codes": enrolled.recovery_codes}, headers={"set-cookie": cookies})


def _signed_in(step: m.OidcStep | m.Enrolled) -> list[str]:
    return [sign_in_cookie(step.cookie), oidc_cookie("")]
