"""Serves the web client: its one page, and its static files. None of this needs authentication.

The responses are prepared once (assets/DESIGN.md), and a request only looks its path up. They contain none of the
control panel's sources except web/shared and web/startup.
"""

from __future__ import annotations

from functools import cache

from raftmft.assets.site import PACKAGE, Site, build_site, is_cached, read_sources
from raftmft.protocols.https.http.messages import HttpError, HttpRequest, Response
from raftmft.protocols.https.http.responses import DEFAULT_HEADERS
from raftmft.protocols.https.http.routing import HttpRoute


def routes() -> list[HttpRoute]:
    """Returns the routes of the page and of the static files."""
    return [HttpRoute("GET", "/", page), HttpRoute("GET", "/static{path}", _static)]


async def page(_: HttpRequest) -> Response:
    """Returns the web client's page, which is the same at every address. Its scripts decide what it shows."""
    index = static_files().page
    return Response(200, index.body, index.headers | {"cache-control": "no-store"})  # the address may contain a token


def revalidated(request: HttpRequest, response: Response) -> Response:
    """Returns `response`, which has an ETag, or 304 if the client already has it."""
    is_known = is_cached(request.headers, str(response.headers["etag"]))
    return Response(304, b"", response.headers) if is_known else response


async def _static(request: HttpRequest) -> Response:
    asset = static_files().static.get(request.rest.decode("latin-1").removeprefix("/"))
    if asset is None:
        raise HttpError(404, "the web client has no such file")
    return Response(*asset.reply(request.headers))


@cache
def static_files() -> Site:
    """Returns the web client's page and static files."""
    sources = read_sources(PACKAGE / "web_client") | read_sources(PACKAGE / "web" / "shared", "shared/")
    return build_site("client", sources, DEFAULT_HEADERS["content-security-policy"])
