"""The table of all routes of the HTTPS port. None of them is administrative."""

from __future__ import annotations

from functools import cached_property

from raftmft.files.errors import FILE_ERRORS
from raftmft.protocols.host import Host
from raftmft.protocols.https import account, api_keys, branding, challenges
from raftmft.protocols.https.as2 import routes as as2
from raftmft.protocols.https.common import bans, openapi, pages
from raftmft.protocols.https.common.errors import http_error
from raftmft.protocols.https.common.site import Site
from raftmft.protocols.https.files import routes as file_routes
from raftmft.protocols.https.http.messages import HttpError, HttpRequest, Response, json_response
from raftmft.protocols.https.http.routing import HttpRoute, HttpRouter
from raftmft.protocols.https.links import changes, deletion, drafts, owners, visitors
from raftmft.protocols.https.tus import routes as tus


def all_routes(site: Site) -> list[HttpRoute]:
    """Returns the routes of all areas."""
    return [
        *tus.routes(site),
        *account.routes(site),
        *api_keys.routes(site),
        *file_routes.routes(site),
        *drafts.routes(site),
        *deletion.routes(site),
        *owners.routes(site),
        *changes.routes(site),
        *visitors.routes(site),
        *as2.routes(site),
        *pages.routes(),
        *branding.routes(site),
    ]


class App:
    """Answers requests."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._routes = all_routes(Site(host))
        self._router = HttpRouter([*self._routes, HttpRoute("GET", "/openapi.json", self._describe)])

    async def handle(self, request: HttpRequest) -> Response | None:
        """Runs the handler of a request. Raises HttpError or ConnectionLost."""
        try:
            return await challenges.guarded(self._host, self._router.handler_of(request), request)
        except FILE_ERRORS as error:
            return await bans.explained(self._host, request, http_error(error))
        except HttpError as error:
            return await bans.explained(self._host, request, error)

    async def _describe(self, _: HttpRequest) -> Response:
        return self._description

    @cached_property
    def _description(self) -> Response:
        return json_response(openapi.document(self._routes))
