"""The routes with which users see their own account, and change their password, SSH keys and second factor."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from dataclasses import asdict, dataclass, field
from functools import partial

from raftmft.files.session import FileSession
from raftmft.protocols.https.account.answers import ask, sign_in_cookie
from raftmft.protocols.https.common.openapi import (
    BOOLEAN,
    INTEGER,
    TEXT,
    TIME,
    Json,
    answer,
    array_of,
    nullable,
    object_of,
    operation,
    parameter,
)
from raftmft.protocols.https.common.site import Site
from raftmft.protocols.https.http.messages import HttpError, HttpRequest, Response, json_response
from raftmft.protocols.https.http.routing import HttpRoute
from raftmft.wire.worker import accounts as m

_PASSWORD = "/api/account/password"
_KEYS = "/api/account/ssh-keys"
_FACTOR = "/api/account/second-factor"
_ME = object_of(
    user=TEXT,
    display_name=TEXT,
    email=TEXT,
    method=TEXT,
    has_password=BOOLEAN,
    has_second_factor=BOOLEAN,
    is_second_factor_required=BOOLEAN,
    has_self_service=BOOLEAN,
    can_change_password=BOOLEAN,
    can_change_keys=BOOLEAN,
    has_trash=BOOLEAN,
    recovery_codes=INTEGER,
    links=array_of(TEXT),
    password_requirements=TEXT,
    password_expires=nullable(TEXT),
    start_directory=TEXT,
)
_KEY = object_of(
    fingerprint=TEXT,
    key=TEXT,
    expires=nullable(TIME),
    type=TEXT,
    bits=INTEGER,
    comment=TEXT,
    **{"from": array_of(TEXT)},
)
_described = partial(operation, tags=["account"])
_Handler = Callable[[HttpRequest, int], Awaitable[Response]]
"""Takes the request and the id of its session."""


@dataclass(slots=True)
class Confirmation:
    """The user's current password."""

    password: str = field(repr=False)


@dataclass(slots=True)
class NewPassword:
    """The user's current password, and the new one."""

    password: str = field(repr=False)
    new_password: str = field(repr=False)


@dataclass(slots=True)
class NewKey:
    """A public key in the OpenSSH, RFC 4716 or PEM format."""

    key: str


@dataclass(slots=True)
class NewSecondFactor:
    """A seed in base32, and a current one-time code for it."""

    secret: str = field(repr=False)
    code: str = field(repr=False)


class SelfService:
    """The routes of a user's own account."""

    def __init__(self, site: Site) -> None:
        self._site = site

    def routes(self) -> list[HttpRoute]:
        """Returns the routes. Those that need a person with a browser are omitted from OpenAPI."""
        route = self._route
        changed = "The account was changed at the same time."
        return [
            route(
                "GET", "/api/me", self._me, _described("Show the authenticated user", {200: answer("The user.", _ME)})
            ),
            route(
                "PUT",
                _PASSWORD,
                self._change_password,
                _described(
                    "Change the user's password", {204: "The password is changed.", 409: changed}, body=NewPassword
                ),
            ),
            route(
                "GET",
                _KEYS,
                self._list_keys,
                _described("List the user's SSH keys", {200: answer("The keys.", object_of(keys=array_of(_KEY)))}),
            ),
            route(
                "POST",
                _KEYS,
                self._add_key,
                _described(
                    "Add an SSH public key",
                    {
                        201: answer("The key is added.", object_of(fingerprint=TEXT)),
                        409: "The user has this key already.",
                    },
                    body=NewKey,
                ),
            ),
            route(
                "DELETE",
                _KEYS,
                self._remove_key,
                _described(
                    "Remove an SSH key",
                    {204: "The key is removed."},
                    parameters=[parameter("fingerprint", "query", "The key's fingerprint.", is_required=True)],
                ),
            ),
            route("POST", "/api/account/confirm", self._confirm),
            route("POST", _FACTOR, self._offer_seed),
            route("PUT", _FACTOR, self._set_second_factor),
            route("DELETE", _FACTOR, self._remove_second_factor),
            route("POST", "/api/account/recovery-codes", self._create_recovery_codes),
        ]

    def _route(self, method: str, pattern: str, handler: _Handler, described: Json | None = None) -> HttpRoute:
        async def serve(request: HttpRequest) -> Response:
            async def work(files: FileSession) -> Response:
                return await handler(request, files.user.id)

            return await self._site.access.serve(request, work)

        return HttpRoute(method, pattern, serve, described)

    async def _me(self, _: HttpRequest, session: int) -> Response:
        return json_response(asdict(await ask(self._site, m.ShowAccount(session))))

    async def _confirm(self, request: HttpRequest, session: int) -> Response:
        await ask(self._site, m.ConfirmPassword(session, (await request.json(Confirmation)).password))
        return Response(204)

    async def _change_password(self, request: HttpRequest, session: int) -> Response:
        body = await request.json(NewPassword)
        cookie = await ask(self._site, m.ChangePassword(session, body.password, body.new_password))
        return Response(204, headers={"set-cookie": sign_in_cookie(cookie)} if cookie else {})

    async def _list_keys(self, _: HttpRequest, session: int) -> Response:
        return json_response({"keys": json.loads(await ask(self._site, m.ListOwnKeys(session)))})

    async def _add_key(self, request: HttpRequest, session: int) -> Response:
        key = (await request.json(NewKey)).key
        return json_response({"fingerprint": await ask(self._site, m.AddOwnKey(session, key))}, 201)

    async def _remove_key(self, request: HttpRequest, session: int) -> Response:
        fingerprint = request.query.get("fingerprint", "").replace(" ", "+")  # an unescaped "+" arrives as a space
        if not fingerprint or not fingerprint.isascii():
            raise HttpError(400, "the parameter fingerprint must be a key's fingerprint, SHA256:...", "invalid")
        await ask(self._site, m.RemoveOwnKey(session, fingerprint))
        return Response(204)

    async def _offer_seed(self, _: HttpRequest, session: int) -> Response:
        return json_response(asdict(await ask(self._site, m.OfferSeed(session))))

    async def _set_second_factor(self, request: HttpRequest, session: int) -> Response:
        body = await request.json(NewSecondFactor)
        await ask(self._site, m.SetSecondFactor(session, body.secret, body.code))
        return Response(204)

    async def _remove_second_factor(self, _: HttpRequest, session: int) -> Response:
        await ask(self._site, m.RemoveSecondFactor(session))
        return Response(204)

    async def _create_recovery_codes(self, _: HttpRequest, session: int) -> Response:
        return json_response({"recovery_codes": await ask(self._site, m.CreateRecoveryCodes(session))})
