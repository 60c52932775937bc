"""The routes with which users delete a draft, or the files of a private link."""

from __future__ import annotations

from functools import partial

from raftmft.files.session import FileSession
from raftmft.protocols.https.common import openapi
from raftmft.protocols.https.common.site import Site
from raftmft.protocols.https.http.messages import HttpError, HttpRequest, Response
from raftmft.protocols.https.http.routing import HttpRoute
from raftmft.wire.worker.drafts import DeleteSending

_DELETED = "The files are deleted permanently, or will be when their legal hold or write-once period ends."


def routes(site: Site) -> list[HttpRoute]:
    """Returns the routes."""

    def route(path: str, noun: str, summary: str, errors: dict[int, str]) -> HttpRoute:
        async def delete(request: HttpRequest) -> Response:
            return await site.access.serve(request, partial(_delete, site, noun, request.params["id"]))

        return HttpRoute(
            "DELETE",
            path,
            delete,
            openapi.operation(
                summary,
                {204: _DELETED, **errors},
                tags=["Links"],
                parameters=[openapi.parameter("id", "path", f"The {noun}'s id.", openapi.INTEGER)],
            ),
        )

    return [
        route("/api/drafts/{id}", "draft", "Delete a draft", {409: "The draft was already sent."}),
        route(
            "/api/links/{id}/files",
            "link",
            "Revoke a private link, and delete its files",
            {},
        ),
    ]


async def _delete(site: Site, noun: str, number: str, files: FileSession) -> Response:
    if not number.isdecimal() or len(number) > 18 or not int(number):
        raise HttpError(404, f"there is no such {noun}; use an id from GET /api/{noun}s", "not_found")
    draft, link = (int(number), 0) if noun == "draft" else (0, int(number))
    await site.ask(DeleteSending(files.user.id, draft, link))
    return Response(204)
