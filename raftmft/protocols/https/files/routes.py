"""The routes of the file API, for a user's whole view."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from raftmft.protocols.https.common.scope import RequestScope
from raftmft.protocols.https.common.site import Site
from raftmft.protocols.https.content import intent
from raftmft.protocols.https.files import changes, downloads, operations, retention, search, space, uploads, zips
from raftmft.protocols.https.http.messages import HttpRequest, Response
from raftmft.protocols.https.http.routing import Handler, HttpRoute

ScopedHandler = Callable[[HttpRequest, RequestScope], Awaitable[Response | None]]


def routes(site: Site) -> list[HttpRoute]:
    """Returns the routes. Each authenticates its request first."""

    def served(handler: ScopedHandler, *, changes_nothing: bool = False) -> Handler:
        async def serve(request: HttpRequest) -> Response | None:
            if request.is_safe:  # the handlers of changes check this themselves, and record a refusal
                intent.check_method(request, request.method)
            request.is_safe |= changes_nothing
            return await site.access.serve(request, lambda files: handler(request, RequestScope(files)))

        return serve

    return [
        HttpRoute("GET", "/files{path}", served(downloads.get), operations.GET),
        HttpRoute("HEAD", "/files{path}", served(downloads.get), operations.HEAD),
        HttpRoute("PUT", "/files{path}", served(uploads.put), operations.PUT),
        HttpRoute("DELETE", "/files{path}", served(changes.delete), operations.DELETE),
        HttpRoute("POST", "/files{path}", served(uploads.post), operations.POST),
        HttpRoute("GET", "/zip", served(zips.get_zip), operations.GET_ZIP),
        # An HTML form cannot send the web client's header, which only requests that change something need.
        HttpRoute("POST", "/zip", served(zips.get_zip, changes_nothing=True), operations.POST_ZIP),
        HttpRoute("GET", "/api/search", served(search.search), operations.SEARCH),
        HttpRoute("GET", "/api/space", served(space.free_space), operations.SPACE),
        HttpRoute("GET", "/api/unfinished", served(space.list_unfinished), operations.UNFINISHED),
        HttpRoute("DELETE", "/api/unfinished/{id}", served(space.discard_unfinished), operations.DISCARD),
        HttpRoute("GET", "/api/retention", served(retention.show_terms), operations.RETENTION),
        HttpRoute("GET", "/api/trash", served(retention.list_trash), operations.TRASH),
        HttpRoute("POST", "/api/trash/{id}/restore", served(retention.restore_deleted), operations.RESTORE_DELETED),
        HttpRoute("GET", "/api/versions", served(retention.list_versions), operations.VERSIONS),
        HttpRoute("POST", "/api/versions/{id}/restore", served(retention.restore_version), operations.RESTORE_VERSION),
    ]
