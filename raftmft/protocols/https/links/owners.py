"""The routes with which users create, list and revoke their share links."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial
from typing import Any
from urllib.parse import quote_from_bytes

from raftmft.core.audit.formats import iso
from raftmft.core.identity.access.fields import REQUEST, SHARE
from raftmft.files.paths import path_bytes
from raftmft.files.session import FileSession
from raftmft.protocols.https.common import openapi
from raftmft.protocols.https.common.openapi import BOOLEAN, INTEGER, TEXT, TIME, array_of, nullable, object_of
from raftmft.protocols.https.common.site import Site
from raftmft.protocols.https.files.formats import text_of
from raftmft.protocols.https.http.heads import checked_path, decode_path
from raftmft.protocols.https.http.messages import HttpError, Request, Response, json_response
from raftmft.protocols.https.http.routing import Route
from raftmft.wire.worker.share_links import CreateLink, ListLinks, OwnLink, RevokeLink

_KIND = {**TEXT, "enum": [SHARE, REQUEST]}
_LINK = {"id": INTEGER, "kind": _KIND, "path": TEXT, "href": TEXT, "type": {**TEXT, "enum": ["file", "directory"]},
         "created": TIME, "expires": TIME, "has_password": BOOLEAN, "emails": array_of(TEXT),
         "max_downloads": nullable(INTEGER), "downloads": INTEGER, "uploads": INTEGER, "last_used": nullable(TIME),
         "problem": {**nullable(TEXT), "description": "Why the link does not work at the moment."},
         "warnings": {**array_of(TEXT), "description": "Why the link may not work for a visitor from outside."}}


@dataclass(frozen=True, slots=True)
class NewLink:
    """The body that creates a link. `href` replaces `path` for a name that is not UTF-8."""

    path: str | None = None
    href: str | None = None
    kind: str = SHARE
    expires: str | None = None
    password: str | None = field(default=None, repr=False)
    max_downloads: int | None = None
    emails: list[str] | None = None


def routes(site: Site) -> list[Route]:
    """Returns the routes below /api/links."""
    async def create(request: Request) -> Response:
        return await site.access.serve(request, partial(_create, site, request))

    async def show(request: Request) -> Response:
        return await site.access.serve(request, partial(_list, site, request))

    async def revoke(request: Request) -> Response:
        return await site.access.serve(request, partial(_revoke, site, request.params["id"]))

    operation = partial(openapi.operation, tags=["Links"])
    return [
        Route("GET", "/api/links", show, operation("List your links", {200: openapi.answer(
            "The unexpired links, oldest first, and what a new one may have.",
            object_of(links=array_of(object_of(**_LINK)), kinds=array_of(_KIND), max_days=INTEGER,
                      can_send_codes=BOOLEAN))})),
        Route("POST", "/api/links", create, operation(
            "Create a share link or a request link", body=NewLink,
            description="Give path, or the href of a listing. kind is share or request. expires is a time or a "
                        "duration like 7d. With emails, a visitor needs a code that is sent to one of them.",
            responses={201: openapi.answer("The link. Its url and token cannot be shown again.",
                                           object_of(**_LINK, url=TEXT, token=TEXT)),
                       409: "No mail server is configured for codes.", 413: "The body is too large."})),
        Route("DELETE", "/api/links/{id}", revoke, operation(
            "Revoke a link", {204: "The link has stopped working, and its transfers are cut."},
            parameters=[openapi.parameter("id", "path", "The link's id.", INTEGER)])),
    ]


async def _create(site: Site, request: Request, files: FileSession) -> Response:
    body = await request.json(NewLink)
    if body.kind not in (SHARE, REQUEST):
        raise HttpError(400, f"kind must be {SHARE} or {REQUEST}", "invalid")
    if body.max_downloads is not None and body.max_downloads < 1:
        raise HttpError(400, "max_downloads must be at least 1; omit it for no limit", "invalid")
    if body.password == "":
        raise HttpError(400, "the password is empty; omit it for a link without one", "invalid")
    created = await site.ask(CreateLink(
        files.user.id, body.kind, await files.resolve(_path_of(body)), body.expires or "", body.password or "",
        body.emails or [], body.max_downloads or 0, request.origin))
    url = f"{created.public_url or request.origin}/s/{created.token}"
    return json_response({**_shown(created.link), "url": url, "token": created.token}, 201)


async def _list(site: Site, request: Request, files: FileSession) -> Response:
    own = await site.ask(ListLinks(files.user.id, request.origin))
    return json_response({"links": [_shown(link) for link in own.links], "kinds": own.kinds, "max_days": own.max_days,
                          "can_send_codes": own.can_send_codes})


async def _revoke(site: Site, number: str, files: FileSession) -> Response:
    if not number.isdigit() or len(number) > 18:
        raise HttpError(404, "there is no such link; use an id from GET /api/links", "not_found")
    await site.ask(RevokeLink(files.user.id, int(number)))
    return Response(204)


def _path_of(body: NewLink) -> bytes:
    if body.path and body.href is None:
        return checked_path(body.path.encode())
    if body.path is None and body.href and body.href.isascii() and f"{body.href}/".startswith("/files/"):
        return decode_path(body.href.removeprefix("/files"))
    raise HttpError(400, "give either a path like /reports/a.pdf, or an href like /files/reports/a.pdf", "invalid")


def _shown(link: OwnLink) -> dict[str, Any]:
    path = path_bytes(link.path)
    return {"id": link.id, "kind": link.kind, "path": text_of(path), "href": f"/files{quote_from_bytes(path)}",
            "type": "file" if link.is_file else "directory", "created": iso(link.created_ms),
            "expires": iso(link.expires_ms), "has_password": link.has_password, "emails": list(link.emails),
            "max_downloads": link.max_downloads or None, "downloads": link.downloads, "uploads": link.uploads,
            "last_used": iso(link.used_ms) if link.used_ms else None, "problem": link.problem or None,
            "warnings": link.warnings}
