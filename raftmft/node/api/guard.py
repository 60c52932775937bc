"""Authenticates every request to the admin port, blocks cross-site requests and adds security headers to responses.

A browser attaches its cookie to any request, even one that another site triggers. A cookie is therefore accepted only
if the browser reports the request as same-origin. A request that changes something must also have a custom header,
which no other origin can add because this port allows no CORS requests.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from starlette.requests import HTTPConnection
from starlette.responses import Response

from raftmft.node.api.operations import ADMIN, ANONYMOUS, NOT_SIGNED_IN, Caller, error

App = Callable[..., Awaitable[Any]]
Authenticate = Callable[[bytes], Awaitable[Caller | None]]
Recognise = Callable[[HTTPConnection], Awaitable[Caller | None]]
LOCAL = Caller("local administrator", ADMIN)
OPEN_PATHS = ("/", "/healthz", "/readyz", "/servingz", "/metrics")
STATIC = "/static/"
PANEL = "/panel/"
PANEL_HEADER = "x-raftmft-panel"
NO_TOKEN = "an admin token is required; use --admin-token-file, or set RAFTMFT_ADMIN_TOKEN_FILE"
WRONG_TOKEN = "the admin token is invalid or was revoked; create a new one with raftmft admin-token create"
HEADERS = {
    b"content-security-policy": b"default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; "
    b"connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    b"require-trusted-types-for 'script'",
    b"x-content-type-options": b"nosniff",
    b"referrer-policy": b"same-origin",
    b"cache-control": b"no-store",
    b"cross-origin-opener-policy": b"same-origin",
    b"cross-origin-resource-policy": b"same-origin",
}


class Guard:
    """ASGI middleware that authenticates requests and stores the Caller in scope["raftmft.caller"].

    It admits all requests on the Unix socket (where `authenticate` is None), requests for open paths, bearer tokens
    that `authenticate` accepts, and cookies that `recognise` accepts. For open paths and below PANEL, the caller may be
    ANONYMOUS.
    """

    def __init__(self, app: App, authenticate: Authenticate | None, recognise: Recognise | None = None) -> None:
        self._app = app
        self._authenticate = authenticate
        self._recognise = recognise

    async def __call__(self, scope: dict[str, Any], receive: App, send: App) -> None:
        """Handles one ASGI request."""

        async def send_with_headers(message: dict[str, Any]) -> None:
            if message["type"] == "http.response.start":
                given = dict(message["headers"])
                message["headers"] = [*message["headers"], *(pair for pair in HEADERS.items() if pair[0] not in given)]
            await send(message)

        assert scope["type"] == "http", "the server passes on only HTTP requests"
        found = scope["raftmft.caller"] = await self._admit(HTTPConnection(scope))
        app: App = self._app if isinstance(found, Caller) else found
        await app(scope, receive, send_with_headers)

    async def _admit(self, request: HTTPConnection) -> Caller | Response:
        path = request.scope["path"]
        is_read = request.scope["method"] in ("GET", "HEAD")
        if self._authenticate is None:
            return LOCAL
        if path in OPEN_PATHS or path.startswith(STATIC):
            return ANONYMOUS
        if given := request.headers.getlist("authorization"):
            scheme, _, token = given[0].encode("latin-1").partition(b" ")
            is_bearer = len(given) == 1 and scheme.lower() == b"bearer"  # RFC 9110, 11.1: in any letter case
            return (await self._authenticate(token.strip(b" ")) if is_bearer else None) or _unknown(WRONG_TOKEN)
        is_own = not _is_foreign(request) and (is_read or PANEL_HEADER in request.headers)
        if is_own and self._recognise is not None and (caller := await self._recognise(request)):
            return caller
        if path.startswith(PANEL):
            if is_own or is_read:
                return ANONYMOUS
            return error(403, "this request is accepted only from the control panel", "permission")
        return _unknown(NOT_SIGNED_IN if PANEL_HEADER in request.headers else NO_TOKEN)


def _is_foreign(request: HTTPConnection) -> bool:
    headers = request.headers
    if "sec-fetch-site" in headers:
        return headers["sec-fetch-site"] not in ("same-origin", "none")
    return "origin" in headers and headers["origin"].partition("://")[2] != headers.get("host")


def _unknown(text: str) -> Response:
    return error(401, text, "permission", {"www-authenticate": "Bearer"})
