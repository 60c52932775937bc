"""The routes with which users list, create and revoke their own API keys. The state machine decides who may."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from dataclasses import asdict
from datetime import UTC, datetime
from functools import partial

from raftmft.core.outcome import Code
from raftmft.files.errors import Refused
from raftmft.files.session import FileSession
from raftmft.immutable import immutable
from raftmft.protocols.https.common.openapi import (
    INTEGER,
    TEXT,
    TIME,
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
from raftmft.wire.worker.api_keys import CreateApiKey, ListApiKeys, RevokeApiKey

KEYS = "/api/api-keys"
_KEY = {"id": INTEGER, "name": TEXT, "created": TIME, "expires": nullable(TIME), "last_used": nullable(TIME)}
_ERRORS: dict[Code | str, tuple[int, str]] = {
    Code.BAD_NAME: (400, "invalid"),
    Code.INVALID: (400, "invalid"),
    Code.PERMISSION: (403, "permission"),
    Code.NOT_FOUND: (404, "not_found"),
    Code.EXISTS: (409, "exists"),
    Code.LIMIT: (409, "limit"),
    Code.STALE_CREDENTIAL: (403, "confirmation_required"),
}
"""The rejections that keep their own text, which the file layer's mapping would replace."""
_Handler = Callable[[Site, HttpRequest, int], Awaitable[Response]]


@immutable
class NewKey:
    """The body that creates a key. `expires` is ISO 8601, and in UTC unless it has an offset."""

    name: str
    expires: str | None = None


def routes(site: Site) -> list[HttpRoute]:
    """Returns the routes."""
    described = partial(
        operation,
        tags=["API keys"],
        security=[{"basic": []}],
        description="This needs the user's password. An API key cannot manage API keys.",
    )
    return [
        HttpRoute(
            "GET",
            KEYS,
            partial(_serve, site, _list),
            described(
                "List your API keys", {200: answer("The keys.", object_of(api_keys=array_of(object_of(**_KEY))))}
            ),
        ),
        HttpRoute(
            "POST",
            KEYS,
            partial(_serve, site, _create),
            described(
                "Create an API key",
                {
                    201: answer("The key. It cannot be shown again.", object_of(**_KEY, key=TEXT)),
                    409: "The name is in use, or the user has too many keys.",
                    413: "The body is too large.",
                },
                body=NewKey,
            ),
        ),
        HttpRoute(
            "DELETE",
            KEYS + "/{id}",
            partial(_serve, site, _revoke),
            described(
                "Revoke an API key",
                {204: "The key was revoked."},
                parameters=[parameter("id", "path", "The key's id.", INTEGER)],
            ),
        ),
    ]


async def _serve(site: Site, handler: _Handler, request: HttpRequest) -> Response:
    async def work(files: FileSession) -> Response:
        try:
            return await handler(site, request, files.user.id)
        except Refused as refusal:
            if refusal.code not in _ERRORS:
                raise
            status, code = _ERRORS[refusal.code]
            raise HttpError(status, str(refusal), code) from None

    return await site.access.serve(request, work)


async def _list(site: Site, _: HttpRequest, session: int) -> Response:
    return json_response({"api_keys": list(map(asdict, await site.ask(ListApiKeys(session))))})


async def _create(site: Site, request: HttpRequest, session: int) -> Response:
    body = await request.json(NewKey)
    new = await site.ask(CreateApiKey(session, body.name, None if body.expires is None else _time_ms(body.expires)))
    return json_response({**asdict(new.about), "key": new.key}, 201)


async def _revoke(site: Site, request: HttpRequest, session: int) -> Response:
    if not re.fullmatch("[0-9]{1,18}", request.params["id"]):
        raise HttpError(404, "there is no API key with this id", "not_found")
    await site.ask(RevokeApiKey(session, int(request.params["id"])))
    return Response(204)


def _time_ms(text: str) -> int:
    try:
        moment = datetime.fromisoformat(text)
        return int((moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp() * 1000)
    except ValueError, OverflowError:
        raise HttpError(400, "expires must be a time like 2027-03-01T18:00:00Z", "invalid") from None
