"""Mounts the tus handlers at a URL, applies the rules that all tus requests share, and describes them in OpenAPI.

tus-js-client starts a new upload if a HEAD request fails with any status other than 423, even with 503. A HEAD request
that may succeed later is therefore answered with 423, so that a short outage does not cost the client its progress.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

from raftmft.core.manifest import MAX_FILE_SIZE
from raftmft.files.checksums import ALGORITHMS, Mismatch
from raftmft.files.errors import FILE_ERRORS
from raftmft.files.resumable import is_content_missing, is_out_of_step, is_temporary
from raftmft.protocols.https.common import openapi
from raftmft.protocols.https.common.errors import RETRY_AFTER, http_error
from raftmft.protocols.https.common.scope import RequestScope
from raftmft.protocols.https.common.site import Site
from raftmft.protocols.https.http.messages import HttpError, HttpRequest, Response
from raftmft.protocols.https.http.routing import HttpRoute
from raftmft.protocols.https.tus import handlers

VERSION = "1.0.0"
EXTENSIONS = "creation,creation-with-upload,creation-defer-length,termination,expiration,checksum,checksum-trailer"

ScopedHandler = Callable[[HttpRequest, RequestScope], Awaitable[Response | None]]
Serve = Callable[[HttpRequest, ScopedHandler], Awaitable[Response | None]]
"""Authenticates a request, and returns the result of calling the handler with the request's scope."""

_OF_UPLOAD: dict[str, ScopedHandler] = {
    "HEAD": handlers.describe,
    "PATCH": handlers.append,
    "DELETE": handlers.terminate,
}


def routes(site: Site) -> list[HttpRoute]:
    """Returns the routes at /uploads, for users."""

    async def serve(request: HttpRequest, handler: ScopedHandler) -> Response | None:
        return await site.access.serve(request, lambda files: handler(request, RequestScope(files)))

    described = _operations()
    return [
        HttpRoute(route.method, route.pattern, route.handler, described.get((route.method, route.pattern)))
        for route in mount("", serve)
    ]


def mount(prefix: str, serve: Serve) -> list[HttpRoute]:
    """Returns the routes at `prefix`/uploads. The prefix may have parameters, but none that is named "id"."""
    collection = f"{prefix}/uploads"
    upload = f"{prefix}/uploads/{{id}}"
    return [
        HttpRoute("OPTIONS", collection, _options),
        HttpRoute("OPTIONS", upload, _options),
        *(
            HttpRoute("POST", pattern, partial(_handle, serve, {"POST": handlers.create}))
            for pattern in (collection, f"{collection}/")
        ),
        *(HttpRoute(method, upload, partial(_handle, serve, _OF_UPLOAD)) for method in (*_OF_UPLOAD, "POST")),
    ]


async def _options(_: HttpRequest) -> Response:
    return Response(
        204,
        headers={
            "tus-resumable": VERSION,
            "tus-version": VERSION,
            "tus-extension": EXTENSIONS,
            "tus-max-size": str(MAX_FILE_SIZE),
            "tus-checksum-algorithm": ",".join(ALGORITHMS),
        },
    )


async def _handle(serve: Serve, by_method: dict[str, ScopedHandler], request: HttpRequest) -> Response | None:
    # Only POST can be overridden. The CSRF check exempts safe methods, which must therefore not turn into others.
    method = request.method
    if method == "POST":
        method = request.headers.get("x-http-method-override", method).upper()
    try:
        if method == "OPTIONS":
            return await _options(request)
        if method not in by_method:
            allowed = ", ".join([*by_method, "OPTIONS"])
            raise HttpError(405, f"the methods at this address are {allowed}", headers={"allow": allowed})
        response = await serve(request, partial(_in_version, by_method[method]))
    except HttpError as error:
        response = _refusal(method, error, may_succeed_later=error.status in (429, 503))
    except FILE_ERRORS as error:
        response = _refusal(method, _http_error(error), may_succeed_later=is_temporary(error))
    if response is not None:
        response.headers = {**response.headers, "tus-resumable": VERSION}
    return response


async def _in_version(handler: ScopedHandler, request: HttpRequest, scope: RequestScope) -> Response | None:
    if request.headers.get("tus-resumable") != VERSION:
        raise HttpError(
            412,
            f"this address speaks tus; send the header Tus-Resumable: {VERSION}",
            "invalid",
            {"tus-version": VERSION},
        )
    return await handler(request, scope)


def _http_error(error: Exception) -> HttpError:
    if isinstance(error, Mismatch):
        return HttpError(460, str(error))
    if is_out_of_step(error):
        return HttpError(409, str(error), "wrong_offset")
    if is_content_missing(error):  # The upload is kept, because a member or a disk that has the bytes may return.
        return HttpError(
            500,
            "the server cannot read the part of this file that it received earlier; try again later, "
            "or cancel the upload and send the file again",
            "content_missing",
        )
    return http_error(error)


def _refusal(method: str, error: HttpError, *, may_succeed_later: bool) -> Response:
    if method == "HEAD" and may_succeed_later:
        error = HttpError(423, str(error), error.code, RETRY_AFTER)
    return error.response()


def _operations() -> dict[tuple[str, str], openapi.Json]:
    header = partial(openapi.parameter, where="header")
    size = {**openapi.INTEGER, "minimum": 0}
    version = header(
        "Tus-Resumable",
        description="The protocol version.",
        schema={**openapi.TEXT, "enum": [VERSION]},
        is_required=True,
    )
    upload = [openapi.parameter("id", "path", "The last segment of the upload's Location."), version]
    body = {"required": False, "content": {handlers.CONTENT_TYPE: {"schema": openapi.BINARY}}}
    checksum = header("Upload-Checksum", description="An algorithm, a space, and the digest of the body in Base64.")
    wrong_version = {412: "Tus-Resumable is missing or not supported."}
    of_content = {
        **wrong_version,
        413: "The body exceeds the upload's length, or the file exceeds a size limit.",
        415: f"The Content-Type is not {handlers.CONTENT_TYPE}, or the body is encoded.",
        422: "An inspection has refused the file.",
        460: "The body or the file does not match its checksum.",
        507: "The quota or the storage is full.",
    }
    operation = partial(openapi.operation, tags=["Resumable uploads"])
    return {
        ("OPTIONS", "/uploads"): operation(
            "Show the supported version and extensions of tus",
            {204: "See Tus-Version, Tus-Extension, Tus-Checksum-Algorithm and Tus-Max-Size."},
            security=[],
        ),
        ("POST", "/uploads"): operation(
            "Create a resumable upload",
            body=body,
            responses={
                201: "Location is the upload's address, and Upload-Offset counts the bytes that are stored.",
                409: "The name is a directory, or it exists and overwrite is false.",
                **of_content,
            },
            parameters=[
                version,
                header("Upload-Length", description="The size of the file.", schema=size),
                checksum,
                header("Repr-Digest", description="The digest of the whole file, as `sha-256=:BASE64:`."),
                header(
                    "Upload-Defer-Length",
                    description="Replaces Upload-Length if the size is not known yet.",
                    schema={**openapi.TEXT, "enum": ["1"]},
                ),
                header(
                    "Upload-Metadata",
                    is_required=True,
                    schema={**openapi.TEXT, "examples": ["path L2EudHh0"]},
                    description="Keys with values in Base64. Give `path`, in an existing directory, or a `filename` in "
                    "the top directory. `overwrite` may be false. `mtime` is in seconds since 1970. `checksum` is an "
                    "algorithm, a space, and the digest of the whole file. `numbered` is true if you have added a "
                    "number, as in `a (2).csv`, so that rules also match the name without it. A repeated request "
                    "with the same `idempotency_key` (16 or more random characters) gets the same upload.",
                ),
            ],
        ),
        ("HEAD", "/uploads/{id}"): operation(
            "Get the offset from which to continue",
            parameters=upload,
            responses={
                200: "See Upload-Offset. It equals Upload-Length only if the upload is complete.",
                409: "The file could not be published under its name.",
                423: "The cluster is unavailable. Try again later, and keep the upload.",
                **of_content,
            },
        ),
        ("PATCH", "/uploads/{id}"): operation(
            "Append to a resumable upload",
            body=body,
            responses={
                204: "The bytes up to Upload-Offset are durable. The last byte has published the file.",
                409: "The upload is at another offset, another request has taken it over, or its name exists. "
                "After the code `wrong_offset`, send HEAD and continue.",
                500: "With the code `content_missing`, the earlier bytes are unavailable. Retry later, or start again.",
                **of_content,
            },
            parameters=[
                *upload,
                header("Upload-Offset", description="Where the body begins.", schema=size, is_required=True),
                checksum,
                header("Upload-Length", description="The size of the file, if it was deferred.", schema=size),
            ],
        ),
        ("DELETE", "/uploads/{id}"): operation(
            "Cancel a resumable upload",
            {204: "The upload is gone. A published file remains.", **wrong_version},
            parameters=upload,
        ),
    }
