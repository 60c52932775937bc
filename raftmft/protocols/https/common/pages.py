"""Serves the web client: its one page, and its static files. None of this needs authentication.

The files are read into a table once, and a request only looks its path up there. Of the control panel's files, only
those in web/shared are in the table.
"""

from __future__ import annotations

import hashlib
from functools import cache
from pathlib import Path

from raftmft.protocols.https.http.messages import HttpError, Request, Response
from raftmft.protocols.https.http.routing import Route

PACKAGE = Path(__file__).parents[3]
CLIENT, SHARED = PACKAGE / "web_client", PACKAGE / "web" / "shared"
MEDIA_TYPES = {".js": "text/javascript; charset=utf-8", ".css": "text/css; charset=utf-8", ".svg": "image/svg+xml",
               ".txt": "text/plain; charset=utf-8"}


def routes() -> list[Route]:
    """Returns the routes of the page and of the static files."""
    return [Route("GET", "/", page), Route("GET", "/static{path}", _static)]


async def page(_: Request) -> Response:
    """Returns the web client's page, which is the same at every address. Its scripts decide what it shows."""
    return _index()


def revalidated(request: Request, response: Response) -> Response:
    """Returns `response`, which has an ETag, or 304 if the client already has it."""
    # A proxy that compresses a response makes its ETag weak.
    known = [tag.strip().removeprefix("W/") for tag in request.headers.get("if-none-match", "").split(",")]
    return Response(304, b"", response.headers) if response.headers["etag"] in known else response


async def _static(request: Request) -> Response:
    response = static_files().get(request.rest)
    if response is None:
        raise HttpError(404, "the web client has no such file")
    return revalidated(request, response)


@cache
def _index() -> Response:
    return Response(200, (CLIENT / "index.html").read_bytes(), {"content-type": "text/html; charset=utf-8"})


@cache
def static_files() -> dict[bytes, Response]:
    """Returns the response for each path below /static."""
    return {f"{prefix}/{path.relative_to(folder).as_posix()}".encode(): _response(path)
            for prefix, folder in (("", CLIENT), ("/shared", SHARED))
            for path in folder.rglob("*") if path.suffix in MEDIA_TYPES}


def _response(path: Path) -> Response:
    content = path.read_bytes()
    return Response(200, content, {"content-type": MEDIA_TYPES[path.suffix], "cache-control": "no-cache",
                                   "etag": f'"{hashlib.sha256(content).hexdigest()[:24]}"'})
