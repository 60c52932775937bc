"""The routes with which users prepare a sending. POST /api/links (owners.py) sends it."""

from __future__ import annotations

from functools import partial
from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.core.identity.access.fields import SHARE
from raftmft.core.identity.access.private_storage import sending_path
from raftmft.core.names import path_text
from raftmft.files.session import FileSession
from raftmft.immutable import immutable
from raftmft.protocols.https.common import openapi
from raftmft.protocols.https.common.openapi import INTEGER, TEXT, TIME, array_of, object_of
from raftmft.protocols.https.common.site import Site
from raftmft.protocols.https.http.messages import HttpError, HttpRequest, Response, json_response
from raftmft.protocols.https.http.routing import HttpRoute
from raftmft.protocols.https.links.owners import NewLink, ask_about_draft, creation_of
from raftmft.wire.worker import drafts as m

_DRAFT = object_of(id=INTEGER, path=TEXT, href=TEXT, expires=TIME)


@immutable
class NewDraft(NewLink):
    """The terms of the future link, and the bytes and the number of the files that are still to be uploaded."""

    size: int = 0
    files: int = 0


def routes(site: Site) -> list[HttpRoute]:
    """Returns the routes that create and list drafts."""

    async def create(request: HttpRequest) -> Response:
        return await site.access.serve(request, partial(_create, site, request))

    async def show(request: HttpRequest) -> Response:
        return await site.access.serve(request, partial(_list, site))

    operation = partial(openapi.operation, tags=["Links"])
    return [
        HttpRoute(
            "GET",
            "/api/drafts",
            show,
            operation(
                "List your drafts",
                {
                    200: openapi.answer(
                        "The drafts that have not been sent, oldest first.", object_of(drafts=array_of(_DRAFT))
                    )
                },
            ),
        ),
        HttpRoute(
            "POST",
            "/api/drafts",
            create,
            operation(
                "Check a sending, and create a private directory for its files",
                body=NewDraft,
                description=(
                    "Takes the body of POST /api/links without path, href and names, and makes the same checks. "
                    "size and files are the bytes and the number of the files that are still to be uploaded. "
                    "With draft, it only checks again. "
                    "The terms are not stored: upload below href, and then repeat them in POST /api/links, with draft. "
                    "SFTP and FTPS can upload below path. Files can be copied into a draft, but not moved. "
                    "A user can have 100 drafts."
                ),
                responses={
                    201: openapi.answer("The draft.", _DRAFT),
                    409: "Mail is not set up, or the draft was already sent.",
                    413: "The body is too large.",
                    507: "The files would exceed your quota.",
                },
            ),
        ),
    ]


async def _create(site: Site, request: HttpRequest, files: FileSession) -> Response:
    body = await request.json(NewDraft)
    if body.kind != SHARE:
        raise HttpError(400, "only a share link has a draft; create a request link with private instead", "invalid")
    if body.size < 0 or body.files < 0:
        raise HttpError(400, "size and files cannot be negative", "invalid")
    link = await creation_of(body, request, files, is_private=True)
    draft = await ask_about_draft(site, m.PrepareDraft(link, body.draft or 0, body.size, body.files))
    return json_response(_shown(draft), 201)


async def _list(site: Site, files: FileSession) -> Response:
    return json_response({"drafts": [_shown(draft) for draft in await site.ask(m.ListDrafts(files.user.id))]})


def _shown(draft: m.OwnDraft) -> dict[str, Any]:
    path = path_text(sending_path(draft.id))
    return {"id": draft.id, "path": path, "href": f"/files{path}", "expires": iso(draft.delete_ms)}
